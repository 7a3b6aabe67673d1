package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// walker reads segments and verifies the blocks in them. It is for one goroutine.
type walker struct {
	s      *Store
	heads  *heads
	red    *dedup.Reducer
	buf    []byte // aligned: a segment
	plain  [dedup.BlockSize]byte
	opened opened
	list   []format.BlockEntry
	out    walked
}

// segment reads a segment and lists its blocks.
func (w *walker) segment(n uint32) walked {
	if damage, ok := w.read(n); !ok {
		return walked{segment: n, err: damage} // the cleaner could not read it either
	}
	return w.parse(n)
}

// read is readAround for a segment. A capacity disk serves one walker at a time.
func (w *walker) read(n uint32) (damage *CorruptError, ok bool) {
	if d := w.s.segs.DiskOf(n); d.Class == disks.Capacity {
		head := w.heads.of(d)
		head.Lock()
		defer head.Unlock()
	}
	return readAround(w.s.segs, format.MakeAddr(n, 0), w.buf)
}

// parse lists the intact blocks of the segment in the buffer. It goes through the commits exactly as the mover does,
// so that the mover can find each of these blocks later.
func (w *walker) parse(n uint32) walked {
	w.out, w.list = walked{segment: n}, nil
	t := w.s.segs
	var h format.Commit
	var generation uint64
	for at := uint32(0); t.Bytes-at >= format.PageSize; at += h.Total {
		if format.ParseCommit(w.buf[at:], &h, w.s.id, n, at, t.Bytes) != nil || at > 0 && h.Generation != generation {
			break
		}
		generation = h.Generation
		rest := w.buf[at+format.CommitHeaderSize:][:h.RecordBytes]
		if format.Checksum(rest) != h.RecordSum {
			w.out.damaged++
			continue
		}
		for len(rest) > 0 {
			r, more, err := format.NextRecord(rest)
			if err != nil {
				// The cleaner stops here too, and does not see what follows.
				w.out.damaged++
				w.out.blocks = w.list
				return w.out
			}
			rest = more
			w.record(n, r)
		}
	}
	w.out.blocks = w.list
	return w.out
}

func (w *walker) record(n uint32, r format.Record) {
	switch r.Kind {
	case format.RecordWrite, format.RecordCopy:
		var e format.BlockEntry
		for i := range int(r.Op().Count) {
			if r.Block(i, &e); e.BID != 0 && !e.Ref && e.Addr.Segment() == n {
				w.block(&e, false)
			}
		}
	case format.RecordMove:
		var m format.Move
		open := format.Addr(0) // the group that is in w.opened
		for i := range r.Count() {
			r.Move(i, &m)
			if m.BID == 0 || m.New.Segment() != n {
				continue
			}
			e := format.BlockEntry{Addr: m.New, BID: m.BID, Sum: m.Sum, Len: m.Len, Encoding: m.Encoding,
				Index: m.Index}
			if m.Encoding != dedup.ZstdGroup {
				w.block(&e, true)
				continue
			}
			w.member(&e, &open)
		}
	}
}

// stored returns the stored bytes of a block, or nil if its record cannot be right.
func (w *walker) stored(e *format.BlockEntry) []byte {
	off := e.Addr.Offset()
	entry := format.Entry{Len: e.Len, Encoding: e.Encoding, Index: e.Index}
	if off == 0 || uint64(len(w.buf)) < uint64(off)+uint64(e.Len) || !storedOK(&entry) ||
		BID(e.BID).slot() == unknownBlock.slot() || BID(e.BID).slot() == 0 {
		return nil
	}
	return w.buf[off : off+uint32(e.Len)]
}

// block verifies and lists a block outside of groups. The record of a moved block has no fingerprint.
func (w *walker) block(e *format.BlockEntry, moved bool) {
	if dedup.IsLost(e.Encoding, int(e.Len)) {
		return // there is nothing to keep
	}
	data := w.stored(e)
	if data == nil || e.Encoding == dedup.ZstdGroup || dedup.Sum(data) != e.Sum ||
		dedup.Decode(w.plain[:], e.Encoding, data) != nil {
		w.out.damaged++
		return
	}
	fp := w.red.Fingerprint(w.plain[:])
	if !moved && fp != e.Fingerprint {
		w.out.damaged++
		return
	}
	e.Fingerprint = fp
	w.list = append(w.list, *e)
}

// member verifies and lists a member of a group. open is the address of the group that was decoded last.
func (w *walker) member(e *format.BlockEntry, open *format.Addr) {
	data := w.stored(e)
	if data == nil || dedup.Sum(data) != e.Sum {
		w.out.damaged++
		return
	}
	if *open != e.Addr {
		*open = 0
		if w.opened.open(data) != nil {
			w.out.damaged++
			return
		}
		*open = e.Addr
	}
	plain, err := w.opened.block(e.Index)
	if err != nil {
		w.out.damaged++
		return
	}
	e.Fingerprint = w.red.Fingerprint(plain)
	w.list = append(w.list, *e)
}

// walked is what a worker found in a segment.
type walked struct {
	segment uint32
	blocks  []format.BlockEntry
	damaged int64
	err     error
}
