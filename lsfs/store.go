package lsfs

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twinsan/twinsan/cache"
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// Store is the log-structured store of one node: one pool of devices and the
// replicas of volumes on it. See the package comment for the flow and the locks.
type Store struct {
	state
	room
	readPath
	stopper
	above upstairs // nil while the store is being loaded

	cfg     Config
	news    news
	id      [16]byte // UUID of the pool
	supers  *disks.Superblocks
	members *disks.Membership

	queue   queue
	log     logWriter
	stripes striper
	batch   batch
	ckpt    checkpointer
	loading loader
	bids    allotter
	stats   counters
	damages damages
	waits   []wait // at the last call of Pending

	filled   chan struct{} // closed when fillIndex has ended
	outgrown error         // why the budget for metadata is too small, see keepBudget

	commitMax  int64 // bytes of the largest commit
	onCommit   func()
	stop       chan struct{}
	running    sync.WaitGroup
	committing sync.WaitGroup // the committer
}

// readPath is how the store reads its devices.
type readPath struct {
	pageReader
	fetcher
	ahead aheadQueue
}

// upstairs is the core's view of the rooms above it.
type upstairs interface {
	end()         // ends all work but cleaning, which operations that wait for room still need
	endCleaning() // ends the cleaning
	free()        // frees memory and devices, when nothing runs any more
}

// recovery replaces loading a root and replaying the log, for a pool that begins anew.
type recovery interface {
	importDevices(c *Config) (present []*disks.Disk, sb *format.Superblock, err error)
	begin(s *Store) error
}

// loadOnce is one try of load.
func loadOnce(ctx context.Context, c Config, lastTry bool) (s *Store, err error) {
	if c, err = c.withDefaults(); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	find := c.search().Import
	if c.salvage != nil {
		find = func() ([]*disks.Disk, *format.Superblock, error) { return c.salvage.importDevices(&c) }
	}
	present, sb, err := find()
	if err != nil {
		return nil, err
	}
	s = &Store{cfg: c, id: sb.Pool, stop: make(chan struct{}), filled: make(chan struct{})}
	made := s
	s.state.init(&c, func(v *Volume) { v.s = made })
	defer func() {
		if err != nil {
			made.free()
		}
	}()
	reserved, err := s.assemble(&c, present, sb)
	if err != nil {
		return nil, err
	}
	s.loading.lastTry = lastTry
	recover := s.loading.recover
	if c.salvage != nil {
		recover = func() error { return c.salvage.begin(s) }
	}
	if err = recover(); err != nil {
		return nil, fmt.Errorf("open pool %x: %w", sb.Pool, explainLost(err))
	}
	s.keepBudget(reserved)
	if err = s.segs.LeaveLost(); err != nil {
		return nil, fmt.Errorf("open pool %x: %w", sb.Pool, explainLost(err))
	}
	return s, nil
}

