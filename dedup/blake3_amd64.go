package dedup

import (
	"encoding/binary"
	"unsafe"

	"golang.org/x/sys/cpu"
)

// A kernel works on chunks of 1 KiB side by side, one in each lane. A block has four of them. With a vector for each
// word of the state, AVX2 has lanes for two blocks and AVX-512 for four. For one block, AVX-512 has a vector for each
// row of the state instead, and AVX2 one for each pair of words.
type kernel uint8

const (
	narrow kernel = iota // block by block, by the library
	avx2                 // one or two blocks at once
	avx512               // one, two or four
)

// wide is the kernel of this processor. A kernel whose results differ from the library's is not
// used; an emulated processor may have one.
var wide = widest()

func widest() kernel {
	switch {
	case cpu.X86.HasAVX512F && avx512.agrees():
		return avx512
	case cpu.X86.HasAVX2 && avx2.agrees():
		return avx2
	}
	return narrow
}

func (k kernel) agrees() bool {
	var data [lanesBlocks * BlockSize]byte
	var blocks [lanesBlocks][]byte
	for i := range data {
		data[i] = byte(i>>8 ^ i*7)
	}
	for i := range blocks {
		blocks[i] = data[i*BlockSize:][:BlockSize]
	}
	r := NewReducer(Key(data[:]))
	for n := 1; n <= lanesBlocks; n++ {
		r.tree.hash4(k, &r.key, &blocks, n)
		for i := range n {
			if r.byLibrary(blocks[i]) != r.tree.cvs[i] {
				return false
			}
		}
	}
	return true
}

// Flags of BLAKE3's compression, of its specification.
const (
	chunkStart = 1
	chunkEnd   = 2
	parentNode = 4
	rootNode   = 8
	keyedHash  = 16
)

const (
	chunkBytes  = 1024
	chunks      = BlockSize / chunkBytes
	lanes       = 16
	lanesBlocks = lanes / chunks
)

// compress16 chains this many messages of 64 bytes from in[i] on, in each of 16 lanes, beginning
// with the key, and puts word w of lane i's result into out[w][i]. It adds the flags first and last
// for the first and the last message. It needs AVX-512F.
//
//go:noescape
func compress16(in *[lanes]*byte, key *[8]uint32, counters *[lanes]uint32, blocks int, flags, first, last uint32,
	out *[8][lanes]uint32)

// compress8 does the same for 8 lanes. in, counters and out point to the first or to the second
// half of the arguments of compress16. It needs AVX2.
//
//go:noescape
func compress8(in **byte, key *[8]uint32, counters *uint32, blocks int, flags, first, last uint32, out *uint32,
	scratch *[17][8]uint32)

// compress4 does the same for 4 lanes, and writes their results behind each other. It needs AVX-512F.
//
//go:noescape
func compress4(in **byte, key *[8]uint32, counters *uint32, blocks int, flags, first, last uint32, out *[32]byte,
	schedule *[7][2][16]uint32)

// compressPairs is compress4 for AVX2.
//
//go:noescape
func compressPairs(in **byte, key *[8]uint32, counters *uint32, blocks int, flags, first, last uint32, out *[32]byte,
	scratch *[17][8]uint32)

// rowSchedule tells compress4 which words of the messages it mixes in: for each round, first into the columns, then
// into the diagonals. A vector picks from the messages of two lanes: the words for the first half of the mixing from
// one lane and from the other, then those for the second half.
var rowSchedule = func() (schedule [7][2][16]uint32) {
	order := [16]uint32{0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}
	for round := range schedule {
		for i := range 16 {
			half, lane, column := i/8, uint32(i/4%2), i%4
			schedule[round][0][i] = 16*lane + order[2*column+half]
			schedule[round][1][i] = 16*lane + order[8+2*((column+3)%4)+half] // diagonal 0 crosses row B in column 1
		}
		was := order
		for i, from := range [16]int{2, 6, 3, 10, 7, 0, 4, 13, 1, 11, 12, 5, 9, 14, 15, 8} { // of the specification
			order[i] = was[from]
		}
	}
	return schedule
}()

// chunkNumbers are the numbers of the chunks in the lanes, noNumbers those of parents.
var (
	chunkNumbers = [lanes]uint32{0, 1, 2, 3, 0, 1, 2, 3, 0, 1, 2, 3, 0, 1, 2, 3}
	noNumbers    [lanes]uint32
)

// tree4 is the memory of hash4: the tree over a block is four chunks, two parents, the root.
type tree4 struct {
	in  [lanes]*byte
	out [8][lanes]uint32
	cvs [lanes][32]byte

	scratch [17][8]uint32 // of the kernels for AVX2
}

// compress runs the kernel k on at least the first n lanes, and leaves the results in cvs.
func (t *tree4) compress(k kernel, n int, key *[8]uint32, counters *[lanes]uint32, blocks int, flags, first,
	last uint32) {
	switch {
	case k == avx512 && n <= 8:
		for i := 0; i < n; i += 4 {
			compress4(&t.in[i], key, &counters[i], blocks, flags, first, last, &t.cvs[i], &rowSchedule)
		}
		return
	case k == avx2 && n <= 4:
		compressPairs(&t.in[0], key, &counters[0], blocks, flags, first, last, &t.cvs[0], &t.scratch)
		return
	case k == avx512:
		compress16(&t.in, key, counters, blocks, flags, first, last, &t.out)
	default:
		for i := 0; i < n; i += 8 {
			compress8(&t.in[i], key, &counters[i], blocks, flags, first, last, &t.out[0][i], &t.scratch)
		}
	}
	t.untangle(n)
}

// untangle writes the results of the first n lanes behind each other.
func (t *tree4) untangle(n int) {
	for i := range n {
		cv := &t.cvs[i]
		for w := range 8 {
			binary.LittleEndian.PutUint32(cv[4*w:], t.out[w][i])
		}
	}
}

// pairs gives each of the first n lanes a pair of results as its message. The other lanes get the
// last pair.
func (t *tree4) pairs(n int) {
	for i := range t.in {
		t.in[i] = &t.cvs[2*min(i, n-1)][0]
	}
}

// hash4 is the keyed BLAKE3-256 of one to four blocks, which may be anywhere in memory.
func (t *tree4) hash4(k kernel, key *[8]uint32, blocks *[lanesBlocks][]byte, n int) {
	for i := range t.in {
		b := unsafe.Pointer(unsafe.SliceData(blocks[min(i/chunks, n-1)][:BlockSize]))
		t.in[i] = (*byte)(unsafe.Add(b, i%chunks*chunkBytes))
	}
	t.compress(k, chunks*n, key, &chunkNumbers, chunkBytes/64, keyedHash, chunkStart, chunkEnd)
	t.pairs(2 * n)
	t.compress(k, 2*n, key, &noNumbers, 1, keyedHash|parentNode, 0, 0)
	t.pairs(n)
	t.compress(k, n, key, &noNumbers, 1, keyedHash|parentNode|rootNode, 0, 0)
	clear(t.in[:]) // keeps none of the caller's data
}
