package link

import (
	"math/bits"
	"sync"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/wire"
)

// Body is the data part of a long call or operation from a peer, of bodyMin to bodyMax bytes. The handler
// of a frame may keep it (TakeBody). Then it calls Free, once, when nothing refers to the bytes any more,
// or leaves the Body to the garbage collector.
//
// BOUNDED: one for each chunk or operation under way, which the owner bounds, and one being read for each
// link.
type Body struct{ data []byte }

// Bodies come in powers of two.
const (
	bodyMin     = 64 << 10
	bodyClasses = 5
	bodyMax     = bodyMin << (bodyClasses - 1)
)

// A body holds a chunk.
const _ = uint(bodyMax - wire.ChunkBlocks*dedup.BlockSize)

// bodies has the unused ones, by class. The garbage collector frees them between resyncs and long writes.
var bodies [bodyClasses]sync.Pool

func bodyClass(size int) int { return bits.Len(uint(size-1) / bodyMin) }

// hasBody says whether the data part of a frame is read into a Body.
func hasBody(h wire.Header) bool {
	return (h.Type == wire.Call || h.Type == wire.Prepare) && bodyMin <= h.DataLen && h.DataLen <= bodyMax
}

func newBody(size int) *Body {
	class := bodyClass(size)
	b, _ := bodies[class].Get().(*Body)
	if b == nil {
		b = &Body{make([]byte, bodyMin<<class)}
	}
	b.data = b.data[:size]
	return b
}

// Size is the memory that the body takes, in bytes.
func (b *Body) Size() int { return cap(b.data) }

// Free returns the body to the pool.
func (b *Body) Free() { bodies[bodyClass(b.Size())].Put(b) }

// TakeBody passes the body of the frame being handled to the caller. It returns nil if the data part is
// in the link's buffer, or if the body was taken already. Only the reading goroutine calls it.
func (l *Link) TakeBody() *Body {
	b := l.body
	l.body = nil
	return b
}
