package cluster

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/twinsan/twinsan/durable"
)

// settleSeal wipes one of the two seal keys: with next the old key, else the new one.
func settleSeal(dir string, next bool) error {
	present, other := filepath.Join(dir, fileSealKey), filepath.Join(dir, fileNextSeal)
	if !next {
		return errors.Join(shred(other), durable.FlushDir(dir))
	}
	// Until the rename is durable, a start reads both files.
	if err := overwrite(present); err != nil {
		return err
	}
	return errors.Join(os.Rename(other, present), durable.FlushDir(dir))
}

// shred overwrites a small file and removes it. Flash, and file systems that never write in place, may keep the old
// bytes: see docs/security.md.
func shred(path string) error {
	if err := overwrite(path); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	}
	return os.Remove(path)
}

func overwrite(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		noise := make([]byte, info.Size())
		rand.Read(noise)
		_, err = f.WriteAt(noise, 0)
	}
	return errors.Join(err, f.Sync(), f.Close())
}
