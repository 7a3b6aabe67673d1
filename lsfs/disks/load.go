package disks

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/format"
)

// A start gets the states of the segments from a root (Load), or from nowhere for a new pool (Empty). Then it replays
// the log, and notes the segments that this goes through (Visit), because the root may count them as free. At the end
// of the log, Resume gives each segment its final state. Nobody else uses the table meanwhile.

// Reset forgets what is in the segments, so that another checkpoint can be loaded.
func (t *Segments) Reset() {
	for i := range t.all {
		seg := &t.all[i]
		state := SegmentSealed
		if seg.state == SegmentGone {
			state = SegmentGone
		}
		*seg = Segment{state: state}
	}
	clear(t.visited)
	t.live.Store(0)
	t.data.Store(0)
	t.recount()
}

// Empty makes all segments free, except those in used: they stay open until they are sealed.
func (t *Segments) Empty(used []uint32) {
	for i := range t.all {
		if t.all[i].state != SegmentGone {
			t.all[i].state = SegmentFree
		}
	}
	for _, n := range used {
		t.all[n].state = SegmentOpen
	}
	t.recount()
}

// Load takes the states of all segments from a root, which has as many as the table. No pages are counted yet.
func (t *Segments) Load(root *format.Root) error {
	for i := range t.all {
		seg := &t.all[i]
		if seg.state == SegmentGone {
			if root.Live[i] != 0 {
				return fmt.Errorf("root: segment %d of no device has %d live bytes: %w", i, root.Live[i],
					format.ErrInvalid)
			}
			continue
		}
		if seg.live = root.Live[i]; seg.live > 0 {
			t.live.Add(int64(seg.live))
			t.data.Add(int64(seg.live))
		}
		seg.state = SegmentSealed
		if root.Free[i/8]&(1<<(i%8)) != 0 {
			seg.state = SegmentFree
		}
		if i < len(root.Ages) {
			seg.written, seg.stream = uint64(root.Ages[i].Written)<<8, root.Ages[i].Stream
		}
	}
	t.recount()
	return nil
}

// Claim marks a segment that holds pages of the checkpoint as used. The pages were written after the cut, so the root
// may count their segment as free.
func (t *Segments) Claim(n uint32, stream uint8) {
	if t.all[n].state == SegmentFree {
		t.unfree(n)
		t.setState(n, SegmentSealed)
		t.Label(n, stream)
	}
}

// Visit marks a segment that the log went through or names, before its blocks are counted. If it is empty in the root,
// its label may be that of an earlier use. Then it gets the label stream.
func (t *Segments) Visit(n uint32, stream uint8) {
	t.unfree(n)
	t.setState(n, SegmentSealed)
	if t.visited == nil {
		t.visited = make([]bool, len(t.all))
	}
	if !t.visited[n] && t.all[n].Used() == 0 {
		t.Label(n, stream)
	}
	t.visited[n] = true
}

// Resume ends a replay, at commit seq. next is the segment in which the log goes on. Sealed segments without live bytes
// enter quarantine, as if at the cut of the checkpoint that was loaded. dated says that the root had the ages of the
// segments.
func (t *Segments) Resume(next uint32, seq, checkpoint uint64, dated bool) {
	t.Reserve(next)
	for n, seg := range t.All() {
		visited := t.visited != nil && t.visited[n]
		if !dated || visited {
			seg.written = seq
		}
		if !visited {
			t.quarantine(n, checkpoint)
		}
		t.ledger.enter(n, seg, false) // now, while no operation waits
	}
	t.visited = nil
}

// Flush flushes all disks at the start. Commits that replay found may still be in a disk's cache, if the process before
// was killed. The pool can do without a disk that holds no data.
func (t *Segments) Flush() error {
	for _, d := range t.Disks() {
		if err := d.Flush(); err != nil && !d.Lost() && !d.Dispensable() {
			return fmt.Errorf("flush %s: %w", d.Path(), err)
		}
	}
	return nil
}

// LeaveLost makes the cleaner leave the segments of lost disks alone. It fails if such a segment holds metadata or is
// the next one of the log.
func (t *Segments) LeaveLost() error {
	for _, d := range t.Disks() {
		if !d.Lost() {
			continue
		}
		for n := d.First; n < d.End(); n++ {
			seg := &t.all[n]
			if seg.pages > 0 || seg.state == SegmentNext {
				return fmt.Errorf("segment %d of device %s holds metadata: %w", n, d.ID, ErrLost)
			}
			seg.bad = true
		}
		d.begun = d.census.Used
	}
	return nil
}

// BeginDrains notes how much there is to move from disks that a start finds being drained.
func (t *Segments) BeginDrains() {
	for _, d := range t.Disks() {
		if leaves(d.state) {
			d.begun = d.census.Used
		}
	}
}
