package lsfs

import "time"

// yielding is the state of background work that leaves operations half of the time. Work in RAM needs this too: each
// commit takes the store's lock several times, and each time waits for a step of that work.
type yielding struct {
	worked time.Duration // since the last look at the operations
	ops    int64         // their number at that look
}

// yieldFrom is the least work that a pause follows. A timer would stretch shorter pauses by much.
const yieldFrom = time.Millisecond

// yield counts a step of background work. If operations have run meanwhile, it pauses for as long as the work took, at
// most cleanTick. It returns at once when stop is closed. The caller has no lock.
//
// The work's own commits count as operations. So trims and merges pause even beside hosts that only read.
func (r *room) yield(y *yielding, worked time.Duration, stop <-chan struct{}) {
	if y.worked += worked; y.worked < yieldFrom {
		return
	}
	was := *y
	*y = yielding{ops: r.stats.ops.Load()}
	// Queued writes count too, unless they wait for room: the work itself may keep them from ending.
	if y.ops == was.ops && (r.waiting.Load() == 0 || r.short()) {
		return
	}
	t := time.NewTimer(min(was.worked, cleanTick))
	defer t.Stop()
	select {
	case <-t.C:
	case <-stop:
	}
}
