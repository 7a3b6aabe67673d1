package lsfs

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// checkpointer writes checkpoints. A checkpoint is a consistent cut between two commits, or between two slices of a
// huge unmap or clone. The holder of the committing role takes the cut; a goroutine writes it while operations go on:
//
//	cut      dirty pages become pages of the cut; volumes, live bytes and the log's
//	         position are copied
//	pages    written in commits of 1 MiB; a page of the cut is saved before an
//	         operation changes it
//	dirs     changed pages of the page directory, and the new patches
//	root     the copied state, the places of the directory pages, and the entries
//	         that these lack
//	super    the places of the root, on all devices
//	done     pages that only the previous checkpoint named are released, quarantine
//	         moves on
type checkpointer struct {
	s        *state
	room     *room
	log      *logWriter
	supers   *disks.Superblocks
	stats    *counters
	store    checkpointStore
	interval time.Duration // Config.CheckpointInterval
	damaged  signal        // damages.found
	discards discards

	backlog backlog
	changed atomic.Bool // by operations since the last cut
	awaited atomic.Bool // operations wait for the checkpoint that is being written

	version   atomic.Uint32 // of the roots that are written
	rootBytes atomic.Int64  // of the newest root
	// groups is the number of the checkpoint from which on blocks may be stored in groups. From then on, a program
	// that knows no groups can open neither of the two roots that the superblocks name.
	groups atomic.Uint64

	mu      sync.Mutex
	cond    sync.Cond
	wanted  uint64 // a cut with this number was asked for
	cuts    uint64 // number of the last cut
	done    uint64 // number of the last durable one
	running bool
	closed  bool

	apart atomic.Bool // a salvage is not complete: no superblocks are written
	start chan struct{}

	pages *pages.Cut
	buf   []byte // aligned staging
	out   outlet
	underway

	rootAt []format.Extent // guarded by Store.mu
}

// underway is the cut that is being written. It belongs to the checkpoint goroutine while running.
type underway struct {
	number   uint64
	root     []byte
	content  format.Root // of root; the next cut reuses its long lists
	halted   bool        // no segment is freed, see doubts.low
	dangling bool        // see doubts.dangling
	devices  disks.List
	sums     []uint32              // of the staged pages
	parity   [format.PageSize]byte // of the staged pages
}

// checkpointStore is what checkpoints need of the store.
type checkpointStore interface {
	breaker
	// wake makes the committer look for work again.
	wake()
	// unreaped lists the identities without references: those that are pinned, and those that are not ended yet.
	unreaped() []uint64
}

// due says whether a checkpoint should be cut now. After the store has stopped none is: nobody could write it, and the
// committer would try without end.
func (c *checkpointer) due() bool {
	if c.store.Failure() != nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.running && !c.closed &&
		(c.cuts < c.wanted || c.backlog.fills(1) || c.room.laden(c.backlog.fills(2)) || c.room.cheap(1))
}

// numbers returns the numbers of the last cut and of the last durable checkpoint.
func (c *checkpointer) numbers() (cuts, done uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cuts, c.done
}

// wait returns when no checkpoint is being written.
func (c *checkpointer) wait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.running {
		c.cond.Wait()
	}
}

// admit runs before each piece of work of the committing role. It folds patches and takes a cut if these are due, and
// waits while so many pages are dirty that the next batch might not fit.
func (c *checkpointer) admit() error {
	c.fold()
	if c.due() {
		c.beginCut(c.log.position(), 0)
	}
	return c.relieve(func() { c.beginCut(c.log.position(), 0) })
}

