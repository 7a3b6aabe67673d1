package lsfs

import (
	"cmp"
	"time"
)

// trimmer frees the blocks behind the end of shrunken volumes, the last ones first, and the trees that deletions and
// rollbacks leave (see shed.go). It works in small logged steps, so that it can stop anywhere and go on after a
// restart. It also deletes snapshots whose forging a restart interrupted.
type trimmer struct {
	core     trimStore
	chore    *chore
	news     news
	shortage *shortage
	stop     <-chan struct{}
}

// trimStore is what trimming needs of the store.
type trimStore interface {
	wasteful() []*Volume
	nextTrim(v *Volume) (t *task, leaves int64, err error)
	post(t *task) error
	roomToShed(most int64) int64
	nearlyFull() bool
	freePages()
	yield(y *yielding, worked time.Duration, stop <-chan struct{})
	health
}

// loop frees everything that can be freed, whenever it is asked to.
func (t *trimmer) loop() {
	for t.chore.next() {
		var stuck error
		for _, v := range t.core.wasteful() {
			if err := t.trim(v); err != nil && t.core.Failure() == nil {
				t.news.Warn("freeing blocks stopped", "volume", v.id, "err", err)
				stuck = cmp.Or(stuck, err)
			}
		}
		t.chore.done(stuck)
	}
}

// trim frees what one volume or snapshot does not need any more, and removes it if it is deleted. While clients are at
// work, half of the time is theirs, unless they may run out of room before.
func (t *trimmer) trim(v *Volume) error {
	var y yielding
	for !t.chore.over() {
		next, leaves, err := t.core.nextTrim(v)
		if next == nil || err != nil {
			return err
		}
		if leaves > 0 && !t.wait(leaves) {
			return nil
		}
		began := time.Now()
		if err := t.core.post(next); err != nil || next.kind == taskGone {
			return err
		}
		if next.kind != taskForget && !t.core.nearlyFull() {
			t.core.yield(&y, time.Since(began), t.stop)
		}
	}
	return nil
}

// wait waits until there is room for the pages that change when so many leaves are freed. It returns false if the
// store is being closed.
func (t *trimmer) wait(leaves int64) bool {
	if t.core.roomToShed(leaves) >= leaves {
		return true
	}
	tick := time.NewTicker(cleanTick / 10)
	defer tick.Stop()
	for t.core.roomToShed(leaves) < leaves && t.core.Failure() == nil {
		t.core.freePages()
		t.shortage.raise()
		select {
		case <-tick.C:
		case <-t.stop:
			return false
		}
	}
	return true
}
