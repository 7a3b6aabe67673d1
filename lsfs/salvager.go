package lsfs

import (
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// salvager is a salvage under way.
type salvager struct {
	c        *Config
	report   SalvageReport
	old      format.Superblock // the newest that was found
	walk     []uint32          // segments that may hold blocks, best first
	keep     []uint32          // segments with the old root
	bySeq    []bool            // by segment: the log wrote it, and not another stream
	ages     []uint64          // by segment: sequence of its first commit
	lastRoot *format.Root
	noSurvey bool // walk stays empty
}

// SalvageReport is what a salvage found and kept.
type SalvageReport struct {
	Missing  []disks.ID // devices of the pool that were not there
	Devices  []string   // devices that were there, by path
	Hint     bool       // the newest root was readable: only segments in use were looked at
	Segments int        // segments that may hold blocks
	Size     int64      // bytes of these
	Findable int64      // bytes of blocks, before compression, for which the fingerprint index has room
	LetGo    int        // segments given up because they were unreadable, or for lack of room or RAM
	LacksRAM bool       // the walk ended early for lack of RAM
	Read     int64      // bytes
	Blocks   int64      // kept
	Bytes    int64      // stored bytes of the kept blocks
	Again    int64      // further copies of kept blocks
	Damaged  int64      // blocks and commits with a wrong checksum
}

// SalvageProgress is how far a salvage is, in bytes.
type SalvageProgress struct{ Done, Total, Kept int64 }

const (
	// salvageJump is the distance between the highest sequence that was found and the start of the new log. The old
	// log may have gone on behind the newest commit that was found, but by fewer commits than this.
	salvageJump = 1 << 24
	// superblockJump raises the sequence of the superblocks. No lost device can be so many checkpoints ahead of the
	// others.
	superblockJump = 1 << 20
	// salvageBatch is the number of blocks that one commit enters, or else a segment's worth, if that is more. Each
	// commit may make a rotating disk seek twice.
	salvageBatch = 512
	// salvageFill is the percentage of the usable size that salvaged blocks may take.
	salvageFill = 80
	// salvageHold is the percentage of the usable size that the pool may use before the salvaged blocks are deleted.
	salvageHold = 94
	// salvageWorkers is the number of segments that are read at the same time, 16 MiB of RAM each.
	salvageWorkers = 8
)

// importDevices opens the devices for the new store. It returns a superblock that is newer than any that a lost device
// may come back with.
func (x *salvager) importDevices(c *Config) (members []*disks.Disk, sb *format.Superblock, err error) {
	if members, sb, err = c.search().Remains(); err != nil {
		return nil, nil, err
	}
	x.old = *sb
	x.report = SalvageReport{}
	segments := 0
	for _, m := range sb.Members {
		if !slices.ContainsFunc(members, func(k *disks.Disk) bool { return k.ID == m.Device }) {
			x.report.Missing = append(x.report.Missing, m.Device)
		}
	}
	for _, m := range members {
		x.report.Devices = append(x.report.Devices, m.Path())
		if m.Active() {
			segments += int(m.Count)
		}
	}
	if segments < disks.SegmentsMin {
		for _, m := range members {
			_ = m.Close()
		}
		return nil, nil, fmt.Errorf("salvage: %d segments of %d bytes are left: a pool needs at least %d", segments,
			sb.SegmentBytes, disks.SegmentsMin)
	}
	now := *sb
	now.Sequence += superblockJump
	now.Generation = max(sb.Generation, c.Generation) + 1
	now.Root, now.Previous, now.PreviousCheckpoint, now.Halted, now.Dangling = nil, nil, 0, false, false
	return members, &now, nil
}
