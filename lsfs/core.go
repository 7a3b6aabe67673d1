package lsfs

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// core is the store as the rooms above it see it: cleaning, trimming, scrubbing, checking, explaining and merging all
// use its methods. Each room names the few methods that it needs in an interface of its own, so it can be tested
// without a store.
//
// The core calls no room. It changes a level, a doubt or a signal, and the room that waits for this looks again.
type core struct{ *Store }

// report reports damage, and returns its argument.
func (c core) report(e *CorruptError) error { return c.damages.report(e) }

// checkpoints returns the numbers of the last cut and of the last durable checkpoint.
func (c core) checkpoints() (cuts, done uint64) { return c.ckpt.numbers() }

// clock is the log's clock, which counts commits. Segments get their age from it.
func (c core) clock() uint64 { return c.log.clock.Load() }

// checkpoint is that of the store, but returns errNoRoom where a halted pool needs its last segments.
func (c core) checkpoint() error {
	if !c.roomToCheckpoint() {
		return errNoRoom
	}
	return c.Store.checkpoint()
}

// askCheckpoint asks for a checkpoint, and does not wait for it.
func (c core) askCheckpoint() { c.ckpt.askForCut() }

// noteChange makes the store write a checkpoint after the next interval, even if no operation comes.
func (c core) noteChange() { c.ckpt.changed.Store(true) }

// inRole runs f with the committing role, before all operations that wait.
func (c core) inRole(f func() error) error { return c.post(&task{kind: taskWork, run: f}) }

// turnTheLog moves the log from its open segment to the next one, with an empty commit: without a commit there, replay
// would not find the way past a segment. The stripes leave their segments too.
func (c core) turnTheLog() error { return c.inRole(c.turnLog) }

// turnLog is turnTheLog for a caller that has the committing role.
func (c core) turnLog() error {
	c.stripes.seal()
	c.log.abandonSegment()
	return c.commitMoves(nil)
}

// setFull records whether the cleaner finds nothing more to free. If this is news, operations that wait for room look
// again.
func (c core) setFull(full bool) (news bool) {
	if news = c.shortage.full.Swap(full) != full; news {
		c.wake()
	}
	return news
}

// readBlocks reads the blocks of list past the cache. It calls use with the verified bytes of each: as they are stored,
// or, for the member of a group, its content. n is the number of blocks that it found. It does not find a block whose
// entry is on an unreadable page.
func (c core) readBlocks(ctx context.Context, list []BID,
	use func(rc *readContext, l *located, stored []byte) error) (n int, err error) {
	rc, err := c.leaseFor(ctx, len(list))
	if err != nil {
		return 0, err
	}
	defer c.giveBack(rc)
	rc.blocks = rc.blocks[:0]
	for i, b := range list {
		var e format.Entry
		_, err := c.entry(b, &e, func() {
			if c.segs.Valid(e.Addr, uint32(e.Len)) && c.segs.There(e.Addr) {
				rc.blocks = append(rc.blocks, located{index: i, bid: b, e: e})
				c.segs.Hold(e.Addr)
			}
		})
		if err != nil && !unreadable(err) {
			c.letGo(rc)
			return 0, err
		}
	}
	n = len(rc.blocks)
	return n, c.fetchAll(rc, origin{}, func(l *located, stored []byte) error { return use(rc, l, stored) })
}

// entry reads the entry of an identity. If the identity is alive, f, which may be nil, runs under the read lock:
// there the segment can be held.
func (c core) entry(b BID, e *format.Entry, f func()) (alive bool, err error) {
	for {
		c.mu.RLock()
		at, _, missing := c.entryOf(b)
		if at != nil {
			format.ParseEntry(at, e)
			if f != nil {
				f()
			}
		}
		c.mu.RUnlock()
		if missing == 0 {
			return at != nil, nil
		}
		if err := c.pg.Fault(missing, false); err != nil {
			return false, err
		}
	}
}

// fetchEntries reads the pages with the entries of these identities side by side, and asks the processor for the
// entries. It only saves time.
func (c core) fetchEntries(list []BID) {
	c.fetchPages(len(list), func(i int) (missing uint32) {
		_, _, missing = c.entryOf(list[i])
		return missing
	})
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, b := range list {
		c.foreseeEntry(b)
	}
}

