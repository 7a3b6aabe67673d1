package pool

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/server/cluster"
)

// RefuseData refuses a device that holds data, unless wipe, and a device that does not exist, unless mayMake.
func RefuseData(path string, mayMake, wipe bool) error {
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) && mayMake {
		return nil
	}
	if err != nil {
		return fmt.Errorf("device: %w", err)
	}
	defer f.Close()
	head := make([]byte, format.SuperblockArea)
	n, err := io.ReadFull(f, head)
	if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
		return fmt.Errorf("device %s: %w", path, err)
	}
	if wipe {
		return nil
	}
	found, err := device.SignaturesOf(f)
	if err != nil {
		return fmt.Errorf("device %s: %w", path, err)
	}
	if len(found) > 0 {
		return fmt.Errorf("%w: device %s holds data (%s)\n  give it up with: --wipe",
			cluster.ErrRefused, path, device.Names(found))
	}
	if bytes.Equal(head[:n], make([]byte, n)) {
		return nil
	}
	return fmt.Errorf("%w: device %s holds data\n  look what it is: wipefs %s; give it up with: --wipe",
		cluster.ErrRefused, path, path)
}

// RefuseTwice refuses a list that names one disk twice.
func RefuseTwice(paths []string) error {
	for i, p := range paths {
		if j := slices.IndexFunc(paths[:i], func(other string) bool { return Same(p, other) }); j >= 0 {
			return fmt.Errorf("%w: %s and %s are the same disk: name it once", cluster.ErrInvalid, paths[j], p)
		}
	}
	return nil
}

// HeadPage reads the first page of a device, or less where there is no more.
func HeadPage(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	page := make([]byte, format.PageSize)
	n, err := io.ReadFull(f, page)
	if errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, io.EOF) {
		err = nil
	}
	return page[:n], err
}
