package lsfs

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// begin replaces loading a root and replaying a log: the store starts empty. Segments that may hold blocks are neither
// free nor given back until they are walked.
func (x *salvager) begin(s *Store) error {
	x.readRoot(s)
	var newest uint64
	if !x.noSurvey {
		newest = x.survey(s)
	}
	t := s.segs
	t.Empty(slices.Concat(x.keep, x.walk))
	// The metadata of the kept blocks needs room, and so does the log that records them.
	need := 2*reserveSegments + t.Active()/16
	for t.Free() < need && len(x.walk) > 0 {
		n := x.walk[len(x.walk)-1]
		x.walk = x.walk[:len(x.walk)-1]
		t.Release(n)
		x.report.LetGo++
	}
	if t.Free() < need {
		return fmt.Errorf("%d segments are free, %d are needed: %w", t.Free(), need, ErrNoSpace)
	}
	var drawn [24]byte
	_, _ = rand.Read(drawn[:])
	pos := format.Position{Segment: format.NoSegment, Next: t.Take(t.LogClass()), Seq: newest + salvageJump,
		Hash: [16]byte(drawn[8:]), Generation: binary.LittleEndian.Uint64(drawn[:])}
	s.nextBID = 1
	s.ckpt.setVersion(s.cfg.RootVersion)
	c := &s.ckpt
	c.number, c.cuts, c.done, c.wanted = x.old.Checkpoint, x.old.Checkpoint, x.old.Checkpoint, x.old.Checkpoint
	s.ckpt.groupsFrom(x.old.Checkpoint + 2)
	s.log.resume(pos)
	s.supers.Last().Durable = pos.Seq
	return nil
}

// readRoot reads the newest root that is intact on the remaining devices. It is only a hint which segments to walk,
// and in which order.
func (x *salvager) readRoot(s *Store) {
	for _, extents := range [][]format.Extent{x.old.Root, x.old.Previous} {
		var raw []byte
		whole := len(extents) > 0
		for _, e := range extents {
			if !s.segs.Valid(e.Addr, roundUp(e.Len)) {
				whole = false
				break
			}
			buf := device.AlignedBuffer(int(roundUp(e.Len)))
			d, off := s.segs.Locate(e.Addr)
			err := d.ReadAt(buf, off)
			whole = whole && err == nil && format.Checksum(buf[:e.Len]) == e.Sum
			raw = append(raw, buf[:e.Len]...)
			device.FreeAligned(buf)
		}
		if !whole {
			continue
		}
		root, err := format.ParseRoot(raw)
		if err == nil && len(root.Live) == int(s.segs.Count()) && x.lastRoot == nil {
			x.lastRoot, x.report.Hint = root, true
		}
		for _, e := range extents {
			x.keep = append(x.keep, e.Addr.Segment())
		}
	}
	slices.Sort(x.keep)
	x.keep = slices.Compact(x.keep)
}

// survey reads the first header of each segment, and lists the segments that may hold blocks, the most valuable first.
// newest is the highest sequence that it found.
func (x *salvager) survey(s *Store) (newest uint64) {
	t := s.segs
	newest = x.old.Durable
	r := x.lastRoot
	if r != nil {
		newest = max(newest, r.Position.Seq)
	}
	x.bySeq, x.ages = make([]bool, t.Count()), make([]uint64, t.Count())
	worth := make([]uint64, t.Count())
	var mu sync.Mutex // guards newest and x.walk
	var group sync.WaitGroup
	for _, m := range t.Disks() {
		if m.Dispensable() {
			continue // its blocks are old copies, and it may be taken out at any time
		}
		group.Go(func() {
			page := device.AlignedBuffer(format.PageSize)
			defer device.FreeAligned(page)
			var h format.Commit
			for n := m.First; n < m.End(); n++ {
				if t.Read(page, format.MakeAddr(n, 0)) != nil ||
					format.ParseCommit(page, &h, s.id, n, 0, t.Bytes) != nil {
					continue // never written, or nothing in it can be found
				}
				if h.Seq == 0 && h.Durable != 0 {
					h.Seq = h.Durable + 1 // a stripe counts as a part of the log
				}
				x.bySeq[n], x.ages[n] = h.Seq != 0, h.Seq
				blocks := h.Seq != 0 || page[format.CommitHeaderSize] == byte(format.RecordMove)
				switch {
				case r == nil: // blocks that survived a cleaning are likely to be in use; of the log, the newest are
					worth[n] = max(h.Seq, 1)
					if h.Seq == 0 {
						worth[n] = 1 << 63
					}
				case r.Live[n] > 0:
					worth[n] = 1 + uint64(r.Live[n])
				case h.Seq > r.Position.Seq || n == r.Position.Segment || n == r.Position.Next:
					worth[n] = 1 << 32
				default:
					blocks = false
				}
				mu.Lock()
				newest = max(newest, h.Seq, h.Durable)
				if blocks && !slices.Contains(x.keep, n) {
					x.walk = append(x.walk, n)
				}
				mu.Unlock()
			}
		})
	}
	group.Wait()
	onDisk := func(n uint32) uint32 { return n - t.DiskOf(n).First } // so the disks take turns, and all read at once
	slices.SortFunc(x.walk, func(a, b uint32) int {
		return cmp.Or(cmp.Compare(worth[b], worth[a]), cmp.Compare(onDisk(a), onDisk(b)), cmp.Compare(a, b))
	})
	x.report.Segments, x.report.Size = len(x.walk), int64(len(x.walk))*int64(t.Bytes)
	return newest
}