// seeksQueued is the number of reads that a transfer waits for at a rotating disk.
func (c core) seeksQueued(d *disks.Disk) int { return c.seeker.queued(c.segs, d) }

// turnover rises by one whenever a sixteenth of the frames have got pages from the devices.
func (c core) turnover() int64 { return 16 * c.pg.Reads() / int64(c.pg.Frames()) }

// entriesEnd is the slot behind the last one in use.
func (c core) entriesEnd() uint64 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return uint64(c.nextBID)
}

// storedBlocks is the number of live identities.
func (c core) storedBlocks() uint64 { return uint64(c.stored.Load()) }

// entriesAt calls f under the read lock with the identity page that begins with slot i, nil if there is none. It
// returns the slot at which the next page begins, or lastSlot at the end. If the page of slot i itself cannot be
// read, lost is its id.
func (c core) entriesAt(i uint64, f func(page []byte, next uint64)) (next uint64, lost uint32, err error) {
	for {
		c.mu.RLock()
		page, _, missing, span := c.pg.Lookup(c.identities, pages.EntryShift, i)
		if missing == 0 {
			if next = pages.NextSpan(i, max(span, pages.EntryShift)); uint64(c.nextBID) <= i {
				next = lastSlot
			}
			f(page, next)
			c.mu.RUnlock()
			return next, 0, nil
		}
		c.mu.RUnlock()
		if err = c.pg.Fault(missing, false); err != nil {
			c.mu.RLock()
			leaf, _ := c.pg.MissingLeaf(c.identities, pages.EntryShift, i)
			if next = c.pg.Behind(c.identities, pages.EntryShift, i, missing); uint64(c.nextBID) <= next {
				next = lastSlot
			}
			c.mu.RUnlock()
			if leaf == missing {
				lost = leaf
			}
			return next, lost, err
		}
	}
}

// eachEntryPage calls f under the read lock for each identity page that can be read, in order, until stop is closed.
// first is the slot of its first entry: see identityAt.
func (c core) eachEntryPage(stop <-chan struct{}, f func(first BID, page []byte)) error {
	for i := uint64(0); i != lastSlot; {
		select {
		case <-stop:
			return nil
		default:
		}
		next, _, err := c.entriesAt(i, func(page []byte, _ uint64) {
			if page != nil {
				f(BID(i), page)
			}
		})
		if err != nil && !unreadable(err) {
			return err
		}
		i = next
	}
	return nil
}

// lastSlot is behind all slots.
const lastSlot = ^uint64(0)

// holders lists all volumes and snapshots, in the order of their ids.
func (c core) holders() []*Volume {
	c.mu.RLock()
	list := slices.Collect(maps.Values(c.volumes))
	for _, n := range c.snapshots {
		list = append(list, &n.content)
	}
	c.mu.RUnlock()
	slices.SortFunc(list, func(a, b *Volume) int { return cmp.Compare(a.id, b.id) })
	return list
}

// holder finds the volume or snapshot with an id.
func (c core) holder(id vol.ID) *Volume {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.holderOf(id)
}

// cachedBlock copies the content of a block from RAM, if it is there.
func (c core) cachedBlock(b BID, block []byte) bool { return c.l1.Get(uint64(b), block, 0) }

// holdPage holds the segment of a metadata page whose stored form is in use. For any other page clean is false:
// the next checkpoint writes it anyway, or it is not in use. All pages have ids below end.
func (c core) holdPage(id uint32) (e format.DirEntry, clean bool, end uint32) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if end = c.pg.End(); end <= id {
		return e, false, end
	}
	e = c.pg.Entry(id)
	if p := c.pg.Info(id); !p.Alive || p.Dirty || !c.segs.Valid(e.Addr, format.PageSize) {
		return e, false, end
	}
	c.segs.Hold(e.Addr)
	return e, true, end
}

// directory lists the pages of the directory.
func (c core) directory() []pages.DirectoryPlace {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.pg.Directory()
}

// holdDirectory holds the segment of directory page j, and returns where the page stands now. If the page is gone,
// the address is 0 and nothing is held.
func (c core) holdDirectory(j int) format.Extent {
	c.mu.RLock()
	defer c.mu.RUnlock()
	x := c.pg.DirectoryPage(j)
	if x.Addr != 0 {
		c.segs.Hold(x.Addr)
	}
	return x
}

