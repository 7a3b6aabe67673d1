package pool

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
)

// StoreOptions returns the options for opening the store of a node, by its file and the record of its devices.
func StoreOptions(c *config.Config) (lsfs.Config, error) {
	record, err := Read(c.DataDir)
	if err != nil {
		return lsfs.Config{}, err
	}
	return record.Options(c)
}

// Options returns the options for opening the store of a node.
func (r *Record) Options(c *config.Config) (lsfs.Config, error) {
	key, err := cluster.ReadFingerprintKey(c.DataDir)
	if err != nil {
		return lsfs.Config{}, fmt.Errorf("this machine is no data node yet: %w", err)
	}
	if r.Salvaging {
		return lsfs.Config{}, ErrSalvaging
	}
	paths := Paths(r.Devices)
	for _, p := range c.Store.Paths() {
		if i := slices.IndexFunc(paths, func(last string) bool { return Same(last, p) }); i >= 0 {
			paths[i] = p // the administrator's name, which may be the more stable one
		} else {
			paths = append(paths, p)
		}
	}
	var forget []disks.ID
	for _, f := range r.Forget {
		id, err := uuid.Parse(f)
		if err != nil {
			return lsfs.Config{}, damaged(c.DataDir)
		}
		forget = append(forget, disks.ID(id))
	}
	k := &keeper{dir: c.DataDir, last: *r}
	interval := time.Duration(c.Store.ScrubDays) * 24 * time.Hour
	if interval == 0 {
		interval = -1
	}
	cold := time.Duration(c.Store.ColdMinutes) * time.Minute
	if cold == 0 {
		cold = -1
	}
	catalogue := ""
	if c.Store.MergeMinutes > 0 {
		catalogue = filepath.Join(c.DataDir, CatalogueDir)
	}
	return lsfs.Config{
		RootVersion:   format.OldestRootVersion, // until the cluster's feature level says otherwise
		ScrubInterval: interval, FlushInterval: time.Duration(c.Store.FlushMilliseconds) * time.Millisecond,
		Catalogue: catalogue, MergeInterval: time.Duration(c.Store.MergeMinutes) * time.Minute, ColdAfter: cold,
		GarbageMax: c.Store.GarbagePercent,
		Devices:    paths, Search: func() []string { return Search(r.Pool, paths) }, Key: key,
		PoolRecord: lsfs.PoolRecord{Pool: r.Pool, Generation: r.Generation, Known: r.known(), Forget: forget,
			Persist: k.persist},
		L1Bytes: int64(c.Store.Cache), L2: lsfs.L2Config{Path: c.Store.L2, Bytes: int64(c.Store.L2Size)},
		MetadataRAM: int64(c.Store.MetadataRAM), MetadataBytes: int64(c.Store.Metadata),
		IndexBytes: int64(c.Store.Index),
	}, nil
}

// CatalogueDir is the catalogue of fingerprints in the data directory. It may be deleted while the node is down.
const CatalogueDir = "catalogue"

// ErrSalvaging is the error of a start after an interrupted salvage.
var ErrSalvaging = errors.New(
	"a salvage of this node's pool was interrupted\n  run it again: twinsan store salvage; or make the pool anew: " +
		"twinsan store rebuild")
