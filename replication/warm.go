package replication

import (
	"github.com/twinsan/twinsan/dedup"
)

// warmBlocks bounds the writes whose new content goes to the cache: longer ones are streams, which are
// seldom read back.
const warmBlocks = 16

// warm passes the plain content of overwritten blocks to the store's cache, if their old content was
// read and is in the cache: such blocks are likely to be read again. The store gets compressed blocks,
// so their plain bytes are copied behind the stored ones in the work's buffer. The buffer has room for
// every block at its full length; blocks that do not fit in the rest are left out.
func (w *work) warm(c *copyRef, data []byte) {
	n := int(w.op.Count)
	if c == nil || n > warmBlocks {
		return
	}
	wanted := w.wanted[:n]
	if !c.Wanted(w.op.Start, wanted) {
		return
	}
	free := w.buf[len(w.buf):cap(w.buf)]
	for i := range n {
		b := &w.op.Blocks[i]
		switch {
		case !wanted[i] || b.Data == nil:
			w.op.Plain = append(w.op.Plain, nil)
		case b.Encoding == dedup.Raw:
			w.op.Plain = append(w.op.Plain, b.Data)
		case len(free) >= blockSize:
			plain := free[:blockSize:blockSize]
			copy(plain, data[i*blockSize:])
			w.op.Plain = append(w.op.Plain, plain)
			free = free[blockSize:]
		default:
			w.op.Plain = append(w.op.Plain, nil)
		}
	}
}
