package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/google/uuid"

	"github.com/twinsan/twinsan/cache"
	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/pool"
)

// begunFile in the data directory names the pool that is being formatted. By this name the next attempt recognises what
// an interrupted one left on devices.
const begunFile = "pool.begun"

// enrolment makes this machine a node: first it checks everything, then it gets the identity, then it formats the pool.
// The order is fixed, because the cluster's key goes into the superblocks.
type enrolment struct {
	config  *config.Config
	witness bool
	wipe    bool
	cluster string       // the new cluster's name; empty: the node joins one
	enrol   func() error // gets the identity
}

func (s *enrolment) run(ctx context.Context) error {
	c := s.config
	if err := s.check(ctx); err != nil {
		return err
	}
	if err := os.MkdirAll(c.DataDir, 0o700); err != nil {
		return err
	}
	id, err := cluster.ReadIdentity(c.DataDir)
	if err == nil && s.cluster != "" && neverRan(c.DataDir) {
		err = s.forget(fs.ErrNotExist)
	}
	fresh := errors.Is(err, fs.ErrNotExist)
	switch {
	case fresh:
		if err := s.enrol(); err != nil {
			return err
		}
	case err != nil:
		return err
	case s.witness || id.Role == cluster.RoleWitness || s.cluster != "" && id.Cluster != s.cluster:
		return alreadyNode(c, id)
	case id.Name != c.Name:
		return fmt.Errorf("%w: cluster %s has taken this machine in as node %s, and its pool is not made yet\n"+
			"  repeat the command with --name %s",
			cluster.ErrRefused, id.Cluster, id.Name, id.Name)
	}
	if s.witness {
		return nil
	}
	if err := formatPool(ctx, c, s.wipe); err != nil {
		if s.cluster != "" && fresh {
			return s.forget(err)
		}
		return fmt.Errorf("%w\n"+
			"  the cluster has taken this machine in, and its pool is not made yet: correct the command and repeat it",
			err)
	}
	return nil
}

// forget removes the identity of a new cluster that no other machine knows: the next attempt makes another one. It
// returns why, with the error of the removal if that failed.
func (s *enrolment) forget(why error) error {
	if err := os.Remove(filepath.Join(s.config.DataDir, IdentityFile)); err != nil {
		return fmt.Errorf("%w; %w", why, err)
	}
	return why
}

// neverRan returns whether dir is left from an init that was interrupted while it formatted: the only node of a
// cluster, which has never started.
func neverRan(dir string) bool {
	if begunPool(dir) == uuid.Nil {
		return false
	}
	s, self, err := cluster.LastKnown(dir)
	return err == nil && len(s.Nodes) == 1 && s.Node(self) != nil && s.Node(self).Incarnation == 0
}

func alreadyNode(c *config.Config, id *cluster.Identity) error {
	return fmt.Errorf("%w: this machine is node %s of cluster %s already (%s)\n"+
		"  see: twinsan status; to begin anew: twinsan node reset",
		cluster.ErrRefused, id.Name, id.Cluster, c.DataDir)
}

// check refuses what cannot work before anything is changed.
func (s *enrolment) check(ctx context.Context) error {
	c := s.config
	if _, err := os.Stat(filepath.Join(c.DataDir, pool.File)); err == nil {
		id, err := cluster.ReadIdentity(c.DataDir)
		if err != nil {
			return fmt.Errorf("%w: this machine has the pool of a node already (%s): %w", cluster.ErrRefused, c.DataDir,
				err)
		}
		return alreadyNode(c, id)
	}
	switch devices, portals := len(c.Store.Paths()), len(c.ISCSI.Portals); {
	case s.witness && devices+portals > 0:
		return fmt.Errorf("%w: a witness has neither devices nor portals", cluster.ErrInvalid)
	case !s.witness && (devices == 0 || portals == 0):
		return fmt.Errorf("%w: a data node needs devices and a portal", cluster.ErrInvalid)
	}
	if err := c.CheckLocal(ctx); err != nil {
		return err
	}
	if s.witness {
		return nil
	}
	if err := pool.RefuseTwice(append(c.Store.Paths(), c.Store.L2)); err != nil {
		return err
	}
	begun := begunPool(c.DataDir)
	for _, path := range c.Store.Paths() {
		if begun != uuid.Nil && pool.SuperblockOf(path, begun) != nil {
			continue // formatPool wipes it
		}
		if err := pool.RefuseData(path, c.Store.DeviceSize > 0, s.wipe); err != nil {
			return err
		}
	}
	if c.Store.L2 == "" || isCache(c.Store.L2) {
		return nil
	}
	if err := pool.RefuseData(c.Store.L2, c.Store.L2Size > 0, s.wipe); err != nil {
		return fmt.Errorf("flash cache: %w", err)
	}
	return nil
}

