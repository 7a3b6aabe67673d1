// Package durable replaces small files so that a power cut leaves the old content or the new one, and the new one once
// the call has returned.
package durable

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/google/renameio/v2"
)

// WriteFile is Prepare and Commit.
func WriteFile(path string, data []byte, perm fs.FileMode) error {
	f, err := Prepare(path, data, perm)
	if err != nil {
		return err
	}
	defer f.Discard()
	return f.Commit()
}

// File is the next content of a file, under a temporary name.
type File struct {
	pending *renameio.PendingFile
	dir     string
}

// Prepare writes the next content of path. perm is for a new file; an existing one keeps its permissions. The caller
// calls Discard in the end.
func Prepare(path string, data []byte, perm fs.FileMode) (*File, error) {
	dir := filepath.Dir(path)
	// By itself renameio prefers /tmp, where a crash would leave keys behind.
	pending, err := renameio.NewPendingFile(path, renameio.WithTempDir(dir), renameio.WithPermissions(perm),
		renameio.WithExistingPermissions())
	if err != nil {
		return nil, err
	}
	if _, err := pending.Write(data); err != nil {
		return nil, errors.Join(err, pending.Cleanup())
	}
	return &File{pending, dir}, nil
}

// Commit puts the file in its place.
func (f *File) Commit() error {
	if err := f.pending.CloseAtomicallyReplace(); err != nil { // it flushes the content, but not the new name
		return err
	}
	return FlushDir(f.dir)
}

// Discard removes the temporary file. After Commit it does nothing.
func (f *File) Discard() { _ = f.pending.Cleanup() } // at most a temporary file is left

// FlushDir makes the names in a directory durable, if its file system has such a function.
func FlushDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return FlushAndClose(d)
}

// FlushAndClose is FlushDir for a directory that is open.
func FlushAndClose(d *os.File) error {
	err := d.Sync()
	if errors.Is(err, syscall.EINVAL) {
		err = nil
	}
	return errors.Join(err, d.Close())
}
