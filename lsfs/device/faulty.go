//go:build invariants

package device

import (
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// FaultEnv is the environment variable by which tests make devices fail while they are in use, in
// binaries with the tag "invariants". Its value is a suffix: for the device at PATH, the file
// PATH+suffix holds words. With "read", "write" or "flush" this operation fails with EIO, with
// "sectors" only reads in the first quarter of the device do. With "full" writes fail with ENOSPC,
// and with "hang" all operations wait until the word is gone. Without the file the device works.
const FaultEnv = "TWINSAN_FAULT"

func init() {
	suffix := os.Getenv(FaultEnv)
	if suffix == "" {
		return
	}
	inner := cached
	cached = func(d Device) Device { return &faultyDevice{Device: inner(d), file: d.Path() + suffix} }
}

// faultyDevice is a device that fails on demand.
type faultyDevice struct {
	Device
	file string

	mu     sync.Mutex
	looked time.Time // when the file was read last
	words  []string
}

// told reports whether the file has a word. It is read a hundred times a second at most.
func (d *faultyDevice) told(word string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); now.Sub(d.looked) > 10*time.Millisecond {
		text, _ := os.ReadFile(d.file) // without the file there are no words
		d.looked, d.words = now, strings.Fields(string(text))
	}
	return slices.Contains(d.words, word)
}

// fails is the error of an operation, or nil.
func (d *faultyDevice) fails(op string, off int64, n int) error {
	for d.told("hang") {
		time.Sleep(20 * time.Millisecond)
	}
	switch {
	case d.told(op), op == "read" && d.told("sectors") && off < d.Size()/4:
		return &Error{Op: op, Path: d.Path(), Off: off, Len: int64(n), Err: unix.EIO}
	case op == "write" && d.told("full"):
		return &Error{Op: op, Path: d.Path(), Off: off, Len: int64(n), Err: unix.ENOSPC}
	}
	return nil
}

func (d *faultyDevice) ReadAt(p []byte, off int64) error {
	if err := d.fails("read", off, len(p)); err != nil {
		return err
	}
	return d.Device.ReadAt(p, off)
}

func (d *faultyDevice) WriteAt(p []byte, off int64) error {
	if err := d.fails("write", off, len(p)); err != nil {
		return err
	}
	return d.Device.WriteAt(p, off)
}

func (d *faultyDevice) Flush() error {
	if err := d.fails("flush", 0, 0); err != nil {
		return err
	}
	return d.Device.Flush()
}
