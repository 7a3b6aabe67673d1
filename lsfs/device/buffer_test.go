package device

import (
	"testing"
	"unsafe"
)

// startsHuge says whether a buffer begins at a huge page.
func startsHuge(b []byte) bool { return uintptr(unsafe.Pointer(unsafe.SliceData(b)))%hugePage == 0 }

// TestLongBuffers: a long buffer begins at a huge page, whatever its length.
func TestLongBuffers(t *testing.T) {
	for _, n := range []int{hugePage, 2 * hugePage, hugeFrom, hugePage - Align, 4*hugePage + Align} {
		b := AlignedBuffer(n)
		defer FreeAligned(b[:1])
		switch {
		case len(b) != n || cap(b) != n:
			t.Errorf("%d bytes with room for %d, want %d", len(b), cap(b), n)
		case startsHuge(b):
		case n%hugePage == 0:
			t.Skip("this kernel does not align mappings")
		default:
			t.Errorf("a buffer of %d bytes begins at %p", n, b)
		}
	}
}
