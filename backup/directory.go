package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"time"
	"uuid"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/durable"
)

const (
	// silentMax is how long one operation on a directory may take, and a list from one entry to the next. An NFS server
	// that is gone blocks it for ever.
	silentMax = 2 * time.Minute
	// directoryOps is how many operations run at once. Blocked ones count until the kernel gives them back.
	directoryOps = 32
	// leftoverAge is the age at which a file that nobody has completed goes. Clocks may differ by some hours.
	leftoverAge = 48 * time.Hour

	// spareBytes is what packs leave free. Without room for small objects nobody could delete a backup, and so make
	// room.
	spareBytes = 32 << 20

	unfinished = ".new-"
)

// errFull: the file system of a directory has no room for more backups.
var errFull = errors.New("its file system is full: make room there, or delete backups (twinsan backup prune ID)")

// directory is a Store in a directory, which may be a mount.
//
// Each operation opens the directory anew, checks that the repository's first object is there, and uses only paths
// below the opened directory. So nothing is written below the mount point of a file system that is gone.
type directory struct {
	path string
	ops  chan struct{}
	// available returns how much can be written to a file system. Tests change it.
	available func(*os.Root) uint64
}

// OpenDirectory returns the store in a directory that exists.
func OpenDirectory(path string) (Store, error) {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%s does not exist: make the directory or mount it first", path)
	case err != nil:
		return nil, err
	case !info.IsDir():
		return nil, fmt.Errorf("%s is not a directory", path)
	}
	return &directory{path: path, ops: make(chan struct{}, directoryOps), available: available}, nil
}

// available returns as much as fits if the file system cannot tell.
func available(root *os.Root) uint64 {
	f, err := root.Open(".")
	if err != nil {
		return math.MaxUint64
	}
	defer f.Close()
	var s unix.Statfs_t
	if err := unix.Fstatfs(int(f.Fd()), &s); err != nil || s.Blocks == 0 {
		return math.MaxUint64
	}
	return s.Bavail * uint64(s.Bsize)
}

func (d *directory) Put(ctx context.Context, name string, data []byte) error {
	return d.do(ctx, name, func(root *os.Root, x *operation) error {
		if strings.HasPrefix(name, packFolder) && d.available(root) < uint64(len(data))+spareBytes {
			return errFull
		}
		folder := path.Dir(name)
		temporary := path.Join(folder, unfinished+uuid.New().String())
		f, err := root.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if errors.Is(err, fs.ErrNotExist) {
			if err := makeFolder(root, folder); err != nil {
				return err
			}
			f, err = root.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		}
		if err != nil {
			return err
		}
		_, err = f.Write(data)
		err = errors.Join(err, f.Sync(), f.Close())
		if err == nil && x.given.Load() {
			err = ErrSilent // data may have changed while it was written
		}
		if err == nil {
			err = root.Rename(temporary, name)
		}
		if err != nil {
			root.Remove(temporary)
			return err
		}
		return syncFolder(root, folder)
	})
}

// makeFolder makes a folder and those above it durable.
func makeFolder(root *os.Root, folder string) error {
	if err := root.MkdirAll(folder, 0o700); err != nil {
		return err
	}
	for folder != "." {
		folder = path.Dir(folder)
		if err := syncFolder(root, folder); err != nil {
			return err
		}
	}
	return nil
}

func syncFolder(root *os.Root, folder string) error {
	f, err := root.Open(folder)
	if err != nil {
		return err
	}
	return durable.FlushAndClose(f)
}

func (d *directory) Get(ctx context.Context, name string, offset, length int64) (data []byte, err error) {
	var got []byte
	err = d.do(ctx, name, func(root *os.Root, _ *operation) error {
		f, err := root.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err != nil {
			return err
		}
		b := make([]byte, max(0, min(length, info.Size()-offset)))
		n, err := f.ReadAt(b, offset)
		if err != nil && err != io.EOF {
			return err
		}
		got = b[:n]
		return nil
	})
	if err != nil {
		return nil, err
	}
	return got, nil
}

func (d *directory) List(ctx context.Context, folder string, each func(Object) error) error {
	var found []Object
	err := d.walk(ctx, folder, func(_ *os.Root, o Object, temporary bool) error {
		if !temporary {
			found = append(found, o)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, o := range found {
		if err := each(o); err != nil {
			return err
		}
	}
	return nil
}

// tidy removes what interrupted writes have left.
func (d *directory) tidy(ctx context.Context) error {
	return d.walk(ctx, "", func(root *os.Root, o Object, temporary bool) error {
		if temporary && time.Since(o.Modified) > leftoverAge {
			return root.Remove(o.Name)
		}
		return nil
	})
}

func (d *directory) walk(ctx context.Context, folder string, f func(*os.Root, Object, bool) error) error {
	return d.do(ctx, folder, func(root *os.Root, x *operation) error {
		start := path.Clean(folder)
		return fs.WalkDir(root.FS(), start, func(name string, e fs.DirEntry, err error) error {
			if x.given.Load() {
				return fs.SkipAll
			}
			x.moves()
			if err == nil && !e.IsDir() {
				var info fs.FileInfo
				if info, err = e.Info(); err == nil {
					return f(root, Object{name, info.Size(), info.ModTime()},
						strings.HasPrefix(path.Base(name), unfinished))
				}
			}
			if errors.Is(err, fs.ErrNotExist) { // an empty folder, or deleted meanwhile
				return nil
			}
			return err
		})
	})
}

func (d *directory) Delete(ctx context.Context, name string) error {
	err := d.do(ctx, name, func(root *os.Root, _ *operation) error {
		if err := root.Remove(name); err != nil {
			return err
		}
		if folder := path.Dir(name); strings.Contains(folder, "/") {
			root.Remove(folder) // fails unless it is empty
		}
		return nil
	})
	if errors.Is(err, ErrNoObject) {
		return nil
	}
	return err
}

// operation is an access to the directory that has not ended.
type operation struct {
	given atomic.Bool // its caller has given it up
	late  *time.Timer
}

// moves says that the storage answers, though the operation takes long.
func (x *operation) moves() { x.late.Reset(silentMax) }

// do carries out one operation.
func (d *directory) do(ctx context.Context, name string, f func(root *os.Root, x *operation) error) error {
	late := time.NewTimer(silentMax)
	defer late.Stop()
	select {
	case d.ops <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	case <-late.C:
		return fmt.Errorf("%s: %w", d.path, ErrSilent)
	}
	x := &operation{late: late}
	done := make(chan error, 1)
	go func() {
		defer func() { <-d.ops }()
		done <- d.inside(name, func(root *os.Root) error { return f(root, x) })
	}()
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	case <-late.C:
		err = ErrSilent
	}
	x.given.Store(true)
	if errors.Is(err, context.DeadlineExceeded) {
		err = ErrSilent
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("%s: %w", name, ErrNoObject)
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		err = fmt.Errorf("%w (%w)", errFull, err)
	}
	return fmt.Errorf("%s: %w", d.path, err)
}

func (d *directory) inside(name string, f func(*os.Root) error) error {
	root, err := os.OpenRoot(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return ErrGone
	}
	if err != nil {
		return err
	}
	defer root.Close()
	if name != marker {
		if _, err := root.Lstat(marker); errors.Is(err, fs.ErrNotExist) {
			return ErrGone
		} else if err != nil {
			return err
		}
	}
	return f(root)
}
