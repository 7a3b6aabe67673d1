package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"uuid"

	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/pool"
)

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
	if begunPool(dir) == uuid.Nil() {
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
		if begun != uuid.Nil() && pool.SuperblockOf(path, begun) != nil {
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
