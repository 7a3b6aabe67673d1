package device

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/durable"
)

// Options of Open.
type Options struct {
	// ReadOnly opens for reading: for checks of a pool that no node serves. Several readers may
	// share a file, but not with a writer.
	ReadOnly bool
	// Refused is called once if the kernel refuses asynchronous I/O for the file, with the cause and what to do. Writes
	// work all the same, but each holds a thread. Refused must not wait, and not call the device. It may be nil.
	Refused func(error)
}

// file is a Device on a block device or a regular file.
type file struct {
	path     string
	size     int64
	rest     int64 // bytes behind size, fewer than Align
	direct   bool
	readOnly bool
	block    bool
	// reserved: every byte of the regular file had its place on the file system when it was opened.
	// A discard would free that place, and the log could later fail for want of it, so Discard does
	// nothing.
	reserved bool

	poisoned atomic.Bool
	aios     aios

	// Every operation holds life for reading, Close for writing.
	life sync.RWMutex
	fd   int // -1 after Close
}

// Open opens a block device or a regular file for aligned I/O. The I/O bypasses the page cache
// where the file system allows that (see Device.Direct).
//
// The device belongs to this process alone until Close: a block device is opened exclusively, which
// fails while it is mounted, part of another storage stack or open here, and a regular file is
// locked. ErrInUse says that it is in use. Open neither grows nor creates a regular file: see
// Create.
func Open(path string, o Options) (Device, error) {
	f, err := open(path, o)
	if err != nil {
		return nil, fmt.Errorf("open device %s: %w", path, err)
	}
	return cached(f), nil
}

// cached wraps a device with a volatile write cache, or with delays, where a test asks for them.
var cached = func(d Device) Device { return d }

func open(path string, o Options) (_ *file, err error) {
	flags := unix.O_RDWR
	lock := unix.LOCK_EX
	if o.ReadOnly {
		flags, lock = unix.O_RDONLY, unix.LOCK_SH
	}
	// The kind is needed before the open: O_EXCL means "alone" for block devices only, and opening
	// a pipe or a tape drive has side effects.
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return nil, err
	}
	f := &file{path: path, readOnly: o.ReadOnly, fd: -1, aios: aios{size: 1, refused: o.Refused}}
	kind := st.Mode & unix.S_IFMT
	switch kind {
	case unix.S_IFBLK:
		f.block = true
		flags |= unix.O_EXCL
	case unix.S_IFREG:
	default:
		return nil, fmt.Errorf("%w: neither a block device nor a regular file", ErrNotUsable)
	}
	if f.fd, err = openFD(path, flags); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			unix.Close(f.fd)
		}
	}()
	// The name may have changed its meaning between the stat and the open.
	if err := unix.Fstat(f.fd, &st); err != nil {
		return nil, err
	}
	if st.Mode&unix.S_IFMT != kind {
		return nil, fmt.Errorf("%w: it changed while it was opened", ErrNotUsable)
	}
	// O_EXCL is enough for a block device. A lock as well would collide with udev, which locks
	// block devices for the moments in which it probes them.
	if !f.block {
		if err := unix.Flock(f.fd, lock|unix.LOCK_NB); err != nil {
			if errors.Is(err, unix.EWOULDBLOCK) {
				return nil, ErrInUse
			}
			return nil, fmt.Errorf("lock: %w", err)
		}
	}
	if f.size, err = sizeOf(f.fd, &st); err != nil {
		return nil, err
	}
	f.rest = f.size % Align
	f.size -= f.rest
	if f.size < Align {
		return nil, fmt.Errorf("%w: only %d bytes", ErrNotUsable, f.size)
	}
	f.reserved = !f.block && st.Blocks*512 >= f.size
	f.direct = (f.block || !inMemory(f.fd)) && setDirect(f.fd)
	return f, nil
}

func openFD(path string, flags int) (int, error) {
	for {
		fd, err := unix.Open(path, flags|unix.O_CLOEXEC|unix.O_NOCTTY, 0)
		switch {
		case errors.Is(err, unix.EINTR):
			continue
		case errors.Is(err, unix.EBUSY):
			return -1, fmt.Errorf("%w: it or a part of it is mounted, belongs to another device, or is open in a "+
				"program; see lsblk", ErrInUse)
		}
		return fd, err
	}
}

func sizeOf(fd int, st *unix.Stat_t) (int64, error) {
	size := st.Size
	if st.Mode&unix.S_IFMT == unix.S_IFBLK {
		var n uint64
		if _, _, e := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.BLKGETSIZE64,
			uintptr(unsafe.Pointer(&n))); e != 0 {
			return 0, fmt.Errorf("size of block device: %w", e)
		}
		size = int64(n)
	}
	return size, nil
}

// inMemory reports whether a regular file is on a file system in memory, which accepts the flag for
// direct I/O and has nothing but the page cache. For a block device the answer would be about the
// node in /dev, which is always in memory.
func inMemory(fd int) bool {
	var fs unix.Statfs_t
	return unix.Fstatfs(fd, &fs) == nil && (fs.Type == unix.TMPFS_MAGIC || fs.Type == unix.RAMFS_MAGIC)
}

