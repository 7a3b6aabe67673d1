package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// RAM for metadata is one budget (Config.MetadataRAM) for five things:
//
//	segment table    48 bytes a segment
//	page directory   32 bytes a page of metadata: 150 MiB for a TiB of unique blocks
//	graves           34 MiB for a TiB of disks, but at most a 32nd: they spare the cleaner reads
//	index            a quarter: fingerprints of blocks that may come again
//	frames           the rest: pages of maps and identities
//
// The size of the pool determines the first two. Too small an index costs savings; too few frames cost reads and
// writes of pages. docs/measurements.md says how much.

const (
	// metadataRAMMin is the smallest budget that is accepted.
	metadataRAMMin = 16 << 20
	framesMin      = 8 << 20
	indexMin       = 64 << 10
	// blocksPerPage is about how many full blocks one page of metadata describes. A block needs 1/64 of an identity
	// page, an eighth more for dead entries, and 1/512 of a map page.
	blocksPerPage = 55
	// gravesPart: graves take at most one part in so many of the budget. That is about enough at 1 GiB for each TiB.
	gravesPart = 32
)

// share divides the budget between index and frames, as far as the configuration does not set their sizes.
func (c *Config) share() error {
	ram := c.MetadataRAM
	if ram == 0 {
		return nil
	}
	if ram < metadataRAMMin {
		return fmt.Errorf("config: MetadataRAM is %d bytes, at least %d", ram, metadataRAMMin)
	}
	if set := c.MetadataBytes + c.IndexBytes; ram < set || ram < set+framesMin+indexMin &&
		c.MetadataBytes*c.IndexBytes == 0 {
		return fmt.Errorf("config: MetadataRAM is %d bytes, of which MetadataBytes and IndexBytes take %d: too "+
			"little is left", ram, set)
	}
	if c.MetadataBytes > 0 && c.IndexBytes > 0 {
		return nil
	}
	c.divided = c.MetadataBytes == 0
	if c.IndexBytes == 0 {
		c.IndexBytes = ram / 4
		if !c.divided {
			c.IndexBytes = ram - c.MetadataBytes
		}
	}
	if c.divided {
		c.MetadataBytes = ram - c.IndexBytes
	}
	return nil
}

// reserve takes RAM from the frames for the segment table and page directory of a full pool of size bytes, at most a
// quarter of the budget. It returns the number of bytes.
func (c *Config) reserve(size int64, segments uint32) int64 {
	n := size/format.PageSize/blocksPerPage*pages.EntryBytes + int64(segments)*disks.SegmentRAM
	return c.takeFrames(min(n, c.MetadataRAM/4))
}

// takeFrames takes up to n bytes from the frames, unless the configuration sets their size. It returns how many.
func (c *Config) takeFrames(n int64) int64 {
	if !c.divided {
		return 0
	}
	n = min(n, c.MetadataBytes-framesMin)
	c.MetadataBytes -= n
	return n
}

// fixedBytes is the RAM of segment table and page directory.
func (s *state) fixedBytes() int64 {
	return s.pg.TableBytes() + int64(s.segs.Count())*disks.SegmentRAM
}

// keepBudget takes frames away if the opened pool needs more RAM beside them than was reserved. At least framesMin
// remain: a pool that has outgrown its budget is still served, but slower, and reports this (outgrown).
func (s *Store) keepBudget(reserved int64) {
	over := s.fixedBytes() - reserved
	if !s.cfg.divided || over <= 0 {
		return
	}
	frames := s.cfg.MetadataBytes - over
	if frames < framesMin {
		s.outgrown = fmt.Errorf("the page directory and the index take %d MiB of the %d MiB for metadata: give it %d "+
			"MiB at least, and better 1 GiB for each TiB of unique data",
			(s.fixedBytes()+s.cfg.IndexBytes)>>20, s.cfg.MetadataRAM>>20, (s.fixedBytes()*2+s.cfg.IndexBytes)>>20)
		frames = framesMin
	}
	s.cfg.MetadataBytes = frames
	s.pg.SetBytes(frames)
	s.bounds()
}

// bounds sets how many pages may be dirty.
func (r *room) bounds() {
	frames := int64(r.state.pg.Frames())
	r.dirtySoft, r.dirtyLate, r.dirtyHard = frames/4, frames*3/8, frames*5/8
	r.dirtyCheap = dirtyCheap
}