// holdRoot holds the segments of the newest root.
func (c core) holdRoot() []format.Extent {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, x := range c.ckpt.rootAt {
		c.segs.Hold(x.Addr)
	}
	return slices.Clone(c.ckpt.rootAt)
}

// mendPage repairs a metadata page whose stored form is damaged: from RAM or from parity. The next checkpoint writes it
// elsewhere. buf has room for a page.
func (c core) mendPage(id uint32, buf []byte, e format.DirEntry, why error) error {
	err := c.repairPage(buf, e.Addr, e.Sum, why)
	c.mu.Lock()
	switch {
	case !c.pg.Alive(id) || c.pg.Entry(id).Addr != e.Addr:
		err = nil // it was written elsewhere meanwhile
	case c.pg.Unshelve(id):
		err = nil
		c.pg.Touch(id)
	case err == nil:
		c.pg.Install(id, buf)
		c.pg.Touch(id)
	}
	c.mu.Unlock()
	if err == nil {
		c.mended() // only now is the page dirty
	}
	return err
}

// mendSuperblocks makes all copies of the superblocks equal and intact, and returns how many it had to write.
func (c core) mendSuperblocks() (int, error) {
	return c.supers.Heal()
}

// rewritePage makes the next checkpoint write a page elsewhere, if the directory still names this place. stored is what
// the caller has read there, or nil.
func (c core) rewritePage(id uint32, at format.Addr, stored []byte) error {
	live, err := c.pg.Rewrite(id, at, stored)
	if !live {
		return err
	}
	c.stats.cleaner.pages.Add(1)
	// BOUNDED: dirty pages stay in RAM, and without operations nobody else looks at their number.
	if c.overloaded() {
		return c.checkpoint()
	}
	if c.ckpt.due() {
		c.wake()
	}
	return nil
}

// rewriteDirectory is rewritePage for a page of the directory, which is in RAM.
func (c core) rewriteDirectory(j int, at format.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pg.RewriteDirectory(j, at)
}

// idsHeld is the number of pages that are looked at under one hold of the lock.
const idsHeld = 8192

// admitWriters releases the read lock for a moment, once in idsHeld steps of a loop over all pages.
func admitWriters(mu *sync.RWMutex, id uint32) {
	if id%idsHeld == 0 {
		mu.RUnlock()
		mu.RLock()
	}
}

// metadataAt calls f with all places that the newest checkpoint names. It releases the read lock from time to time.
func (c core) metadataAt(f func(at format.Addr)) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for id := uint32(1); id < c.pg.End(); id++ {
		f(c.pg.Entry(id).Addr)
		admitWriters(&c.mu, id)
	}
	for _, x := range c.pg.Directory() {
		f(x.Addr)
	}
	for _, x := range c.ckpt.rootAt {
		f(x.Addr)
	}
}

// rewriteMetadata makes the next checkpoint move all metadata pages out of the segments for which in returns true. It
// has the limits of moves and repairs; with errNoRoom some pages stay.
func (c core) rewriteMetadata(in func(segment uint32) bool) error {
	c.mu.RLock()
	end := c.pg.End()
	c.mu.RUnlock()
	for id := uint32(1); id < end; id++ {
		c.mu.RLock()
		at := c.pg.Entry(id).Addr
		alive := c.pg.Alive(id)
		c.mu.RUnlock()
		if !alive || at == 0 || !in(at.Segment()) {
			continue
		}
		if !c.fitsBeside(keptFromMoves(c.prefers(at.Segment())), 1, 0) {
			return errNoRoom
		}
		if err := c.rewritePage(id, at, nil); err != nil && c.Failure() != nil {
			return err
		}
		c.noteChange()
	}
	c.mu.Lock()
	for _, x := range c.pg.Directory() {
		if in(x.Addr.Segment()) {
			c.pg.RewriteDirectory(x.Number, x.Addr)
		}
	}
	c.mu.Unlock()
	c.ckpt.changed.Store(true)
	return nil
}

// reader returns a reader for the commits of segments. It reads at least ahead bytes at a time. The caller frees its
// buffer.
func (c core) reader(ahead uint32) *logReader {
	return &logReader{disk: &c.pageReader, buf: device.AlignedBuffer(int(c.commitMax) + readAhead), ahead: ahead}
}

