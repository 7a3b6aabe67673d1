package lsfs

import "time"

// settleParts divides the interval to give the time from damage to its checkpoint, 2 s as a rule. Repairs end
// meanwhile, and one checkpoint serves all of them.
const settleParts = 15

// loop writes the checkpoints that are cut, and does discards between them. It asks for one when the interval is over,
// and soon after damage was found. Until then a start needs the damaged places: a mended page is only in RAM, and the
// damage around a block may include headers of the log.
func (c *checkpointer) loop() {
	tick := time.NewTicker(c.interval)
	defer tick.Stop()
	var t ticks
	var settled <-chan time.Time
	damaged := c.damaged
	for {
		select {
		case _, ok := <-c.start:
			if !ok {
				c.discards.last()
				return
			}
			c.writeCut()
		case <-tick.C:
			if cuts, _ := c.numbers(); t.due(cuts, c.backlog.bytes.Load()) &&
				(t.affords(c.rootBytes.Load()) || c.room.frees()) {
				c.askIfUseful()
			}
			c.discards.tick()
			damaged = c.damaged // a disk that fails everywhere costs one more checkpoint for each interval
		case <-damaged:
			damaged, settled = nil, time.After(c.interval/settleParts)
		case <-settled:
			c.askIfUseful()
		case <-c.discards.rested:
			c.discards.step()
		}
	}
}

// askIfUseful asks for a checkpoint that nobody waits for, if it would save or free anything. While no segment is
// freed, checkpoints only take space. The length of the log asks for enough of them then.
func (c *checkpointer) askIfUseful() {
	if c.changed.Load() && !(c.s.doubts.low.Load() && c.room.short()) || c.room.reclaimable() {
		c.askForCut()
	}
}

// ticks decides at each end of the interval whether time alone is a reason for a checkpoint. It is while operations
// are few: a checkpoint costs little then. Under load it would write pages that change again at once, a page or two for
// each random write. There it waits for the length of the log or the number of dirty pages, which bound the replay, and
// for ticksMost intervals at most.
type ticks struct {
	cuts uint64 // number of the last cut at the last tick
	log  int64  // bytes of log since that cut
	n    int    // ticks since that cut
}

const (
	// quietBytes is the length of log in an interval up to which operations are few: some hundred small writes.
	quietBytes = 1 << 20
	ticksMost  = 10
)

// due is called at each tick, with the number of the last cut and the bytes of log since then.
func (t *ticks) due(cuts uint64, log int64) bool {
	if t.cuts != cuts {
		t.cuts, t.log, t.n = cuts, 0, 0
	}
	since := log - t.log
	t.log = log
	t.n++
	return since < quietBytes || ticksMost <= t.n
}

// affords says whether enough log or time has passed since the last cut for a root of so many bytes. Else the
// heartbeats of hosts would make a large pool write its root in each interval.
func (t *ticks) affords(root int64) bool {
	return root <= t.log+int64(t.n)*quietBytes || ticksMost <= t.n
}
