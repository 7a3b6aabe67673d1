package lsfs

import (
	"math"

	"github.com/twinsan/twinsan/lsfs/format"
)

// RaiseRoot lets the store write roots of a newer version, and use the features of that version. From then on older
// programs cannot open the pool. RaiseRoot does not wait.
func (s *Store) RaiseRoot(version uint32) {
	version = min(version, format.RootVersion)
	was := s.ckpt.version.Load()
	for was < version && !s.ckpt.version.CompareAndSwap(was, version) {
		was = s.ckpt.version.Load()
	}
	s.ckpt.allowFeatures()
	if was < min(version, format.RootOfGroups) {
		cuts, _ := s.ckpt.numbers()
		s.ckpt.groupsFrom(cuts + 2)
	}
}

// setVersion chooses the version of the roots, while the store is opened.
func (c *checkpointer) setVersion(version uint32) {
	c.version.Store(version)
	c.allowFeatures()
}

// allowFeatures allows families, patches and amendments if the roots can hold them. It need not wait for a checkpoint:
// they leave no trace in the log, so an older root and the log behind it stay valid.
func (c *checkpointer) allowFeatures() {
	version := c.version.Load()
	if format.RootOfFamilies <= version {
		c.s.pg.AllowFamilies()
	}
	if format.RootOfDoubles <= version {
		c.s.pg.Patches.Allow()
	}
	if format.RootOfAmendments <= version {
		c.s.pg.Amendments.Allow(c.s.portions.amend)
	}
}

// rootOfZstd is the first version of roots whose pools may hold single blocks that zstd compressed.
const rootOfZstd = 4

// groupsFrom allows groups of blocks from a checkpoint on: its root and the one before have the version that is
// written now. If that version knows no groups, they stay forbidden.
func (c *checkpointer) groupsFrom(checkpoint uint64) {
	if c.version.Load() < format.RootOfGroups {
		checkpoint = math.MaxUint64
	}
	c.groups.Store(checkpoint)
}

// needRoot makes the store write roots of at least this version, so that other programs know what the pool holds.
func (c *checkpointer) needRoot(version uint32) {
	c.version.Store(max(c.version.Load(), version))
}
