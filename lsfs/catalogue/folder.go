package catalogue

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/durable"
)

const (
	// folderName is a directory inside the one that the operator names. The number is the version of its files.
	folderName = "fingerprints-2"
	// firstName begins the names of version 1, a database. Its blocks are added again, so it is only removed.
	firstName = "fingerprints-1"
	// unfinished ends the name of a run that is being written.
	unfinished = ".new"
)

// freeLeast is the space that the catalogue leaves free: a node stops when this file system is full.
const freeLeast = 512 << 20

var errRoom = errors.New("less than 512 MiB are free on its file system: make room there, or set merge-minutes = 0")

// folder is the directory with the runs. The name of a run is its kind and a number, which is higher in newer runs.
type folder struct {
	path   string
	pool   [16]byte
	lock   *os.File
	newest uint64 // the highest number of a run
	damage error  // found in a run; nil: none
}

// openFolder makes the folder if needed, and locks it.
func openFolder(dir string, pool [16]byte) (_ *folder, err error) {
	f := &folder{path: filepath.Join(dir, folderName), pool: pool}
	if err := os.MkdirAll(f.path, 0o700); err != nil {
		return nil, err
	}
	if f.lock, err = os.Open(f.path); err != nil {
		return nil, err
	}
	if err = unix.Flock(int(f.lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		err = fmt.Errorf("another process has it open: %w", err)
	} else {
		err = errors.Join(removeNamed(dir, firstName, ""), removeNamed(f.path, "", unfinished))
	}
	if err != nil {
		return nil, errors.Join(err, f.close())
	}
	return f, nil
}

// named lists the paths in a directory whose names have a prefix and a suffix, in the order of the names.
func named(dir, prefix, suffix string) (paths []string, err error) {
	all, err := os.ReadDir(dir)
	for _, e := range all {
		if strings.HasPrefix(e.Name(), prefix) && strings.HasSuffix(e.Name(), suffix) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths, err
}

func removeNamed(dir, prefix, suffix string) error {
	paths, err := named(dir, prefix, suffix)
	for _, path := range paths {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// list returns the paths of the runs of a kind, the oldest first. Later paths of newPath come behind them.
func (f *folder) list(kind string) (runs []string, err error) {
	paths, err := named(f.path, kind+"-", "")
	for _, path := range paths {
		if n, err := strconv.ParseUint(strings.TrimPrefix(filepath.Base(path), kind+"-"), 10, 63); err == nil {
			f.newest, runs = max(f.newest, n), append(runs, path)
		}
	}
	return runs, err
}

// newPath returns the path for the next run of a kind.
func (f *folder) newPath(kind string) string {
	f.newest++
	return filepath.Join(f.path, fmt.Sprintf("%s-%012d", kind, f.newest))
}

// removeAll removes the runs of a kind durably.
func (f *folder) removeAll(kind string) error {
	return errors.Join(removeNamed(f.path, kind+"-", ""), f.flush())
}

// flush makes the names durable.
func (f *folder) flush() error { return durable.FlushDir(f.path) }

// room returns an error unless so many bytes may be written.
func (f *folder) room(bytes int64) error {
	free, err := freeBytes(f.path)
	if err == nil && free-bytes < freeLeast {
		return errRoom
	}
	return err
}

// freeBytes returns the free space of a file system. Tests replace it.
var freeBytes = func(path string) (int64, error) {
	var st unix.Statfs_t
	err := unix.Statfs(path, &st)
	return int64(st.Bavail) * st.Bsize, err
}

func (f *folder) close() error { return f.lock.Close() }
