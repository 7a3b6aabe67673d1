package setup

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/twinsan/twinsan/server/cluster"
)

// ErrRuns refuses work on the files of a node that runs.
var ErrRuns = fmt.Errorf("%w: the node runs\n  stop it first: systemctl stop twinsan", cluster.ErrRefused)

// orRuns turns the error of a locked data directory into ErrRuns.
func orRuns(err error) error {
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return ErrRuns
	}
	return err
}

// lockDir keeps the node from starting until the file is closed. Every failure is a refusal: nothing has changed yet.
func lockDir(dataDir string) (*os.File, error) {
	lock, err := cluster.LockDir(dataDir)
	if err != nil {
		return nil, orRuns(fmt.Errorf("%w: %w", cluster.ErrRefused, err))
	}
	return lock, nil
}