// isCache says whether a device is a second level of the cache, of any node.
func isCache(path string) bool {
	head, err := pool.HeadPage(path)
	return err == nil && cache.IsFlash(head)
}

// IsNode returns whether this machine is already set up as the node that a configuration describes; only its file may
// be missing. An empty cluster name fits every cluster.
func IsNode(c *config.Config, name string, witness bool) bool {
	id, err := cluster.ReadIdentity(c.DataDir)
	if err != nil || id.Name != c.Name || name != "" && id.Cluster != name ||
		witness != (id.Role == cluster.RoleWitness) {
		return false
	}
	if witness {
		return true
	}
	record, err := pool.Read(c.DataDir)
	return err == nil && slices.EqualFunc(record.Devices, c.Store.Paths(), func(d pool.Device,
		path string) bool {
		return d.Path == path
	})
}

// begunPool returns the pool that an interrupted attempt was formatting, or zero.
func begunPool(dataDir string) uuid.UUID {
	text, err := os.ReadFile(filepath.Join(dataDir, begunFile))
	if err != nil {
		return uuid.Nil
	}
	id, err := uuid.ParseBytes(text)
	if err != nil {
		return uuid.Nil
	}
	return id
}

// formatPool makes the pool. If it fails, it leaves the devices as they were: blank, or missing.
func formatPool(ctx context.Context, c *config.Config, wipe bool) error {
	key, err := cluster.ReadFingerprintKey(c.DataDir)
	if err != nil {
		return err
	}
	paths := c.Store.Paths()
	if old := begunPool(c.DataDir); old != uuid.Nil {
		for _, p := range paths {
			if _, err := wipeDevice(p, old); err != nil {
				return err
			}
		}
	}
	record := pool.Record{Version: 2, Pool: uuid.New(), Generation: 1}
	begun := filepath.Join(c.DataDir, begunFile)
	if err := durable.WriteFile(begun, []byte(record.Pool.String()), 0o600); err != nil {
		return err
	}
	sizes, classes := make([]int64, len(paths)), make([]disks.Class, len(paths))
	var made []string // files that did not exist
	for i, p := range paths {
		sizes[i], classes[i] = int64(c.Store.DeviceSize), pool.ClassOf(p)
		if slices.Contains(c.Store.CapacityDevices, p) {
			classes[i] = disks.Capacity
		}
		record.Devices = append(record.Devices, pool.Device{Path: p, Class: classes[i].String()})
		if _, err := os.Stat(p); errors.Is(err, fs.ErrNotExist) {
			made = append(made, p)
		}
	}
	err = lsfs.Format(ctx, lsfs.FormatConfig{Pool: record.Pool, Key: key, Devices: paths, Sizes: sizes,
		Classes: classes,
		Force:   wipe})
	if err == nil && wipe && c.Store.L2 != "" {
		err = blank(c.Store.L2)
	}
	if err == nil {
		record.Identify() // a disk may die before the first start
		err = record.Write(c.DataDir)
	}
	if err == nil {
		return os.Remove(begun)
	}
	for _, p := range paths {
		if slices.Contains(made, p) {
			if gone := os.Remove(p); gone != nil && !errors.Is(gone, fs.ErrNotExist) {
				err = errors.Join(err, gone)
			}
		} else if _, left := wipeDevice(p, record.Pool); left != nil {
			err = errors.Join(err, left)
		}
	}
	return err
}

// wipeDevice blanks a device if the device belongs to the pool with this id, and returns whether it does.
func wipeDevice(path string, id [16]byte) (bool, error) {
	if pool.SuperblockOf(path, id) == nil {
		return false, nil
	}
	return true, blank(path)
}

// blank clears both ends of a device that nobody has open.
func blank(path string) error {
	d, err := device.Open(path, device.Options{})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return errors.Join(device.Wipe(d), d.Close())
}
