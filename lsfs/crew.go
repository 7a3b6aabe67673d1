package lsfs

import (
	"sync"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// crew empties several segments to capacity at the same time. A mover uses one disk at a time, so by itself it would
// limit writes to the rate of one capacity disk, however many the pool has.
//
// The helpers are movers with a goroutine and an open segment of their own. They compress only the remains of groups
// anew, to leave the processors to hosts. They work only while room is ample, because the limits in throttle.go allow
// for one mover. All other segments are emptied by the first mover, on the cleaner's goroutine, which owns the crew.
type crew struct {
	first   *mover
	helpers [helpersMax]mover
	hired   int         // helpers that were used so far
	idle    chan *mover // those of them without work
	working sync.WaitGroup
}

const (
	// helpersMax bounds the RAM of the helpers, 17 MiB each.
	helpersMax = 16
	// helpersOfDisk is the number of helpers for each capacity disk: one uses it, and one reads flash or posts moves.
	helpersOfDisk = 2
	// helperSegments is the number of segments on capacity for each helper. No other stream can use the rest of a
	// helper's open segment.
	helperSegments = 64
	// helperRoom is the number of free segments that each helper needs: one to open, and one for changed pages.
	helperRoom = 2
)

// empty is mover.empty, but may return before the segment is empty. Then a helper has it, and it is not Cleanable.
// While all helpers work, empty waits for one.
func (w *crew) empty(n uint32, why purpose) {
	h := w.helperFor(n, why)
	if h == nil {
		w.first.empty(n, why)
		return
	}
	h.turn.Lock()
	begun := h.begin(n, why)
	w.working.Go(func() {
		if begun {
			h.finish(n, why)
		}
		h.turn.Unlock()
		w.idle <- h
	})
}

// helperFor returns an idle helper, or nil if the first mover has to empty the segment.
func (w *crew) helperFor(n uint32, why purpose) *mover {
	segs, l := w.first.segs, w.first.core.levels()
	size, copied := 0, false
	segs.Inspect(func() {
		if segs.At(n).State() == disks.SegmentSealed {
			r := routeOf(segs, n, why, l)
			size, copied = w.size(), r.capacity && !r.squeeze
		}
	})
	if !copied || size < 2 {
		return nil
	}
	if min(l.free-l.reserve, segs.FreeOf(disks.Capacity)) <= int32(helperRoom*max(size, w.hired)) {
		w.wait()
		return nil
	}
	if len(w.idle) == 0 && w.hired < size {
		w.hired++
		return &w.helpers[w.hired-1]
	}
	return <-w.idle
}

// size is the number of helpers that the pool can use. The caller has Store.mu.
func (w *crew) size() (n int) {
	segs := w.first.segs
	for _, d := range segs.Disks() {
		if d.Class == disks.Capacity && d.InUse() {
			n += helpersOfDisk
		}
	}
	return min(n, helpersMax, int(segs.ActiveOf(disks.Capacity)/helperSegments))
}

// wait returns when all helpers are idle.
func (w *crew) wait() { w.working.Wait() }

// movers lists the first mover and all helpers.
func (w *crew) movers() []*mover {
	list := []*mover{w.first}
	for i := range w.helpers {
		list = append(list, &w.helpers[i])
	}
	return list
}

// leaveDevice seals the open segments of all movers on a device.
func (w *crew) leaveDevice(d *disks.Disk) {
	for _, m := range w.movers() {
		m.leaveDevice(d)
	}
}

// close waits for the helpers, and frees the memory of all movers.
func (w *crew) close() {
	w.wait()
	for _, m := range w.movers() {
		m.free()
	}
}
