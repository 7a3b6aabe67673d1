package replication

import (
	"math/bits"
	"sync"
)

// Each write that is forwarded needs a copy of its borrowed data, and each change of a part of a block needs room for
// the whole one. So these buffers are used again. They come in powers of two, from a block to 16 MiB, which is more
// than a frame of a link holds.
const bufferShiftMin, bufferShiftMax = 12, 24

// spareBuffers has unused buffers by size, as *[]byte.
var spareBuffers [bufferShiftMax - bufferShiftMin + 1]sync.Pool

func bufferClass(n int) int { return max(bits.Len(uint(max(n, 1)-1)), bufferShiftMin) - bufferShiftMin }

// takeBuffer returns n bytes with any content, until putBuffer.
func takeBuffer(n int) *[]byte {
	class := bufferClass(n)
	buf, _ := spareBuffers[class].Get().(*[]byte)
	if buf == nil {
		buf = new(make([]byte, 1<<(class+bufferShiftMin)))
	}
	*buf = (*buf)[:n]
	return buf
}

func putBuffer(buf *[]byte) { spareBuffers[bufferClass(cap(*buf))].Put(buf) }

// ownData copies borrowed data, so that it stays valid until the request completes.
func ownData(r *Request) {
	if !r.Borrowed {
		return
	}
	r.kept = takeBuffer(len(r.Data))
	copy(*r.kept, r.Data)
	r.Data, r.Borrowed = *r.kept, false
}

// dropData gives up the copy that ownData has made, if any.
func dropData(r *Request) {
	if r.kept != nil {
		putBuffer(r.kept)
		r.Data, r.kept = nil, nil
	}
}