// setDirect switches to direct I/O and reports whether that works. The flag alone proves nothing:
// some file systems accept it and refuse the I/O, and so do block devices whose logical blocks are
// larger than Align. So it reads one block.
func setDirect(fd int) bool {
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil {
		return false
	}
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags|unix.O_DIRECT); err != nil {
		return false
	}
	probe := AlignedBuffer(Align)
	defer FreeAligned(probe)
	for {
		_, err = unix.Pread(fd, probe, 0)
		if !errors.Is(err, unix.EINTR) {
			break
		}
	}
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EOPNOTSUPP) {
		// If the flag cannot be cleared the next read fails with an error.
		_, _ = unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
		return false
	}
	return true // an EIO of this block matters only to a reader of it
}

func (f *file) Size() int64  { return f.size }
func (f *file) Path() string { return f.path }
func (f *file) Direct() bool { return f.direct }

// fail is a function of its own, so that callers allocate only after an error.
func (f *file) fail(op string, off, n int64, err error) error {
	return &Error{Op: op, Path: f.path, Off: off, Len: n, Err: err}
}

func (f *file) ReadAt(p []byte, off int64) error {
	if err := CheckRange(p, off, f.size); err != nil {
		return f.fail("read", off, int64(len(p)), err)
	}
	f.life.RLock()
	defer f.life.RUnlock()
	if f.fd < 0 {
		return f.fail("read", off, int64(len(p)), ErrClosed)
	}
	for done := 0; done < len(p); {
		n, err := unix.Pread(f.fd, p[done:], off+int64(done))
		if err == unix.EINTR {
			continue
		}
		if err == nil {
			n, err = f.progress(n, len(p)-done)
		}
		if err != nil {
			return f.fail("read", off, int64(len(p)), err)
		}
		done += n
	}
	return nil
}

// progress returns the usable part of a count from the system: the next direct request has to start
// aligned. No progress means that the file was cut short, or that the device takes no more without
// an error.
func (f *file) progress(n, left int) (int, error) {
	if f.direct && n < left {
		n &^= Align - 1
	}
	if n <= 0 {
		return 0, io.ErrUnexpectedEOF
	}
	return n, nil
}

func (f *file) WriteAt(p []byte, off int64) error {
	if err := CheckRange(p, off, f.size); err != nil {
		return f.fail("write", off, int64(len(p)), err)
	}
	f.life.RLock()
	defer f.life.RUnlock()
	if err := f.writable(); err != nil {
		return f.fail("write", off, int64(len(p)), err)
	}
	return f.writeAt(p, off)
}

// writeAt writes all of p. The caller has life.
func (f *file) writeAt(p []byte, off int64) error {
	for done := 0; done < len(p); {
		n, err := f.pwrite(p[done:], off+int64(done))
		if err == unix.EINTR {
			continue
		}
		if err == nil {
			n, err = f.progress(n, len(p)-done)
		}
		if err != nil {
			return f.fail("write", off, int64(len(p)), err)
		}
		done += n
	}
	return nil
}

// WriteThrough implements Through.
func (f *file) WriteThrough(p []byte, off int64) error {
	if err := CheckRange(p, off, f.size); err != nil {
		return f.fail("write", off, int64(len(p)), err)
	}
	f.life.RLock()
	defer f.life.RUnlock()
	if err := f.writable(); err != nil {
		return f.fail("write", off, int64(len(p)), err)
	}
	done, err := f.pwriteDurably(p, off)
	switch {
	case !done:
		if err := f.writeAt(p, off); err != nil {
			return err
		}
		return f.flush()
	case err != nil:
		// It may be the system's only report of a failed flush.
		f.poisoned.Store(true)
		return f.fail("write", off, int64(len(p)), fmt.Errorf("%w: %w", ErrPoisoned, err))
	case f.poisoned.Load():
		return f.fail("write", off, int64(len(p)), ErrPoisoned)
	}
	return nil
}

func (f *file) writable() error {
	switch {
	case f.fd < 0:
		return ErrClosed
	case f.readOnly:
		return ErrReadOnly
	case f.poisoned.Load():
		return ErrPoisoned
	}
	return nil
}

func (f *file) Flush() error {
	f.life.RLock()
	defer f.life.RUnlock()
	if err := f.writable(); err != nil {
		return f.fail("flush", 0, 0, err)
	}
	return f.flush()
}

// flush makes all writes durable. The caller has life.
func (f *file) flush() error {
	for {
		err := f.fdatasync()
		switch err {
		case nil:
			// A failed flush of another goroutine may have received the system's only report of the
			// error: then the success of this one means nothing.
			if f.poisoned.Load() {
				return f.fail("flush", 0, 0, ErrPoisoned)
			}
			return nil
		case unix.EINTR:
		default:
			f.poisoned.Store(true)
			return f.fail("flush", 0, 0, fmt.Errorf("%w: %w", ErrPoisoned, err))
		}
	}
}

