package pool

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/lsfs"
)

// ScrubFile in the data directory records how far the scrub of the pool is, so that a restart goes on with the same
// pass.
const ScrubFile = "scrub.json"

type scrubRecord struct {
	Version int             `json:"version"`
	State   lsfs.ScrubState `json:"state"`
}

// WriteScrub records how far the scrub is.
func WriteScrub(dataDir string, state lsfs.ScrubState) error {
	text, err := json.MarshalIndent(scrubRecord{1, state}, "", "  ")
	if err != nil {
		return err
	}
	return durable.WriteFile(filepath.Join(dataDir, ScrubFile), append(text, '\n'), 0o600)
}

// ReadScrub returns where the scrub goes on: at the beginning if the file is missing or damaged.
func ReadScrub(dataDir string) lsfs.ScrubState {
	text, err := os.ReadFile(filepath.Join(dataDir, ScrubFile))
	if errors.Is(err, fs.ErrNotExist) {
		return lsfs.ScrubState{}
	}
	var r scrubRecord
	if err != nil || json.Unmarshal(text, &r) != nil || r.Version != 1 {
		return lsfs.ScrubState{}
	}
	return r.State
}
