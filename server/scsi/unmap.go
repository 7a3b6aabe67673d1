package scsi

import (
	"encoding/binary"

	"github.com/twinsan/twinsan/server/scsi/cdb"
)

// beginUnmap is begin of UNMAP.
func beginUnmap(_ *Server, t *Task) Verdict {
	if !t.writable() {
		return Finished
	}
	want := uint32(binary.BigEndian.Uint16(t.CDB[7:9]))
	switch {
	case want == 0:
		return Finished
	case want < 8 || t.outExpected() < want:
		return t.refuse(&senseListLen)
	}
	t.Transfer, t.OutLen = want, want
	return WantData
}

// runUnmap checks the whole list before it changes the medium, then unmaps its ranges.
// It skips descriptors of no blocks unchecked.
func runUnmap(s *Server, t *Task) {
	st := &t.state
	u := st.unit
	list, _ := cdb.ParseUnmap(st.data) // beginUnmap has checked that there is a header
	if list.Len() > maxUnmapDescriptor {
		t.rejectParameter(s, 2)
		return
	}
	capacity := u.blocks()
	total, ranges := uint64(0), 0
	for i := range list.Len() {
		lba, blocks := list.At(i)
		if blocks == 0 {
			continue
		}
		if lba >= capacity || uint64(blocks) > capacity-lba {
			t.check(&senseLBA)
			s.finish(t)
			return
		}
		ranges++
		if total += uint64(blocks); total > maxUnmapBlocks {
			t.rejectParameter(s, list.Offset(i)+8)
			return
		}
	}
	st.length = total << u.shift
	st.list = list
	if ranges > 1 {
		t.ownData()
		st.list, _ = cdb.ParseUnmap(st.data)
	}
	t.unmapNext(s)
}

func (t *Task) rejectParameter(s *Server, field uint16) {
	sense := invalidParameter(field)
	t.check(&sense)
	s.finish(t)
}

// Ranges of a list are unmapped side by side, so that they share a commit: unmapsAtOnce of them, and no further one
// beyond unmapBytesAtOnce, because writes wait for that commit.
const unmapsAtOnce, unmapBytesAtOnce = 32, 64 << 20

// unmapNext submits the next ranges, or ends the command. After the last ones it ends without the sequencer.
func (t *Task) unmapNext(s *Server) {
	st := &t.state
	off, length := st.nextRange()
	if length == 0 {
		s.conclude(t, nil)
		return
	}
	t.Req.FUA, t.Req.Borrowed, st.step = false, false, nil
	if st.index == st.list.Len() {
		t.submit(OpUnmap, off, length, nil)
		return
	}
	list := append(make([]Request, 0, min(st.list.Len(), unmapsAtOnce)), Request{Op: OpUnmap, Off: off, Len: length})
	for bytes := length; len(list) < cap(list) && bytes < unmapBytesAtOnce; bytes += length {
		if off, length = st.nextRange(); length == 0 {
			break
		}
		list = append(list, Request{Op: OpUnmap, Off: off, Len: length})
	}
	if st.index < st.list.Len() {
		st.step = stepUnmap
	}
	t.submitAll(list)
}

// nextRange takes the next range of the list, in bytes; its length is 0 when there is none. Adjacent descriptors are
// one range, so that a list of many small pieces is as fast as one large piece, and pieces of a 4 KiB block are
// unmapped as a whole.
func (st *taskState) nextRange() (off, length uint64) {
	start, end := st.nextDescriptor()
	for {
		lba, last := st.nextDescriptor()
		if lba == last {
			break
		}
		if lba < start || end < lba {
			st.index-- // it belongs to another range
			break
		}
		end = max(end, last)
	}
	return start << st.unit.shift, (end - start) << st.unit.shift
}

// nextDescriptor takes the next descriptor that has blocks; start and end are equal when
// there is none.
func (st *taskState) nextDescriptor() (start, end uint64) {
	for st.index < st.list.Len() {
		lba, blocks := st.list.At(st.index)
		st.index++
		if blocks > 0 {
			return lba, lba + uint64(blocks)
		}
	}
	return 0, 0
}

func stepUnmap(s *Server, t *Task) {
	if err := t.Req.Err; err != nil || t.Aborted.Load() {
		s.conclude(t, err)
		return
	}
	t.unmapNext(s)
}
