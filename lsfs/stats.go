package lsfs

import (
	"time"

	"github.com/twinsan/twinsan/cache"
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// Stats are counters since Open and a few levels, for metrics.
type Stats struct {
	CommitMicros Histogram // write and flush of a commit, microseconds
	FlushMicros  Histogram
	CommitOps    Histogram // operations in a commit

	Ops         int64 // operations committed
	Relaxed     int64 // commits that were left to a later flush
	Unflushed   int64 // bytes of log that wait for a flush
	LogBytes    int64 // bytes written to devices: the log, checkpoints, moved blocks
	Striped     int64 // bytes of new blocks that were written to several disks at once
	BlocksNew   int64 // blocks stored
	BlocksRef   int64 // blocks that became references
	BlocksZero  int64
	StoredBytes int64 // bytes of the blocks stored, after compression

	PinHits, PinMisses int64

	CleanerStats
	MetadataStats
	ReadStats
	DamageStats

	Segments      map[string]int // by state
	Returning     int64          // bytes of segments without live data: checkpoints free them
	MappedBlocks  uint64         // of all volumes and their annexes
	ReclaimBlocks uint64         // of them, of deleted volumes: they are being freed
	// SalvagedBlocks are the blocks that a salvage holds, including those that volumes map again.
	SalvagedBlocks uint64
	UniqueBytes    int64 // stored bytes of blocks that are referenced
	Snapshots      int
	L1             cache.Stats
	L2             L2Stats
	Index          dedup.IndexStats
	Poisoned       error
}

// CleanerStats count the cleaner's work, and the operations that waited for room or found none.
type CleanerStats struct {
	SegmentsCleaned, CleanerBytes, CleanerPages int64
	ColdSegments                                int64 // segments whose cold blocks were packed
	// cold blocks that the cleaner stored again with zstd, in groups or alone
	Recompressed    int64
	RecompressedWon int64 // bytes saved by that

	SpaceWaits, SpaceRefused int64
	Paced                    time.Duration // time that operations waited for the cleaner
}

// ReadStats count the reads from the devices, and what saved some.
type ReadStats struct {
	PageReads, BlockReads, DeviceReads int64 // pages, blocks, I/Os for blocks
	GroupReads                         int64 // groups of cold blocks that were decoded for reads
	// blocks that another reader was already reading, so that one read served both
	SharedReads int64
	AheadBlocks int64 // blocks read ahead
	WarmBlocks  int64 // blocks that entered the cache when they were written
	Ring        bool  // reads go through io_uring
}

// DamageStats count errors and repairs.
type DamageStats struct {
	ChecksumErrors, DeviceErrors, Repairs int64
	PagesRebuilt                          int64 // metadata pages made again from parity
}

// MetadataStats are those of the pages of maps and identities.
type MetadataStats struct {
	Checkpoints, CheckpointPages int64
	CheckpointIdentities         int64 // of CheckpointPages, pages of block identities
	Pages                        int64 // ids of metadata pages in use
	IdentityPages                int64 // of them, pages of block identities
	SharedPages                  int64 // of them, pages with more than one parent
	PagesResident                int64
	PagesDirty                   int64
	MetadataBytes                int64 // RAM of frames, bytes
	FixedBytes                   int64 // RAM of the page directory and the segment table, bytes
}

// WriteAmplification returns the bytes written to the devices for each byte of new blocks since Open, including
// metadata and cleaning. It is 0 while nothing was stored.
func (s *Stats) WriteAmplification() float64 {
	if s.StoredBytes == 0 {
		return 0
	}
	return float64(s.LogBytes) / float64(s.StoredBytes)
}

// Taken returns the number of blocks that volumes map, and the stored bytes of referenced blocks. The numbers are
// those of Stats.
func (s *Store) Taken() (mappedBlocks uint64, uniqueBytes int64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for id, v := range s.volumes {
		if id == SalvageVolume {
			continue
		}
		mappedBlocks += v.mapped + v.annex
	}
	return mappedBlocks, s.segs.Data()
}

// Checkpoints returns the number of checkpoints written since Open. It is free.
func (s *Store) Checkpoints() int64 { return s.stats.checkpoint.written.Load() }

// Stats returns the counters. It looks at each volume, and takes the store's lock only for short times.
func (s *Store) Stats() Stats {
	c, packing := &s.stats, &s.rooms().cleaner.packing
	st := Stats{
		CommitMicros: c.commit.read(), FlushMicros: c.flush.read(), CommitOps: c.batch.read(),
		Ops: c.ops.Load(), Relaxed: c.relaxed.Load(), Unflushed: s.Unflushed(), LogBytes: c.logBytes.Load(),
		Striped:   c.stripedBytes.Load(),
		BlocksNew: c.blocksNew.Load(), BlocksRef: c.blocksRef.Load(),
		BlocksZero: c.blocksZero.Load(), StoredBytes: c.storedBytes.Load(),
		PinHits: c.pins.hits.Load(), PinMisses: c.pins.misses.Load(),
		CleanerStats: CleanerStats{
			SegmentsCleaned: c.cleaner.segments.Load(), CleanerBytes: c.cleaner.bytes.Load(),
			CleanerPages: c.cleaner.pages.Load(), ColdSegments: s.rooms().coldness.packed.Load(),
			Recompressed: packing.blocks.Load(), RecompressedWon: packing.won.Load(),
			SpaceWaits: c.spaceWaits.Load(), SpaceRefused: c.spaceRefused.Load(),
			Paced: time.Duration(c.throttledNanos.Load()),
		},
		MetadataStats: MetadataStats{
			Checkpoints: c.checkpoint.written.Load(), CheckpointPages: c.checkpoint.pages.Load(),
			CheckpointIdentities: c.checkpoint.identities.Load(),
		},
		ReadStats: ReadStats{
			PageReads: s.pg.Reads(), BlockReads: c.read.blocks.Load(), DeviceReads: c.read.device.Load(),
			GroupReads: c.read.groups.Load(), SharedReads: c.read.shared.Load(), AheadBlocks: c.read.ahead.Load(),
			WarmBlocks: c.warmBlocks.Load(), Ring: s.reads.Ring(),
		},
		DamageStats: DamageStats{
			ChecksumErrors: c.damage.checksums.Load(), DeviceErrors: c.damage.devices.Load(),
			Repairs: c.damage.repairs.Load(), PagesRebuilt: c.damage.rebuilt.Load(),
		},
		L1: s.l1.Stats(), L2: s.rooms().l2.stats(), Index: s.index.Stats(), Poisoned: s.Failure(),
		Segments: map[string]int{},
	}
	st.L1.Hits -= min(st.L1.Hits, uint64(c.read.tryHits.Load()))
	st.L1.Misses -= min(st.L1.Misses, uint64(c.read.tryMisses.Load()))
	st.MappedBlocks, st.UniqueBytes = s.Taken()
	st.SalvagedBlocks, _ = s.Salvaged()
	s.mu.RLock()
	defer s.mu.RUnlock()
	census := s.segs.Census()
	st.Returning = int64(census.Returning) * int64(s.segs.Bytes)
	for state, n := range census.States {
		if n > 0 {
			st.Segments[disks.SegmentState(state).String()] = int(n)
		}
	}
	for _, v := range s.volumes {
		if v.deleting {
			st.ReclaimBlocks += v.mapped + v.annex
		}
	}
	st.Pages = s.pg.Used()
	st.Snapshots = len(s.snapshots)
	st.SharedPages, st.IdentityPages = s.pg.SharedPages(), s.pg.EntryPages()
	st.PagesResident, st.PagesDirty = s.pg.ResidentPages(), s.pg.DirtyPages()
	st.MetadataBytes, st.FixedBytes = s.pg.FrameBytes(), s.fixedBytes()
	return st
}

// Unflushed is how many bytes of log are written and wait for their flush.
func (s *Store) Unflushed() int64 { return s.log.flush.waits() }
