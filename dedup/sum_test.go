package dedup

import (
	"hash/crc32"
	"math/rand/v2"
	"os"
	"testing"

	"golang.org/x/sys/cpu"
	"golang.org/x/sys/unix"
)

func TestSumIsCRC32C(t *testing.T) {
	if got := Sum([]byte("123456789")); got != 0xe3069283 {
		t.Errorf("sum %08x", got)
	}
}

// TestSumMatchesLibrary: nodes with and without the kernel compute the same sum, at every length. The input borders on
// an unreadable page, so a read outside of it faults.
func TestSumMatchesLibrary(t *testing.T) {
	if cpu.X86.HasAVX512F && cpu.X86.HasAVX512VPCLMULQDQ && !folds {
		t.Error("the kernel has failed its check at the start")
	}
	page := os.Getpagesize()
	mem, err := unix.Mmap(-1, 0, 4*page, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Munmap(mem)
	data := mem[page : 3*page]
	if err := unix.Mprotect(data, unix.PROT_READ|unix.PROT_WRITE); err != nil {
		t.Fatal(err)
	}
	random := rand.NewChaCha8([32]byte{1})
	random.Read(data)
	for n := range 2*BlockSize + 1 {
		for _, p := range [][]byte{data[:n], data[len(data)-n:]} {
			before := uint32(random.Uint64())
			if got, want := AddSum(before, p), crc32.Update(before, castagnoli, p); got != want {
				t.Fatalf("%d bytes after the sum %08x: %08x, want %08x", n, before, got, want)
			}
		}
	}
}

func BenchmarkSum(b *testing.B) {
	block := make([]byte, BlockSize)
	b.Run("ours", func(b *testing.B) {
		for b.Loop() {
			Sum(block)
		}
	})
	b.Run("library", func(b *testing.B) {
		for b.Loop() {
			crc32.Checksum(block, castagnoli)
		}
	})
}
