package replication

import (
	"math/bits"
	"sync"
)

// Each write that is forwarded needs a copy of its borrowed data, so the copies are used again. They come in powers of
// two, from a block to 16 MiB, which is more than a frame of a link holds.
const keptShiftMin, keptShiftMax = 12, 24

// keptBuffers has unused copies by size, as *[]byte.
var keptBuffers [keptShiftMax - keptShiftMin + 1]sync.Pool

func keptClass(n int) int { return max(bits.Len(uint(max(n, 1)-1)), keptShiftMin) - keptShiftMin }

// ownData copies borrowed data, so that it stays valid until the request completes.
func ownData(r *Request) {
	if !r.Borrowed {
		return
	}
	class := keptClass(len(r.Data))
	if r.kept, _ = keptBuffers[class].Get().(*[]byte); r.kept == nil {
		buf := make([]byte, 1<<(class+keptShiftMin))
		r.kept = &buf
	}
	r.Data, r.Borrowed = append((*r.kept)[:0], r.Data...), false
}

// dropData gives up the copy that ownData has made, if any.
func dropData(r *Request) {
	if r.kept != nil {
		keptBuffers[keptClass(len(*r.kept))].Put(r.kept)
		r.Data, r.kept = nil, nil
	}
}