// assemble connects the parts of the store. reserved is the RAM that it has taken from the frames (Config.reserve).
func (s *Store) assemble(c *Config, present []*disks.Disk, sb *format.Superblock) (reserved int64, err error) {
	if s.segs, err = disks.New(&s.mu, present, sb.Segments, sb.SegmentBytes); err != nil {
		return 0, err
	}
	s.news = news{c.Logger, c.Event}
	s.stopper.table, s.stopper.news, s.stopper.stats, s.stopper.wakeAll = s.segs, s.news, &s.stats, s.wakeAll
	s.supers = disks.NewSuperblocks(s.segs, sb, s.news.ofDisks())
	tenant := tenant{&s.room, s}
	s.members = disks.NewMembership(s.segs, s.supers, tenant, s.news.ofDisks(), c.OpenDevice, c.Persist)
	size := int64(s.segs.Active()) * int64(sb.SegmentBytes)
	s.commitMax = min(int64(sb.SegmentBytes), OpBytesMax+(1<<20))
	reserved = s.cfg.reserve(size, s.segs.Count())
	s.cfg.takeFrames(s.segs.KeepGraves((c.MetadataBytes + c.IndexBytes) / gravesPart))
	s.reads = device.NewReadPool(0)
	s.damages.news, s.damages.stats, s.damages.segs, s.damages.found = s.news, &s.stats, s.segs, make(signal, 1)
	s.damages.suspects.blocks = make(map[uint64]dedup.Fingerprint)
	s.pageReader = pageReader{segs: s.segs, readPool: s.reads, pool: s.id, damages: &s.damages,
		changed: &s.ckpt.changed}
	s.openPages(pageDisks{&s.pageReader}, s.cfg.MetadataBytes)
	s.ckpt.pages = s.pg.Cut()
	r := &s.room
	r.state, r.stats, r.garbage = &s.state, &s.stats, c.GarbageMax
	r.cut, r.rootBytes, r.logLeft = s.ckpt.pages, &s.ckpt.rootBytes, &s.log.left
	s.bounds()
	tenant.Resized()
	s.slack = max(size/128, int64(sb.SegmentBytes)/2)
	s.queue.wake.L = &s.queue.mu
	s.queue.gather.timer = time.AfterFunc(time.Hour, s.gathered)
	s.queue.gather.timer.Stop()
	s.log.init(s)
	s.stripes.init(&s.room, &s.log)
	s.batch.buf = device.AlignedBuffer(int(s.commitMax))
	s.batch.begun, s.batch.known = make(map[uint32]uint64), make(map[uint32]scanned)
	s.batch.roomy = make(map[leafAt]bool)
	s.bids = allotter{state: &s.state, batch: &s.batch, usable: &s.usable}
	ck := &s.ckpt
	ck.cond.L = &ck.mu
	ck.backlog.bytesMax = min(c.CheckpointBytes, max(size/16, 2*int64(sb.SegmentBytes)))
	ck.backlog.blocksMax, ck.backlog.state = c.CheckpointBytes/dedup.BlockSize, &s.state
	ck.s, ck.room, ck.log, ck.supers, ck.stats, ck.store = &s.state, &s.room, &s.log, s.supers, &s.stats, s
	ck.interval, ck.discards = c.CheckpointInterval, discards{on: c.Discard, segs: s.segs, allowed: ck.mayDiscard}
	ck.start, ck.damaged = make(chan struct{}, 1), s.damages.found
	ck.buf = device.AlignedBuffer((ck.stagePages() + 2) * format.PageSize)
	ck.out.init(&s.room, &s.log, streamPages)
	s.shortage.signal = make(signal, 1)
	s.throttle.init(s.wake)
	s.doubts.low.Store(sb.Halted)
	s.doubts.dangling.Store(sb.Dangling)
	for _, p := range c.ScrubFrom.Lost {
		s.lost.note(p, 0)
	}
	if s.index, err = dedup.NewIndex(c.IndexBytes); err != nil {
		return 0, err
	}
	if s.l1, err = cache.New(c.L1Bytes); err != nil {
		return 0, err
	}
	s.damages.index = s.index
	f := &s.fetcher
	f.segs, f.l1, f.key, f.stats, f.damages = s.segs, s.l1, c.Key, &s.stats, &s.damages
	f.init()
	// Blocks that are read ahead enter the cache's small queue, a tenth of the cache. A window of more than a quarter
	// of that queue would evict blocks that were not used yet.
	s.ahead.max = uint64(min(max(c.ReadAhead, 0), s.l1.Stats().Capacity/40) / dedup.BlockSize)
	s.ahead.jobs = make(chan aheadJob, aheadJobs)
	s.segs.Stray() // an earlier process may have left some
	s.loading = loader{state: &s.state, disk: &s.pageReader, log: &s.log, ckpt: ck,
		pool: s.supers.Last(), news: s.news, stats: &s.stats, commitMax: s.commitMax, version: c.RootVersion}
	return reserved, nil
}

// free releases memory and devices. No goroutine runs any more.
func (s *Store) free() {
	if s.reads != nil {
		s.reads.Close()
	}
	if s.segs != nil {
		if err := s.segs.Close(); err != nil {
			s.news.Warn("close devices", "err", err)
		}
	}
	if s.index != nil {
		s.index.Close()
	}
	if s.l1 != nil {
		_ = s.l1.Close()
	}
	if s.above != nil {
		s.above.free()
	}
	if s.pg != nil {
		s.pg.Close()
	}
	s.stripes.free()
	device.FreeAligned(s.batch.buf)
	device.FreeAligned(s.ckpt.buf)
	s.fetcher.close()
}

// wakeAll wakes everyone who waits for a checkpoint or for operations.
func (s *Store) wakeAll() {
	s.ckpt.mu.Lock()
	s.ckpt.cond.Broadcast()
	s.ckpt.mu.Unlock()
	s.wake()
}

// checkpoint returns when a checkpoint that was cut after the call is durable.
func (s *Store) checkpoint() error { return s.ckpt.checkpointNow() }

// OnCommit sets a hook that is called once after the Done calls of one commit or several,
// on the goroutine that made these calls. It must not block. Set it before the first Append.
func (s *Store) OnCommit(f func()) { s.onCommit = f }
