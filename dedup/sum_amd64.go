package dedup

import (
	"hash/crc32"

	"golang.org/x/sys/cpu"
)

// folds says that this processor runs the kernel, with the results of the library. An emulated one may not.
var folds = cpu.X86.HasAVX512F && cpu.X86.HasAVX512VPCLMULQDQ && cpu.X86.HasSSE42 && foldAgrees()

func foldAgrees() bool {
	var data [2*foldMin + foldUnit]byte
	for i := range data {
		data[i] = byte(i>>8 ^ i*7)
	}
	return fold(1, data[:]) == crc32.Update(1, castagnoli, data[:])
}

// fold is AddSum for at least foldMin bytes, a multiple of foldUnit.
func fold(sum uint32, p []byte) uint32 { return ^foldVectors(^sum, &p[0], len(p), &foldFactors) }

// foldVectors reduces n bytes to one vector with the same CRC, and returns the CRC. A CRC is the remainder of a
// polynomial. So 16 bytes can be replaced by their product with a power of x, added to 16 bytes further on.
//
//go:noescape
func foldVectors(state uint32, p *byte, n int, factors *[2][2]uint64) uint32

// foldFactors move 16 bytes on by four vectors, and by one.
var foldFactors = [2][2]uint64{factorsFor(foldMin), factorsFor(foldUnit)}

// factorsFor returns the factors for the first and the second half of 16 bytes. Bits are in reverse order, so the
// product of 64 bits and 32 has 33 powers of x too many.
func factorsFor(distance int) [2]uint64 {
	return [2]uint64{powerOfX(8*distance + 64 - 33), powerOfX(8*distance - 33)}
}

// powerOfX is the remainder of x^n, with x^0 in bit 31.
func powerOfX(n int) uint64 {
	r := uint64(1 << 31)
	for range n {
		r = r>>1 ^ r&1*crc32.Castagnoli
	}
	return r
}
