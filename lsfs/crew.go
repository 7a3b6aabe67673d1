package lsfs

import (
	"sync"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// crew empties several segments at the same time. A mover uses one disk at a time, so by itself it would limit writes
// to the rate of one disk, however many the pool has.
//
// The helpers are movers with a goroutine and open segments of their own. They compress only the remains of groups
// anew, to leave the processors to hosts. They stop short of the reserve, because its size (limits.go) allows
// for one mover. All other segments are emptied by the first mover, on the cleaner's goroutine, which owns the crew.
//
// In a pool of flash, helpers share the disks with the log. So they work only when so few segments are free that the
// cleaner sets the rate of hosts. Using them as soon as garbage passes its bound was tried: that keeps the bound, but
// hosts get no faster, and the emptied segments are fuller.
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
	// flashHelpersMax is the most helpers in a pool of flash, which has one for each disk. Writes use no more disks.
	flashHelpersMax = stripesMax
	// helperSegments is the number of segments that a class needs for each open segment of a helper. No other stream
	// can use the rest of such a segment.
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
	size, to := 0, disks.Flash
	segs.Inspect(func() {
		if segs.At(n).State() != disks.SegmentSealed {
			return
		}
		r := routeOf(segs, n, why, l)
		if r.capacity {
			to = disks.Capacity
		}
		if !r.squeeze && (r.capacity || l.low() && segs.ActiveOf(disks.Capacity) == 0) {
			size = w.size(to)
		}
	})
	if size < 2 {
		return nil
	}
	if min(l.free-l.reserve, segs.FreeOf(to)) <= int32(helperRoom*max(size, w.hired)) {
		w.wait()
		return nil
	}
	if len(w.idle) == 0 && w.hired < size {
		w.hired++
		return &w.helpers[w.hired-1]
	}
	return <-w.idle
}

// size is the number of helpers that can move blocks to a class. The caller has Store.mu.
func (w *crew) size(to disks.Class) int {
	segs, inUse := w.first.segs, 0
	for _, d := range segs.Disks() {
		if d.Class == to && d.InUse() {
			inUse++
		}
	}
	open := int(segs.ActiveOf(to) / helperSegments)
	if to == disks.Flash {
		return min(inUse, flashHelpersMax, open/coldStreams)
	}
	return min(inUse*helpersOfDisk, helpersMax, open)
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
