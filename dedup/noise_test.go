package dedup

import (
	"bytes"
	"testing"
)

// TestNoiseIsNotTried checks that s2 is spared nearly all random blocks. s2 leaves its output behind the raw block.
func TestNoiseIsNotTried(t *testing.T) {
	r, tried := NewReducer(testKey), 0
	for seed := range uint64(1000) {
		dst := make([]byte, 0, EncodeRoom)
		r.Encode(dst, random(seed), true)
		if !IsZero(dst[BlockSize:EncodeRoom]) {
			tried++
		}
	}
	if tried > 20 {
		t.Errorf("s2 was tried on %d of 1000 random blocks", tried)
	}
}

// TestRandomInPart checks that blocks are not taken for noise if s2 can shorten them, though much of them is random.
func TestRandomInPart(t *testing.T) {
	for name, change := range map[string]func(block []byte){
		"zeros behind a file": func(b []byte) { clear(b[BlockSize-600:]) },
		"zeros before it":     func(b []byte) { clear(b[:600]) },
		"an erased stretch":   func(b []byte) { copy(b[1001:], bytes.Repeat([]byte{0xff}, 600)) },
		"half of it text":     func(b []byte) { copy(b[1000:], text(1)[:2048]) },
		"a period of 251":     func(b []byte) { copy(b, bytes.Repeat(b[:251], 17)) },
		"a period of 1023":    func(b []byte) { copy(b, bytes.Repeat(b[:1023], 5)) },
	} {
		for seed := range uint64(200) {
			block := random(seed)
			if change(block); noise((*[BlockSize]byte)(block)) {
				t.Errorf("%s, seed %d: taken for noise", name, seed)
				break
			}
		}
	}
}

// BenchmarkNoise reports what the sample spares and costs for the blocks of real files.
//
//	go test ./dedup -run '^$' -bench Noise -benchtime 1x -files /usr
func BenchmarkNoise(b *testing.B) {
	var blocks, whole, spared, stored, lost int
	out := make([]byte, EncodeRoom)
	for block := range fileBlocks {
		blocks++
		n, skipped := len(encodeS2(out, block)), noise((*[BlockSize]byte)(block))
		if n > compressedMax {
			n = BlockSize
			whole++
		}
		stored += n
		if skipped && n == BlockSize {
			spared++
		} else if skipped {
			lost += BlockSize - n
		}
	}
	b.Logf("%d blocks: s2 cannot shorten %d, and is spared %d of them; %.3f %% more is stored", blocks, whole, spared,
		100*float64(lost)/float64(stored))
}