// relieve waits for checkpoints while too many metadata frames are dirty, or while the dirty pages might not fit into
// the free segments.
func (c *checkpointer) relieve(cut func()) error {
	s := c.s
	most := int32(-1) // the most segments that were free so far
	for futile := 0; c.room.tight() || c.room.overloaded(); {
		if err := c.store.Failure(); err != nil {
			return err
		}
		if s.doubts.low.Load() && !c.room.overloaded() {
			return nil // a checkpoint would free nothing, and take space
		}
		c.awaited.Store(true)
		c.wait()
		c.awaited.Store(false)
		if c.room.tight() {
			if s.pg.DirtyPages() == 0 && !c.room.reclaimable() {
				return nil // only the cleaner can help
			}
			if free := s.segs.Free(); free > most {
				most, futile = free, 0
			} else if futile++; futile > tightRounds {
				return nil // readers hold the segments that could be freed
			}
		} else if s.pg.DirtyPages() < c.room.dirtySoft {
			return nil
		}
		cut()
	}
	return nil
}

// beginCut begins a checkpoint of the current state. The caller has the committing role, and no checkpoint is running.
// progress is the number of blocks that are already applied of the commit after pos.
func (c *checkpointer) beginCut(pos format.Position, progress uint64) {
	s := c.s
	c.log.turn.Lock()
	defer c.log.turn.Unlock()
	c.mu.Lock()
	c.cuts++
	c.running = true
	c.number = c.cuts
	c.mu.Unlock()
	c.backlog.reset()
	c.changed.Store(false)

	dormant := c.store.unreaped()
	s.mu.Lock()
	c.pages.Begin()
	r := format.Root{
		Checkpoint: c.number, Position: pos, Progress: progress,
		NextBID: uint64(makeBID(uint64(s.nextBID), s.newest)), Stored: uint64(s.stored.Load()),
		Identities: format.Tree{Top: s.identities.Top, Height: s.identities.Height},
		Dormant:    dormant, Directory: c.content.Directory, Amendments: c.content.Amendments,
	}
	c.devices = c.supers.List()
	c.halted, c.dangling = s.doubts.low.Load(), s.doubts.dangling.Load()
	s.segs.Cut(c.number, c.halted, &r)
	for _, v := range s.volumes {
		r.Volumes = append(r.Volumes, v.stored())
	}
	for _, n := range s.snapshots {
		r.Snapshots = append(r.Snapshots, n.stored())
	}
	c.content = r
	s.mu.Unlock()
	c.start <- struct{}{}
}

// writeCut writes the checkpoint that was cut, and wakes everyone who waits for it.
func (c *checkpointer) writeCut() {
	err := c.store.Failure()
	if err == nil {
		err = c.writeCheckpoint()
	}
	if err != nil {
		c.store.poison(fmt.Errorf("checkpoint %d: %w", c.number, err))
	} else {
		c.stats.checkpoint.written.Add(1)
	}
	c.mu.Lock()
	c.running = false
	if err == nil {
		c.done = c.number
	}
	c.cond.Broadcast()
	c.mu.Unlock()
	c.store.wake()
}

// askForCut asks for a checkpoint. It is cut as soon as no other one is being written.
func (c *checkpointer) askForCut() {
	c.mu.Lock()
	ask := c.wanted <= c.cuts
	c.wanted = max(c.wanted, c.cuts+1)
	c.mu.Unlock()
	if ask {
		c.store.wake()
	}
}

// checkpointNow returns when a checkpoint that was cut after the call is durable.
func (c *checkpointer) checkpointNow() error {
	c.mu.Lock()
	target := c.cuts + 1
	c.wanted = max(c.wanted, target)
	c.mu.Unlock()
	c.store.wake()
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.done < target {
		if err := c.store.Failure(); err != nil {
			return err
		}
		if c.closed {
			return ErrClosed
		}
		c.cond.Wait()
	}
	return nil
}

