package lsfs

import (
	"fmt"
	"log/slog"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// Config describes a store's devices, memory and schedules. The zero value of a field means its default.
type Config struct {
	// Devices are paths where devices of the pool may be, in any order. Devices that do not belong to the pool are
	// left alone.
	Devices []string
	// Search returns further paths. It is called when a device of the pool is at none of Devices. Default: none.
	Search func() []string
	// OpenDevice opens a device. Default: device.Open with direct I/O.
	OpenDevice func(path string) (device.Device, error)
	// Key is the cluster's fingerprint key. A pool refuses any other than the one
	// it was formatted with.
	Key dedup.Key
	PoolRecord

	// L1Bytes bounds the RAM cache of data blocks. Default 256 MiB, at least 1 MiB.
	L1Bytes int64
	// ReadAhead is the largest window, in bytes, that is read ahead of a sequential stream. Default 4 MiB, less with
	// a small L1; negative: nothing is read ahead.
	ReadAhead int64
	L2        L2Config

	// MetadataRAM is one budget for all RAM that metadata takes: MetadataBytes, IndexBytes, the page directory and
	// the segment table. If MetadataBytes or IndexBytes is set, the budget includes that value unchanged. At least 16
	// MiB. Default 0: no budget, and the two have their own defaults. A pool that outgrows the budget is served, but
	// slower (event "metadata-ram-low").
	MetadataRAM int64
	// MetadataBytes bounds the RAM frames for pages of maps and identities. Default 256 MiB, at least 8 MiB. Only a
	// replay that needs more may exceed it.
	MetadataBytes int64
	// IndexBytes bounds the fingerprint index. Default 64 MiB, at least 64 KiB.
	IndexBytes int64

	// Catalogue is the directory of the complete catalogue of fingerprints, on a local file system beside the pool.
	// It takes 16 to 40 bytes for each stored block. It may be deleted while the store is not open. Empty: duplicates
	// that the index missed are not merged later.
	Catalogue string
	// MergeInterval is how often duplicates are searched in the background, if anything was stored. A pool that fills
	// is searched sooner. Default one hour; negative: only StartMerge begins a search.
	MergeInterval time.Duration

	// ColdAfter is how long a segment must be neither written nor much read until its blocks are cold. Cold blocks
	// are compressed anew while the store has little else to do. Default 24 hours; negative: only blocks that the
	// cleaner moves anyway are compressed anew.
	ColdAfter time.Duration

	// RootVersion is the version of the roots that are written: format.OldestRootVersion to format.RootVersion, the
	// default. It rises when RaiseRoot says so, and when the pool has a root of a newer version. Features of a newer
	// version are not used before.
	RootVersion uint32

	salvage recovery // not nil: the pool begins anew, see Salvage

	divided bool // MetadataBytes is what MetadataRAM leaves

	portions portions // default: shipped

	// CheckpointBytes is the length of log after which a checkpoint is written; it bounds replay. Written blocks count
	// with their size before reduction. Default 1 GiB. The stored log is also bounded by a sixteenth of the pool, at
	// least two segments.
	CheckpointBytes int64
	// CheckpointInterval is how often a checkpoint is written if something changed. Default 30 s. Under load, and in
	// a large pool, it may be ten times as long, until CheckpointBytes or the number of changed pages asks for
	// one.
	CheckpointInterval time.Duration
	// FlushInterval is how long a relaxed operation may wait for its flush. Default
	// 200 ms, 1 ms to 10 s.
	FlushInterval time.Duration
	// FlushBytes bounds the log that waits for a flush: a commit that would exceed it is flushed at once. Default 64
	// MiB.
	FlushBytes int64

	// GarbageMax is the percentage of the pool that dead bytes may take before the cleaner works in the background.
	// The usable size excludes it. Default 20, 5 to 50.
	GarbageMax int
	// Discard tells devices about freed segments (see discards). Default off: on preallocated files it would release
	// the preallocated space.
	Discard bool

	// ScrubInterval is how long a scrub of the whole pool may take, and how often one begins. Default 14 days;
	// negative: a scrub begins only on request.
	ScrubInterval time.Duration
	// ScrubFrom is where the scrub goes on: the value of Store.Scrub in the previous process. The zero value begins
	// anew.
	ScrubFrom ScrubState
	// Now is the clock of scrub's schedule. Default time.Now.
	Now func() time.Time

	// Logger receives the few messages of the store. Default: none.
	Logger *slog.Logger
	// Event is called with facts that an operator should see. It must not block or call the store. Default: none.
	Event func(Event)
}

// PoolRecord is what the caller keeps of a pool's devices from one process to the next, outside the pool.
type PoolRecord struct {
	// Pool is the pool that the devices must belong to; the zero value accepts any. A node that knows its pool so
	// refuses another node's disks in its slots.
	Pool [16]byte
	// Known describes the devices of the pool as they were last seen. It keeps the store from taking a disk that
	// Search names for the device that is made of it (see Below). Default: nothing.
	Known map[disks.ID]disks.Known
	// Generation is the oldest generation of the pool's list of devices that is accepted: the newest one that Persist
	// was told. Default 0: any.
	Generation uint64
	// Forget lists devices that failed for good: the pool opens without them if that is possible (see ErrLost).
	Forget []disks.ID
	// Persist is called with the list of devices when it changes: before a new device holds anything, and after a
	// device has left. It must make the list durable before it returns. An error keeps the new device out. It must
	// not call the store. Default: none.
	Persist func(generation uint64, devices []disks.Info) error
}

// L2Config describes the second level of the cache.
type L2Config struct {
	// Path is a flash device or file; empty means none. It pays when it is faster than the devices of the pool. If it
	// cannot be used, the store works without it and reports event "l2-off".
	Path string
	// Bytes is the size of the file that is created at Path if there is none. 0: it must exist.
	Bytes int64
	// Rate bounds the writes, in bytes a second. Default 64 MiB.
	Rate int64
	// Open opens the device. Default: device.Open with direct I/O.
	Open func(path string) (device.Device, error)
}

// FlushInterval is the default of Config.FlushInterval: short compared with what a crashed host loses from its own
// memory, long compared with a flush.
const FlushInterval = 200 * time.Millisecond

func (c Config) withDefaults() (Config, error) {
	set := func(p *int64, def, least int64, name string) error {
		if *p == 0 {
			*p = def
		}
		if *p < least {
			return fmt.Errorf("config: %s is %d bytes, at least %d", name, *p, least)
		}
		return nil
	}
	if c.portions == (portions{}) {
		c.portions = shipped
	}
	if c.ReadAhead == 0 {
		c.ReadAhead = defaultReadAhead
	}
	if c.CheckpointInterval == 0 {
		c.CheckpointInterval = 30 * time.Second
	}
	if c.RootVersion == 0 {
		c.RootVersion = format.RootVersion
	}
	if c.RootVersion < format.OldestRootVersion || format.RootVersion < c.RootVersion {
		return c, fmt.Errorf("config: RootVersion is %d, allowed are %d to %d", c.RootVersion, format.OldestRootVersion,
			format.RootVersion)
	}
	if c.FlushInterval == 0 {
		c.FlushInterval = FlushInterval
	}
	if c.FlushInterval < time.Millisecond || 10*time.Second < c.FlushInterval {
		return c, fmt.Errorf("config: FlushInterval is %v, allowed are 1ms to 10s", c.FlushInterval)
	}
	if c.ScrubInterval == 0 {
		c.ScrubInterval = ScrubInterval
	}
	if c.MergeInterval == 0 {
		c.MergeInterval = MergeInterval
	}
	if c.ColdAfter == 0 {
		c.ColdAfter = ColdAfter
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.GarbageMax == 0 {
		c.GarbageMax = 20
	}
	if c.GarbageMax < 5 || 50 < c.GarbageMax {
		return c, fmt.Errorf("config: GarbageMax is %d percent, allowed are 5 to 50", c.GarbageMax)
	}
	if len(c.Devices) == 0 && c.Search == nil {
		return c, errNoDevices
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Event == nil {
		c.Event = func(Event) {}
	}
	if c.OpenDevice == nil {
		c.OpenDevice = opener(c.Event)
	}
	if c.L2.Open == nil {
		c.L2.Open = opener(c.Event)
	}
	if c.Persist == nil {
		c.Persist = func(uint64, []disks.Info) error { return nil }
	}
	if err := c.share(); err != nil {
		return c, err
	}
	for _, err := range []error{
		set(&c.L1Bytes, 256<<20, 1<<20, "L1Bytes"),
		set(&c.L2.Rate, l2Rate, 4096, "L2.Rate"),
		set(&c.MetadataBytes, 256<<20, 8<<20, "MetadataBytes"),
		set(&c.IndexBytes, 64<<20, 64<<10, "IndexBytes"),
		set(&c.FlushBytes, 64<<20, 4096, "FlushBytes"),
		set(&c.CheckpointBytes, 1<<30, 64<<10, "CheckpointBytes"),
	} {
		if err != nil {
			return c, err
		}
	}
	return c, nil
}

// opener returns device.Open. Its devices say by an event that each write holds a thread.
func opener(event func(Event)) func(path string) (device.Device, error) {
	return func(path string) (device.Device, error) {
		return device.Open(path, device.Options{Refused: func(err error) {
			event(Event{Code: "device-blocking", Text: fmt.Sprintf("writes to %s are slower than they could be: the "+
				"kernel refuses asynchronous I/O: %v", path, err)})
		}})
	}
}

// Defaults of Config.
const (
	// ColdAfter is how long blocks are left alone before they are packed.
	ColdAfter = 24 * time.Hour
	// MergeInterval is how often duplicates are searched in the background.
	MergeInterval = time.Hour
	// ScrubInterval is how long a scrub may take, and how often one begins.
	ScrubInterval = 14 * 24 * time.Hour
	// l2Rate is the limit of writes to the flash cache, in bytes a second. 64 MiB/s are at most 5.5 TiB a day, and
	// fill a cache of 1 TiB in 5 hours.
	l2Rate = 64 << 20
)

// search says where the devices of the pool may be.
func (c *Config) search() *disks.Search {
	return &disks.Search{Paths: c.Devices, More: c.Search, Open: c.OpenDevice, Pool: c.Pool, Key: c.Key,
		Generation: c.Generation, Forget: c.Forget, Known: c.Known, News: news{c.Logger, c.Event}.ofDisks()}
}
