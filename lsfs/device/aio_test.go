package device

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// Writes and flushes reach the file with the kernel's asynchronous I/O and without it, many at a time.
func TestAsynchronousWrites(t *testing.T) {
	const writers, rounds = 2 * aioMost, 20
	path := filepath.Join(t.TempDir(), "disk")
	if err := Create(path, writers*rounds*Align); err != nil {
		t.Fatal(err)
	}
	for _, without := range []bool{false, true} {
		f, err := open(path, Options{})
		if err != nil {
			t.Fatal(err)
		}
		if without {
			f.aios.made = aioMost
		}
		var all sync.WaitGroup
		for w := range writers {
			all.Go(func() {
				p := AlignedBuffer(Align)
				defer FreeAligned(p)
				for i := range rounds {
					off := int64(i*writers+w) * Align
					want := bytes.Repeat([]byte{byte(w), byte(i)}, Align/2)
					copy(p, want)
					if err := f.WriteAt(p, off); err != nil {
						t.Error(err)
					}
					if i%8 == w%8 {
						if err := f.Flush(); err != nil {
							t.Error(err)
						}
					}
					clear(p)
					if err := f.ReadAt(p, off); err != nil || !bytes.Equal(p, want) {
						t.Errorf("block %d of writer %d came back as %x: %v", i, w, p[:2], err)
					}
				}
			})
		}
		all.Wait()
		if f.direct && f.aios.made == 0 {
			t.Error("no write was asynchronous")
		}
		if a := f.aios.take(); a != nil && f.direct {
			// Direct I/O refuses memory at an odd address: the kernel's error arrives.
			p := AlignedBuffer(2 * Align)
			if _, ok, err := a.do(aioWrite, 0, f.fd, p[1:1+Align], 0); ok && err != unix.EINVAL {
				t.Errorf("a write from an odd address returned %v", err)
			}
			FreeAligned(p)
			f.aios.put(a)
		}
		if err := f.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A file makes few contexts and keeps them all: to destroy one takes much longer than a write.
func TestAsynchronousContexts(t *testing.T) {
	s := aios{size: 1}
	defer s.close()
	first := s.take()
	if first == nil {
		t.Skip("no asynchronous I/O here")
	}
	taken := []*aio{first}
	for range 2 * aioMost {
		if a := s.take(); a != nil {
			taken = append(taken, a)
		}
	}
	for _, a := range taken {
		s.put(a)
	}
	if len(taken) != aioMost || len(s.free) != aioMost {
		t.Errorf("%d contexts were made and %d kept, want %d", len(taken), len(s.free), aioMost)
	}
	for range 2 * aioMost {
		a := s.take()
		if _, e := a.fetch(); e != 0 && e != unix.EINTR {
			t.Errorf("a kept context is of no use: %v", e)
		}
		s.put(a)
	}
}

// A machine without a context to spare says so once, with the remedy, and writes go on.
func TestRefusedContexts(t *testing.T) {
	setup := ioSetup
	defer func() { ioSetup = setup }()
	for refusal, want := range map[syscall.Errno]string{unix.EAGAIN: "fs.aio-max-nr", unix.ENOSYS: "io_setup"} {
		path := filepath.Join(t.TempDir(), "disk")
		if err := Create(path, 4*Align); err != nil {
			t.Fatal(err)
		}
		ioSetup = func(int, *uintptr) syscall.Errno { return refusal }
		var told []error
		f, err := open(path, Options{Refused: func(err error) { told = append(told, err) }})
		if err != nil {
			t.Fatal(err)
		}
		if !f.direct {
			t.Skip("no direct I/O here")
		}
		p := AlignedBuffer(Align)
		for off := int64(0); off < 4*Align; off += Align {
			if err := f.WriteAt(p, off); err != nil {
				t.Error(err)
			}
		}
		FreeAligned(p)
		if len(told) != 1 || !errors.Is(told[0], refusal) || !strings.Contains(told[0].Error(), want) {
			t.Errorf("%v was told as %v", refusal, told)
		}
		if err := f.Close(); err != nil {
			t.Error(err)
		}
	}
}
