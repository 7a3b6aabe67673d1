package replication

import (
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// A block that the owner's pool has already travels as a reference. A replica that does not find the block asks for
// its content. The owner sends what the host has written, and not its stored block: nobody has read that one, so it may
// be damaged, and then no copy would have the write (DURABLE).

// keepReferred keeps the content of w's n-th reference. The data of long writes stays anyway, and a copy of it would
// cost a tenth of their rate.
func (w *work) keepReferred(n int, content []byte) {
	if w.plain == nil {
		copy(w.referred(n), content)
	}
}

// referred returns the place for the content of w's n-th reference. These places fill the buffer from its end, in the
// room that references do not need for stored bytes.
func (w *work) referred(n int) []byte {
	end := cap(w.buf) - n*blockSize
	return w.buf[end-blockSize : end]
}

// referredAt returns a copy of the contents of w's blocks at an index, or nil if one of them is no reference.
func (w *work) referredAt(index []uint32) (contents []byte) {
	var references []uint32
	for i, b := range w.op.Blocks {
		if b.Encoding != dedup.Zero && b.Data == nil {
			references = append(references, uint32(i))
		}
	}
	for _, i := range index {
		n, found := slices.BinarySearch(references, i)
		switch {
		case !found:
			return nil
		case w.plain != nil:
			contents = append(contents, w.plain[i*blockSize:][:blockSize]...)
		default:
			contents = append(contents, w.referred(n)...)
		}
	}
	return contents
}

// sendContent sends the blocks of an operation that a replica lacks.
func (v *Volume) sendContent(l *link.Link, h wire.Header, index []uint32) {
	var contents []byte
	v.mu.Lock()
	for i := range v.owner.flight.len() {
		if w := v.owner.flight.at(i); w.op.ID.Seq == vol.Seq(h.Seq) {
			contents = w.referredAt(index)
			break
		}
	}
	v.mu.Unlock()
	if contents == nil {
		return // not the owner any more: as long as the replica counts, the operation stays in flight
	}
	encoded := &work{buf: make([]byte, 0, len(contents)+blockSize)}
	v.node.reduce(encoded, 0, contents, false, v.policy.compress.Load())
	l.Queue(wire.AppendContent(l.Begin(), h, index, encoded.op.Blocks))
	l.Send()
}
