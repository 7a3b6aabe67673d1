package device

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/tests/lab"
)

// MustFlush fails unless both ways to make a write durable empty a volatile cache: the page cache of the file at path.
func MustFlush(t *testing.T, d Device, path string) {
	t.Helper()
	m, p := Meter(d), AlignedBuffer(Align)
	defer FreeAligned(p)
	if err := m.WriteAt(p, 0); err != nil {
		t.Fatal(err)
	}
	if lab.Unflushed(t, path) == 0 {
		t.Skip("it needs a file system that keeps written pages in RAM for a while")
	}
	if err := m.Flush(); err != nil || lab.Unflushed(t, path) > 0 {
		t.Errorf("Flush leaves a write in the cache: %v", err)
	}
	if err := m.WriteThrough(p, Align); err != nil || lab.Unflushed(t, path) > 0 {
		t.Errorf("WriteThrough leaves its write in the cache: %v", err)
	}
}

// TestFlushOfFile: DURABLE rests on these system calls. The file loses O_DIRECT behind the back of the device, so that
// the page cache shows what they do.
func TestFlushOfFile(t *testing.T) {
	for name, asynchronous := range map[string]bool{"asynchronous": true, "blocking": false} {
		t.Run(name, func(t *testing.T) {
			f, path := newFile(t)
			if _, err := unix.FcntlInt(uintptr(f.fd), unix.F_SETFL, 0); err != nil {
				t.Fatal(err)
			}
			f.direct = asynchronous
			MustFlush(t, f, path)
		})
	}
}