func (c *checkpointer) writeCheckpoint() error {
	s := c.s
	if err := c.writePages(); err != nil {
		return err
	}
	s.mu.Lock()
	c.pages.End()
	s.mu.Unlock()
	if err := c.writeDirs(); err != nil {
		return err
	}
	s.mu.RLock()
	c.pages.Describe(&c.content)
	s.mu.RUnlock()
	c.pages.DescribeEntries(&c.content)
	c.content.Version = c.version.Load() // last: the version rises before any family, patch or amendment
	if n := c.content.ListBytes(); cap(c.root) < n+n/16 {
		c.root = make([]byte, 0, n+n/4) // growing by append would copy it five times over
	}
	c.root = format.AppendRoot(c.root[:0], &c.content)
	c.rootBytes.Store(int64(len(c.root)))
	extents, err := c.writeRoot()
	if err != nil {
		return err
	}
	if err := c.out.sync(); err != nil {
		return err
	}
	// DURABLE: the pages of the cut name blocks in the log, so the log is flushed before the superblocks name the
	// cut.
	if err := c.log.flush.now(); err != nil {
		return err
	}
	durable, devices := c.log.flush.durable.Load(), &c.devices
	if c.apart.Load() {
		devices = nil
	}
	if err := c.supers.Write(devices, func(sb *format.Superblock) {
		sb.Previous, sb.PreviousCheckpoint = sb.Root, sb.Checkpoint
		sb.Checkpoint, sb.Root, sb.Durable, sb.Halted, sb.Dangling = c.number, extents, durable, c.halted, c.dangling
	}); err != nil {
		return err
	}
	c.releaseReplaced(extents)
	s.segs.EndQuarantine(c.number, s.doubts.low.Load)
	return nil
}

// releaseReplaced releases the root and the pages that a durable checkpoint with this root has replaced. These may be
// millions, so operations get the lock in between.
func (c *checkpointer) releaseReplaced(root []format.Extent) {
	segs := c.s.segs
	segs.Change(func() {
		for _, x := range c.rootAt {
			segs.ReleasePages(x.Addr, roundUp(x.Len))
		}
		c.rootAt = root
	})
	for part := range slices.Chunk(c.pages.Released(), idsHeld) {
		segs.Change(func() {
			for _, at := range part {
				segs.ReleasePages(at, format.PageSize)
			}
		})
	}
}

// stagePages is the largest number of pages in one commit.
func (c *checkpointer) stagePages() int {
	s := c.s
	return min(s.portions.pages, int(s.segs.Bytes/format.PageSize)-2)
}

// fitPages is the number of pages for the next commit. If the rest of the stream's segment has room for at least 4
// pages beside header and parity, it fills that rest. Otherwise it is stagePages, and the commit goes to another
// segment.
func (c *checkpointer) fitPages() int {
	if n := c.out.spareBytes()/format.PageSize - 2; n >= 4 {
		return min(n, c.stagePages())
	}
	return c.stagePages()
}

// takeMost is the number of pages that are copied at once. Their checksums and parity are computed next, while the
// copies are in the fastest cache of the processor. Operations wait for the lock as long as the copying takes.
const takeMost = 8

func (c *checkpointer) writePages() error {
	s := c.s
	c.pages.Sort()
	staged := c.buf[format.PageSize:]
	y := yielding{ops: c.stats.ops.Load()}
	for {
		began, limit := time.Now(), c.fitPages()
		for more := true; more && len(c.sums) < limit; {
			buf := staged[len(c.sums)*format.PageSize:]
			s.mu.Lock()
			ids := c.pages.TakePages(buf, min(limit-len(c.sums), takeMost))
			s.mu.Unlock()
			c.stage(ids)
			more = len(ids) > 0
		}
		n := len(c.sums)
		if n == 0 {
			return nil
		}
		base, err := c.writeStaged(format.RecordPages)
		if err != nil {
			return err
		}
		s.mu.Lock()
		identities := c.pages.PlacePages(base, c.sums)
		s.segs.AddPages(base.Segment(), int32(n*format.PageSize))
		s.mu.Unlock()
		c.sums = c.sums[:0]
		c.stats.checkpoint.pages.Add(int64(n))
		c.stats.checkpoint.identities.Add(identities)
		if c.leisurely() {
			c.room.yield(&y, time.Since(began), nil)
		}
	}
}

// leisurely says whether the running checkpoint may leave half of the time to operations: at full speed it makes each
// of their reads, writes and flushes wait for its own. It may not when they would soon wait for its end, or when the
// log for the next start grows long meanwhile.
func (c *checkpointer) leisurely() bool {
	return !c.awaited.Load() && !c.room.low() && !c.backlog.fills(8) && !c.room.cheap(2) &&
		c.s.pg.DirtyPages()+c.pages.Left() < c.room.dirtyLate
}

