package dedup

import (
	"bytes"
	"encoding/binary"
)

const (
	// noiseStride is the distance between the words of a sample. An eighth of a block has four of its 32 words.
	noiseStride = 128
	// noiseValues is the least number of different byte values in a sample of noise. 256 random bytes have 162, and
	// fewer than 150 in 6 of 1,000 cases.
	noiseValues = 150
	// noisePeriod is the longest pattern that is searched for. A search of the whole block doubles the time.
	noisePeriod = 1024
)

// noise reports whether a block looks like random bytes, as those of media, archives and encrypted disks do. It looks
// at a sample, which costs a fraction of an attempt to compress. A wrong yes costs some room, a wrong no some time:
// BenchmarkNoise counts both (docs/measurements.md).
func noise(block *[BlockSize]byte) bool {
	var seen [256]byte
	last := uint64(0)
	for at := 0; at < BlockSize; at += noiseStride {
		w := binary.LittleEndian.Uint64(block[at:])
		if w == last {
			return false // a filled stretch, such as the zeros behind the end of a file
		}
		last = w
		seen[byte(w)], seen[byte(w>>8)], seen[byte(w>>16)], seen[byte(w>>24)] = 1, 1, 1, 1
		seen[byte(w>>32)], seen[byte(w>>40)], seen[byte(w>>48)], seen[byte(w>>56)] = 1, 1, 1, 1
	}
	// A pattern that repeats up to the block's end may have all values too.
	before, end := block[BlockSize-8-noisePeriod:BlockSize-1], block[BlockSize-8:]
	return bytes.Count(seen[:], []byte{1}) >= noiseValues && !bytes.Contains(before, end)
}
