package pool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/vol"
)

// MissedFile in the data directory keeps which blocks the other nodes miss (replication.Notebook).
const MissedFile = "missed.log"

// missedSpare is the room that MissedFile leaves to everything else: a node whose data directory is full stops.
const missedSpare = 512 << 20

// MissedLog is MissedFile of a data directory.
type MissedLog struct{ Dir string }

func (m MissedLog) path() string { return filepath.Join(m.Dir, MissedFile) }

func (m MissedLog) Read() ([]byte, error) {
	b, err := os.ReadFile(m.path())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return b, err
}

// Append does not flush: if the power fails, the file has lost its end.
func (m MissedLog) Append(b []byte) error {
	if err := m.admit(b); err != nil {
		return err
	}
	f, err := os.OpenFile(m.path(), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Close())
}

func (m MissedLog) Replace(b []byte) error {
	if err := m.admit(b); err != nil {
		return err
	}
	return durable.WriteFile(m.path(), b, 0o600)
}

func (m MissedLog) admit(b []byte) error {
	var s unix.Statfs_t
	if err := unix.Statfs(m.Dir, &s); err != nil {
		return err
	}
	if free := s.Bavail * uint64(s.Bsize); free < missedSpare+uint64(len(b)) {
		return fmt.Errorf("the file system of %s has only %s left", m.Dir, vol.Size(free))
	}
	return nil
}
