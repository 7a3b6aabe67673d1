package disks

import "fmt"

// Census sums up segments. Each disk keeps one up to date, because a node asks for it several times a second, and a
// look at millions of segments would hold up operations.
type Census struct {
	States    [SegmentStates]int32
	Returning int32 // see Segment.Returning
	Live      int64 // bytes of blocks that are in use
	Used      int64 // bytes of blocks and pages
}

// count adds a segment if sign is 1, and takes it away if sign is -1.
func (c *Census) count(seg *Segment, sign int32) {
	c.States[seg.state] += sign
	if seg.Returning() {
		c.Returning += sign
	}
	c.Live += int64(sign) * int64(seg.live)
	c.Used += int64(sign) * int64(seg.Used())
}

// Census sums up all segments.
func (t *Segments) Census() (all Census) {
	all.States[SegmentGone] = int32(len(t.all))
	for _, d := range t.Disks() {
		all.States[SegmentGone] -= int32(d.Count)
		for state, n := range d.census.States {
			all.States[state] += n
		}
		all.Returning += d.census.Returning
		all.Live += d.census.Live
		all.Used += d.census.Used
	}
	return all
}

// Returning counts the segments that checkpoints alone will free on disks in use. It takes the lock itself.
func (t *Segments) Returning() (n int32) {
	t.Inspect(func() {
		for _, d := range t.Disks() {
			if d.open {
				n += d.census.Returning
			}
		}
	})
	return n
}

// update runs a change of a segment's state or bytes in use, and tells census and ledger. Code that changes these
// fields in another way calls recount afterwards.
func (t *Segments) update(n uint32, change func()) {
	seg, c, lost := &t.all[n], &Census{}, false
	if d := t.DiskOf(n); d != nil { // damaged metadata may name a segment of no disk
		c, lost = &d.census, d.Lost()
	}
	was := c.Live
	c.count(seg, -1)
	change()
	c.count(seg, 1)
	if lost {
		t.missing.Add(c.Live - was)
	}
	t.ledger.mark(n)
}

func (t *Segments) setState(n uint32, state SegmentState) {
	t.update(n, func() { t.all[n].state = state })
	if state != SegmentSealed {
		t.graveyard.vacate(n)
	}
}

// takeCensus looks at each segment of a disk.
func (t *Segments) takeCensus(d *Disk) (c Census) {
	for n := d.First; n < d.End(); n++ {
		c.count(&t.all[n], 1)
	}
	return c
}

// Verify compares each census and the ledger with the segments. It takes the lock itself, for as long as that takes.
func (t *Segments) Verify() error {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, d := range t.Disks() {
		if want := t.takeCensus(d); d.census != want {
			return fmt.Errorf("device %s counts its segments as %+v, they are %+v", d.Path(), d.census, want)
		}
	}
	for n, seg := range t.All() {
		if !t.ledger.covers(n, seg) {
			return fmt.Errorf("the next checkpoint would miss a change of segment %d", n)
		}
	}
	return nil
}
