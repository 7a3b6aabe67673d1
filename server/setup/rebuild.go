package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/pool"
)

// OnlyCopies names the volumes of which this machine's node has the last good copy, by the state of the cluster that
// the node has stored. The node must not be running (ErrRuns).
func OnlyCopies(c *config.Config) (names []string, err error) {
	state, self, err := cluster.LastKnown(c.DataDir)
	if err != nil {
		return nil, orRuns(err)
	}
	for _, v := range state.LastGoodCopies(self) {
		if v.Record.Epoch > 1 {
			names = append(names, v.Name)
		}
	}
	for _, t := range state.Trash {
		if t.LastOn(self) {
			names = append(names, t.Volume.Name+" (deleted, can be restored)")
		}
	}
	return names, nil
}

// ForgetDevice records that a device of this node's pool has failed for good, so that the next start opens the pool
// without it. id is its uuid, or the beginning of it. The node must not be running. A device that a start would use
// is refused. With dryRun nothing changes.
func ForgetDevice(c *config.Config, id string, dryRun bool) error {
	if lock, err := lockDir(c.DataDir); err == nil {
		defer lock.Close()
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	record, err := pool.Read(c.DataDir)
	if err != nil {
		return err
	}
	at, matches := -1, 0
	var known []string
	for i, d := range record.Devices {
		if len(id) >= 4 && strings.HasPrefix(strings.ToLower(d.UUID), strings.ToLower(id)) {
			at, matches = i, matches+1
		}
		known = append(known, fmt.Sprintf("%s (last seen at %s)", d.UUID, d.Path))
	}
	if matches != 1 {
		return fmt.Errorf("device %q: %w: want the UUID of one of this node's pool\n  %s", id, cluster.ErrNotFound,
			strings.Join(known, "\n  "))
	}
	if len(record.Devices) == 1 {
		return fmt.Errorf("%w: it is the only device of this node's pool\n  make the pool anew on others: twinsan "+
			"store rebuild", cluster.ErrRefused)
	}
	options, err := stoppedStore(c, nil)
	if err != nil {
		return err
	}
	for usable, path := range lsfs.UsableDevices(options) {
		if strings.EqualFold(usable.String(), record.Devices[at].UUID) {
			return fmt.Errorf("%w: device %s is there (%s)\n  drain it while the node runs: twinsan device drain %s "+
				"%s\n  if its errors keep the node from running, take it out of the machine first", cluster.ErrRefused,
				id, path, c.Name, path)
		}
	}
	if dryRun {
		return nil
	}
	if id = record.Devices[at].UUID; !slices.Contains(record.Forget, id) {
		record.Forget = append(record.Forget, id)
	}
	return record.Write(c.DataDir)
}

// RebuildStore makes this node's pool anew, on those of its devices that are there or on the given ones; with wipe
// these may hold other data. Everything that this node stored is lost; when it runs again, the other nodes fill its
// replicas. The node must not be running. After an interruption the call may be repeated.
func RebuildStore(ctx context.Context, c *config.Config, devices []string, wipe bool) ([]string, error) {
	id, err := cluster.ReadIdentity(c.DataDir)
	if err != nil {
		return nil, fmt.Errorf("this machine is no node yet: %w", err)
	}
	if id.Role == cluster.RoleWitness {
		return nil, fmt.Errorf("%w: node %s is a witness and stores nothing", cluster.ErrInvalid, c.Name)
	}
	lock, err := lockDir(c.DataDir) // new devices do not show that the node runs
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	capacity := c.Store.CapacityDevices
	if len(devices) == 0 {
		if devices, capacity, err = remaining(c); err != nil {
			return nil, err
		}
	}
	if err := pool.RefuseTwice(devices); err != nil {
		return nil, err
	}
	record, _ := pool.Read(c.DataDir) // none after an interruption
	for _, d := range devices {
		mine := record != nil && pool.SequenceAt(d, record.Pool) != 0
		if err := pool.RefuseData(d, c.Store.DeviceSize > 0, wipe || mine); err != nil {
			return nil, err
		}
		if x, err := device.Open(d, device.Options{}); err == nil {
			_ = x.Close()
		} else if !errors.Is(err, os.ErrNotExist) {
			return nil, fmt.Errorf("%w: %w", cluster.ErrRefused, err)
		}
	}
	// From here on the node has no pool until formatPool has made one.
	if err := os.Remove(filepath.Join(c.DataDir, pool.File)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	anew := *c
	anew.Store.L2 = "" // it is not wiped: since a disk has died, its path may name another one
	anew.Store.Devices = slices.DeleteFunc(slices.Clone(devices), func(d string) bool {
		return slices.Contains(capacity, d)
	})
	anew.Store.CapacityDevices = slices.DeleteFunc(slices.Clone(capacity), func(d string) bool {
		return !slices.Contains(devices, d)
	})
	return devices, formatPool(ctx, &anew, true)
}

// remaining returns the devices of the pool that are there, and those of them that have class capacity.
func remaining(c *config.Config) (devices, capacity []string, err error) {
	record, err := pool.Read(c.DataDir)
	if err != nil {
		return nil, nil, fmt.Errorf("%w: name the devices that the pool is made of: --devices (%w)", cluster.ErrInvalid,
			err)
	}
	devices, _ = record.Locate(c.Store.Paths())
	for _, p := range devices {
		if record.IsCapacity(p) {
			capacity = append(capacity, p)
		}
	}
	if len(devices) == 0 {
		return nil, nil, fmt.Errorf("%w: no device of this node's pool is there: name those that it is made of: "+
			"--devices", cluster.ErrRefused)
	}
	return devices, capacity, nil
}
