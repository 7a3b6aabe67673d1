package device

import (
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Buffers of hugeFrom bytes or more are whole huge pages: only such a mapping begins at one (Linux 6.7 and later). A
// transfer from small pages takes an entry of the device's queue for each, so one of 1 MiB can fill that queue.
const hugeFrom, hugePage = 512 << 10, 2 << 20

// mapped is the length of the mapping for a buffer of n bytes.
func mapped(n int) int {
	if n < hugeFrom {
		return n
	}
	return (n + hugePage - 1) &^ (hugePage - 1)
}

// AlignedBuffer returns n bytes of zeroed memory outside the Go heap, aligned to a page, for direct
// I/O. The garbage collector does not know it: the owner returns it by FreeAligned. Getting one
// costs a system call and page faults, so callers keep their buffers. Like make, it panics when
// there is no memory, and when n is not positive.
func AlignedBuffer(n int) []byte {
	if b := recycled.take(mapped(n)); b != nil {
		clear(b[:n])
		return b[:n:n]
	}
	b, err := unix.Mmap(-1, 0, mapped(n), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		panic("device: map an aligned buffer: " + err.Error())
	}
	if n >= hugeFrom {
		_ = unix.Madvise(b, unix.MADV_HUGEPAGE) // a hint
	}
	return b[:n:n]
}

// FreeAligned returns a buffer to the system: exactly the slice from AlignedBuffer, or a shorter
// slice with the same start. Any use afterwards, by the system too, is a fault. nil is ignored.
func FreeAligned(b []byte) {
	if b == nil {
		return
	}
	b = unsafe.Slice(unsafe.SliceData(b), mapped(cap(b))) // x/sys looks the mapping up by its last byte
	if recycled.put(b) {
		return
	}
	if err := unix.Munmap(b); err != nil {
		panic("device: free of a buffer that AlignedBuffer did not give: " + err.Error())
	}
}

// Recycle makes this process keep freed buffers, a few of each size, for later calls of
// AlignedBuffer. It is for programs that open stores by the million, where page faults are most of
// the work; a use after FreeAligned is no fault there.
func Recycle() {
	recycled.mu.Lock()
	defer recycled.mu.Unlock()
	if recycled.free == nil {
		recycled.free = map[int][][]byte{}
	}
}

var recycled recycler

type recycler struct {
	mu    sync.Mutex
	free  map[int][][]byte // by size; nil: none is kept
	bytes int
}

// Limits for the buffers of one size, and for the bytes of all.
const recycledMax, recycledBytes = 16, 256 << 20

func (r *recycler) take(n int) []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	list := r.free[n]
	if len(list) == 0 {
		return nil
	}
	b := list[len(list)-1]
	r.free[n] = list[:len(list)-1]
	r.bytes -= n
	return b
}

func (r *recycler) put(b []byte) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.free == nil || len(r.free[len(b)]) == recycledMax {
		return false
	}
	if recycledBytes < r.bytes+len(b) { // most of them have sizes that only earlier stores needed
		for _, list := range r.free {
			for _, old := range list {
				_ = unix.Munmap(old)
			}
		}
		clear(r.free)
		r.bytes = 0
	}
	r.bytes += len(b)
	r.free[len(b)] = append(r.free[len(b)], b)
	return true
}

// Aligned reports whether p has an address that direct I/O accepts.
func Aligned(p []byte) bool {
	return uintptr(unsafe.Pointer(unsafe.SliceData(p)))%Align == 0
}