func (f *file) Discard(off, n int64) error {
	if err := CheckDiscard(off, n, f.size); err != nil {
		return f.fail("discard", off, n, err)
	}
	f.life.RLock()
	defer f.life.RUnlock()
	if err := f.writable(); err != nil {
		return f.fail("discard", off, n, err)
	}
	if f.reserved {
		return nil
	}
	for {
		var err error
		if f.block {
			r := [2]uint64{uint64(off), uint64(n)}
			if _, _, e := unix.Syscall(unix.SYS_IOCTL, uintptr(f.fd), unix.BLKDISCARD,
				uintptr(unsafe.Pointer(&r))); e != 0 {
				err = e
			}
		} else {
			err = unix.Fallocate(f.fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, n)
		}
		switch err {
		case unix.EINTR:
		case nil, unix.EOPNOTSUPP, unix.EINVAL, unix.ENOTTY, unix.ENOSYS:
			return nil
		default:
			return f.fail("discard", off, n, err)
		}
	}
}

func (f *file) Close() error {
	f.life.Lock()
	defer f.life.Unlock()
	if f.fd < 0 {
		return nil
	}
	fd := f.fd
	f.fd = -1
	f.aios.close()
	if err := unix.Close(fd); err != nil && err != unix.EINTR {
		return fmt.Errorf("close device %s: %w", f.path, err)
	}
	return nil
}

// Create makes a regular file of size bytes (rounded down to a multiple of Align) for use as a
// device. The file is sparse: it takes room on the file system as it is written, so that a full
// file system shows as ENOSPC of a write. The file must not exist. File and name are on stable
// storage on return.
func Create(path string, size int64) error { return create(path, size, false) }

// Preallocate is Create with all room taken at once; a file system without that function returns
// unix.EOPNOTSUPP.
func Preallocate(path string, size int64) error { return create(path, size, true) }

func create(path string, size int64, reserve bool) (err error) {
	size &^= Align - 1
	if size < Align {
		return fmt.Errorf("create device %s: %w: %d bytes", path, ErrNotUsable, size)
	}
	if p := filepath.Clean(path); strings.HasPrefix(p, "/dev/") && !strings.HasPrefix(p, "/dev/shm/") {
		return fmt.Errorf("create device %s: %w: there is no such disk, and a file in /dev would be gone after the "+
			"next boot; lsblk lists the disks", path, ErrNotUsable)
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return fmt.Errorf("create device: %w", err)
	}
	defer func() {
		if e := f.Close(); err == nil && e != nil {
			err = fmt.Errorf("create device: %w", e)
		}
		if err != nil {
			os.Remove(path) // half a device must not be taken for one
		}
	}()
	if reserve {
		for {
			err = unix.Fallocate(int(f.Fd()), 0, 0, size)
			if err != unix.EINTR {
				break
			}
		}
		if err != nil {
			return fmt.Errorf("create device %s: reserve %d bytes: %w", path, size, err)
		}
	} else if err := f.Truncate(size); err != nil {
		return fmt.Errorf("create device: %w", err)
	}
	if err := f.Sync(); err != nil {
		return fmt.Errorf("create device: %w", err)
	}
	if err := durable.FlushDir(filepath.Dir(path)); err != nil {
		return fmt.Errorf("create device: %w", err)
	}
	return nil
}

// Holes reports whether a part of [off, off+n) is a hole of the file, never written.
func (f *file) Holes(off, n int64) bool {
	f.life.RLock()
	defer f.life.RUnlock()
	if f.block || f.fd < 0 {
		return false
	}
	at, err := unix.Seek(f.fd, off, unix.SEEK_HOLE)
	return err == nil && at < off+n
}

// readRest implements rest. p has Align bytes.
func (f *file) readRest(p []byte) (n int, err error) {
	f.life.RLock()
	defer f.life.RUnlock()
	if f.fd < 0 {
		return 0, f.fail("read", f.size, f.rest, ErrClosed)
	}
	for f.rest > 0 {
		if n, err = unix.Pread(f.fd, p, f.size); err != unix.EINTR {
			break
		}
	}
	if err != nil {
		return 0, f.fail("read", f.size, f.rest, err)
	}
	return n, nil
}

// clearRest implements rest. No signature is smaller than a sector.
func (f *file) clearRest() (err error) {
	f.life.RLock()
	defer f.life.RUnlock()
	if err := f.writable(); err != nil {
		return f.fail("write", f.size, f.rest, err)
	}
	n := f.rest &^ (sector - 1)
	if n == 0 {
		return nil
	}
	p := AlignedBuffer(Align)
	defer FreeAligned(p)
	for {
		if _, err = unix.Pwrite(f.fd, p[:n], f.size); err != unix.EINTR {
			break
		}
	}
	if err != nil {
		return f.fail("write", f.size, f.rest, err)
	}
	return nil
}
