package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/load"
	"github.com/twinsan/twinsan/server/pool"
)

// Reset describes how a machine gets back to its state before init or join.
type Reset struct {
	Cluster, Node string
	// Devices hold a part of the node's pool; Missing are recorded devices that are not there.
	Devices, Missing []string
	DataDir          string
	Cache            string // flash of the second level; empty: none
	// Kept are files in the data directory that are not the node's; known after Erase.
	Kept []string
}

// PlanReset finds out what a reset of this machine's node would wipe, and changes nothing. It is refused while the node
// runs, or while it is a member of its cluster. If no other node can say whether it is a member, the reset needs
// forget: the administrator confirms that the cluster is gone, or may end with this node.
func PlanReset(ctx context.Context, c *config.Config, forget bool) (*Reset, error) {
	r := &Reset{DataDir: c.DataDir}
	standing, err := cluster.StandingOf(ctx, c.DataDir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("%w: this machine is no node (%s has no %s)", cluster.ErrNotFound, c.DataDir,
			IdentityFile)
	case err != nil:
		return nil, orRuns(err)
	}
	r.Cluster, r.Node = standing.Cluster, standing.Node
	switch {
	case standing.Removed, forget && !standing.Member:
	case standing.Member:
		return nil, fmt.Errorf("%w: node %s is a member of cluster %s, says node %s\n"+
			"  take it out first, there: twinsan node remove %s",
			cluster.ErrRefused, r.Node, r.Cluster, standing.By, r.Node)
	case len(standing.Others) == 0 && neverMet(c.DataDir):
		return nil, fmt.Errorf("%w: node %s has joined cluster %s and never ran, so it knows no node to ask\n"+
			"  take it out there: twinsan node remove %s; then repeat the command with --forget-cluster",
			cluster.ErrRefused, r.Node, r.Cluster, r.Node)
	case len(standing.Others) == 0:
		return nil, fmt.Errorf("%w: this machine knows no other node of cluster %s: the cluster and its volumes "+
			"end with "+
			"node %s\n  if that is meant: --forget-cluster",
			cluster.ErrRefused, r.Cluster, r.Node)
	default:
		return nil, fmt.Errorf("%w: node %s is a member of cluster %s as far as it knows, and does not reach %s "+
			"to ask\n"+
			"  if it was removed there, or the cluster is gone: --forget-cluster",
			cluster.ErrRefused, r.Node, r.Cluster, strings.Join(standing.Others, " or "))
	}
	if isCache(c.Store.L2) {
		r.Cache = c.Store.L2
	}
	record, err := pool.Read(c.DataDir)
	if err != nil { // a witness, or a node whose pool was never made, or is wiped already
		return r, nil
	}
	for _, d := range record.Devices {
		if pool.SuperblockOf(d.Path, record.Pool) == nil {
			r.Missing = append(r.Missing, d.Path)
		} else {
			r.Devices = append(r.Devices, d.Path)
		}
	}
	r.Devices = append(r.Devices, pool.Search(record.Pool, pool.Paths(record.Devices))...)
	return r, nil
}

// neverMet returns whether a node has joined its cluster and has no state of it yet, because it was never started.
func neverMet(dataDir string) bool {
	state, self, err := cluster.LastKnown(dataDir)
	return err != nil || state.Node(self) == nil
}

// Erase does what PlanReset has planned. After an interruption, the same reset again finishes the work.
func (r *Reset) Erase() error {
	lock, err := lockDir(r.DataDir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if record, err := pool.Read(r.DataDir); err == nil {
		for _, path := range r.Devices {
			if _, err := wipeDevice(path, record.Pool); errors.Is(err, device.ErrInUse) {
				return fmt.Errorf("%w: %w\n  does the node run? stop it first: systemctl stop twinsan",
					cluster.ErrRefused, err)
			} else if err != nil {
				return err
			}
		}
	}
	if r.Cache != "" {
		if err := blank(r.Cache); err != nil {
			return err
		}
	}
	for _, name := range []string{pool.CatalogueDir, pool.ScrubFile, pool.HistoryFile, pool.MissedFile,
		load.HistoryFile, begunFile, pool.File} {
		if err := os.RemoveAll(filepath.Join(r.DataDir, name)); err != nil {
			return err
		}
	}
	if err := cluster.Erase(r.DataDir); err != nil {
		return err
	}
	left, err := os.ReadDir(r.DataDir)
	if err != nil {
		return err
	}
	for _, f := range left {
		r.Kept = append(r.Kept, filepath.Join(r.DataDir, f.Name()))
	}
	if len(left) == 0 {
		return os.Remove(r.DataDir)
	}
	return nil
}