// watchRefs makes the core tell r about all changes of references and live bytes; nil ends that.
func (c core) watchRefs(r *refPass) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refs = r
}

// moveBlocks stores blocks at new places. It skips blocks that changed since they were read.
func (c core) moveBlocks(moves []move) error { return c.post(&task{kind: taskMove, moves: moves}) }

// blockAt finds the identity of a block of a volume; its number is 0 for a hole.
func (c core) blockAt(id vol.ID, no vol.BlockNo) (l suspect, err error) {
	v := c.holder(id)
	if v == nil {
		return l, ErrNoVolume
	}
	return v.locate(no, nil)
}

// holdSealed holds a segment if it is sealed and holds live data. bad says that the cleaner leaves it alone.
func (c core) holdSealed(n uint32) (held, bad bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	seg, at := c.segs.At(n), format.MakeAddr(n, 0)
	if seg.State() != disks.SegmentSealed || seg.Used() == 0 || !c.segs.There(at) {
		return false, false
	}
	c.segs.Hold(at)
	return true, seg.Bad()
}

// logEnds says whether a segment is the next one of the log, which has not reached it yet.
func (c core) logEnds(n uint32) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.segs.At(n).State() == disks.SegmentNext
}

// liveBytes is how many bytes of blocks live in a segment.
func (c core) liveBytes(n uint32) uint32 {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.segs.At(n).Live()
}

// recallBlock puts a block into the index, so that writes find it by its fingerprint.
func (c core) recallBlock(fp *dedup.Fingerprint, b BID) { c.index.Insert(fp, b.slot()) }

// peek calls f under the read lock with the entry of an identity, if it is alive and in RAM.
func (c core) peek(b BID, f func(entry []byte)) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	if e, _, _ := c.entryOf(b); e != nil {
		f(e)
	}
}

// busyReading says whether background reads should wait, because the devices have many reads for which callers wait.
func (c core) busyReading() bool { return c.waitingReads.Load() >= aheadYield || c.Failure() != nil }

func (c core) readContext(blocks int) *readContext { return newContext(&c.fetcher, blocks) }

// readIntoCache reads a part of a volume into the cache. It ignores damaged blocks: the next read that needs one
// reports it.
func (c core) readIntoCache(rc *readContext, v *Volume, start uint64, count int) {
	rc.to, rc.ended = target{first: start}, c.flights.ended.Load()
	if v.resolve(context.Background(), rc, lookup{first: start, count: count, have: rc.cached}) != nil {
		return
	}
	c.stats.read.ahead.Add(int64(len(rc.blocks)))
	_ = c.fetchOnce(rc, v.id)
	c.letGo(rc)
}

func (c core) levels() levels {
	return levels{free: c.segs.Free(), reserve: c.reserve(), span: c.span(), spare: c.unused() - c.unwritten(),
		ops: c.stats.ops.Load()}
}

// movesLeast is the number of blocks for which the cleaner wants room before it begins a segment.
const movesLeast = 64

// roomToClean says whether there is room to begin emptying a segment: for its pages, and for the first of its blocks.
// The mover leaves the other blocks where they are if the room ends before.
func (c core) roomToClean(n uint32) bool {
	c.mu.RLock()
	live, pages := int64(c.segs.At(n).Live()), pageBytes(int64(c.segs.At(n).Pages())/format.PageSize)
	c.mu.RUnlock()
	if live == 0 {
		beyond := pages + c.unwritten() - c.rests[streamPages].Load() // the open segment
		if beyond <= 0 {
			// The checkpoints that free the segment also write headers and parity, and must not fail.
			return beyond+pagesOfAny*format.PageSize <= c.unused()
		}
		// cleanSegments stay free as a whole: after a crash, log and checkpoint each begin a new one.
		return beyond+cleanSegments*int64(c.segs.Bytes) <= c.unused()
	}
	return c.roomForBlocks(pages)
}

// roomForBlocks says whether there is room to move the first blocks of a segment, and so many bytes of pages.
func (c core) roomForBlocks(pages int64) bool {
	return c.fitsMoves(movesLeast, int(pages)+c.opening(c.rests[streamCold].Load()))
}