// stage adds pages to the commit that is being made. They stand in the staging buffer, behind those added before.
func (c *checkpointer) stage(ids []uint32) {
	for _, id := range ids {
		n := len(c.sums)
		page := c.buf[(n+1)*format.PageSize:][:format.PageSize]
		c.sums = append(c.sums, format.Checksum(page))
		format.PutPageEntry(c.buf[format.CommitHeaderSize:], n, id, c.sums[n])
		xorPage(c.parity[:], page)
	}
}

// writeStaged commits the pages that were staged, and returns the address of the first one.
func (c *checkpointer) writeStaged(kind format.RecordKind) (format.Addr, error) {
	n := len(c.sums)
	format.PutList(c.buf[format.CommitHeaderSize:], kind, n)
	size := format.ListFixed + n*format.PageEntrySize
	clear(c.buf[format.CommitHeaderSize+size : format.PageSize])
	copy(c.buf[(n+1)*format.PageSize:], c.parity[:])
	clear(c.parity[:])
	base, err := c.out.write(c.buf, size, format.PageSize, (n+1)*format.PageSize)
	return base + format.PageSize, err
}

func (c *checkpointer) writeDirs() error {
	s := c.s
	for {
		limit := c.fitPages()
		s.mu.RLock()
		numbers := c.pages.TakeDirectory(c.buf[format.PageSize:], limit)
		s.mu.RUnlock()
		if len(numbers) == 0 {
			return nil
		}
		c.stage(numbers)
		base, err := c.writeStaged(format.RecordDirs)
		if err != nil {
			return err
		}
		s.mu.Lock()
		c.pages.PlaceDirectory(base, c.sums)
		s.segs.AddPages(base.Segment(), int32(len(numbers)*format.PageSize))
		s.mu.Unlock()
		c.sums = c.sums[:0]
	}
}

// rootParts is the number of parts up to which the superblocks have room for this root and the previous one.
const rootParts = format.RootExtentsMax / 2

// rootPart is the size of one part of a root of n bytes: as large as other commits, and in a huge pool larger, up to a
// segment.
func (c *checkpointer) rootPart(n int) int {
	s := c.s
	part := max(c.stagePages()*format.PageSize, roundUp((n+rootParts-1)/rootParts))
	return min(part, int(s.segs.Bytes)-2*format.PageSize)
}

// writeRoot stores the root in parts and returns their places.
func (c *checkpointer) writeRoot() (extents []format.Extent, err error) {
	s := c.s
	part := c.rootPart(len(c.root))
	parts := (len(c.root) + part - 1) / part
	if format.RootExtentsMax < parts {
		return nil, fmt.Errorf("root of %d bytes does not fit: %w", len(c.root), format.ErrInvalid)
	}
	buf := c.buf
	if len(buf) < part+2*format.PageSize {
		buf = device.AlignedBuffer(part + 2*format.PageSize)
		defer device.FreeAligned(buf)
	}
	for i := range parts {
		p := c.root[i*part : min((i+1)*part, len(c.root))]
		copy(buf[format.PageSize:], p)
		format.PutRootRecord(buf[format.CommitHeaderSize:], i, parts)
		clear(buf[format.CommitHeaderSize+format.ListFixed : format.PageSize])
		pages := 1 + roundUp(len(p))/format.PageSize
		clear(buf[format.PageSize+len(p) : pages*format.PageSize])
		putParity(buf, pages)
		base, err := c.out.write(buf, format.ListFixed, format.PageSize, pages*format.PageSize)
		if err != nil {
			return nil, err
		}
		x := format.Extent{Addr: base + format.PageSize, Len: uint32(len(p)), Sum: format.Checksum(p)}
		extents = append(extents, x)
		s.mu.Lock()
		s.segs.AddPages(x.Addr.Segment(), int32(roundUp(x.Len)))
		s.mu.Unlock()
	}
	return extents, nil
}
