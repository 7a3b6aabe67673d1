package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
)

// eachWritten calls f for each block that a record says was written to segment n, whether it lives or not.
func eachWritten(r format.Record, n uint32, f func(b BID, at format.Addr, length uint16, enc dedup.Encoding)) {
	switch r.Kind {
	case format.RecordWrite, format.RecordCopy:
		var e format.BlockEntry
		for i := range int(r.Op().Count) {
			if r.Block(i, &e); e.BID != 0 && !e.Ref && e.Addr.Segment() == n {
				f(BID(e.BID), e.Addr, e.Len, e.Encoding)
			}
		}
	case format.RecordMove:
		var m format.Move
		for i := range r.Count() {
			if r.Move(i, &m); m.New.Segment() == n {
				f(BID(m.BID), m.New, m.Len, m.Encoding)
			}
		}
	}
}

// writtenBlocks lists the blocks that were written to a sealed segment, each once. It reads only headers and records.
// The list ends early at damage, and when the segment was emptied.
type writtenBlocks struct {
	hold    func(n uint32) (held, bad bool) // see core.holdSealed
	reader  *logReader
	segment uint32

	last    format.Commit // that was read
	ended   bool
	waiting []BID
	seen    map[BID]bool // a repair may have stored a block in its own segment again
}

// next returns up to n further blocks; none at the end. It reads no header beyond a long commit before that commit's
// blocks are handed out, so a caller that reads them makes no seek.
func (w *writtenBlocks) next(n int) []BID {
	if len(w.waiting) == 0 {
		if held, _ := w.hold(w.segment); !held {
			return nil
		}
		defer w.reader.disk.segs.LetGo(format.MakeAddr(w.segment, 0))
		for !w.ended && len(w.waiting) < n/2 {
			w.ended = !w.readCommit()
		}
	}
	part := w.waiting[:min(n, len(w.waiting))]
	w.waiting = w.waiting[len(part):]
	return part
}

// readCommit lets the blocks of the next commit wait, and returns whether there was an intact one.
func (w *writtenBlocks) readCommit() bool {
	c := &w.last
	at, generation := c.Offset+c.Total, c.Generation
	if ok, _ := w.reader.header(w.segment, at, c); !ok || at > 0 && c.Generation != generation {
		return false
	}
	all, ok, _ := w.reader.records(c)
	if !ok {
		return false
	}
	for rest := all[format.CommitHeaderSize:]; len(rest) > 0; {
		r, more, err := format.NextRecord(rest)
		if err != nil {
			return false
		}
		rest = more
		eachWritten(r, w.segment, func(b BID, _ format.Addr, _ uint16, _ dedup.Encoding) {
			if !w.seen[b] {
				w.seen[b], w.waiting = true, append(w.waiting, b)
			}
		})
	}
	return true
}
