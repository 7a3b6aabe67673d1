package lsfs

import (
	"slices"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/vol"
)

// tourBytes returns the RAM of a tour. It grows with the pool, so that the number of tours for a volume does not.
func (c *Config) tourBytes() int { return int(max(c.MetadataBytes/16, 16<<20)) }

// Tour returns an empty tour for blocks of the volume, or nil if no tour pays in this pool: no disk rotates, or
// metadata would be read from rotating disks too. It may read a few pages of each capacity disk.
func (v *Volume) Tour() *tour.Tour {
	s := v.s
	if s.segs.ActiveOf(disks.Flash) == 0 && s.pg.AnyMissing() {
		return nil
	}
	rotating := s.seeker.rotating(s.segs)
	if len(rotating) == 0 {
		return nil
	}
	return tour.New(func(blocks []vol.BlockNo) []tour.Spot { return v.spots(blocks, rotating) }, s.cfg.tourBytes())
}

// Tour is Volume.Tour.
func (n *Snapshot) Tour() *tour.Tour { return n.content.Tour() }

// spots is a tour.Locator. The disks have their numbers from their order in rotating.
func (v *Volume) spots(blocks []vol.BlockNo, rotating []*disks.Disk) []tour.Spot {
	s, spots := v.s, make([]tour.Spot, len(blocks))
	v.Expect(blocks)
	for i, no := range blocks {
		l, err := v.locate(no, nil)
		if err != nil {
			break // an unreadable page may lead to the other blocks too, and take seconds for each
		}
		if a := l.e.Addr; a != 0 {
			disk := 1 + slices.Index(rotating, s.segs.DiskOf(a.Segment()))
			offset := uint64(a.Segment())*uint64(s.segs.Bytes) + uint64(a.Offset())
			spots[i] = tour.At(uint16(disk), offset/format.PageSize)
		}
	}
	return spots
}
