package lsfs

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// recover loads the newest checkpoint and replays the log behind it.
//
// If that finds damage, recover starts again from the checkpoint before: its pages and the whole log since then are
// still in place (LIVE keeps what either checkpoint needs). So nothing is lost if the log from there on is whole. The
// pages of the damaged checkpoint are not used: the next checkpoint writes again all that has changed since the older
// one.
func (s *loader) recover() error {
	first := s.recoverFrom(s.pool.Checkpoint, s.pool.Root)
	if _, ok := errors.AsType[*CorruptError](first); !ok {
		return first
	}
	if len(s.pool.Previous) == 0 {
		return s.recoverWithout(first)
	}
	s.forget()
	if err := s.recoverFrom(s.pool.PreviousCheckpoint, s.pool.Previous); err != nil {
		s.news.Error("the previous checkpoint is unusable too", "checkpoint", s.pool.PreviousCheckpoint, "err", err)
		return s.recoverWithout(first)
	}
	s.news.Warn("the newest checkpoint is damaged; the previous one and the log were used", "checkpoint",
		s.pool.Checkpoint, "previous", s.pool.PreviousCheckpoint, "err", first)
	s.news.event(Event{Code: "root-fallback",
		Text: fmt.Sprintf("checkpoint %d is damaged: the pool was opened from checkpoint %d and the log behind it, "+
			"nothing is lost; a device may be failing (%v)", s.pool.Checkpoint, s.pool.PreviousCheckpoint, first)})
	// The next superblock names the intact root as the previous one.
	s.pool.Checkpoint, s.pool.Root = s.pool.PreviousCheckpoint, s.pool.Previous
	return nil
}

// recoverWithout loads the newest checkpoint when there is no other way. At first it skips unreadable pages of
// metadata whose content does not matter any more (see unreadable.go). If that is not enough it accepts reference
// counts that may be wrong. In the end it also gives up everything else on unreadable pages. If nothing helps it
// returns first.
func (s *loader) recoverWithout(first error) error {
	defer s.gaps.tolerate()()
	defer func() { s.gaps.replacing = false }()
	halted := s.doubts.low.Load()
	const all, uncounted, renouncing = 0, 1, 2
	for way := all; way <= renouncing; {
		s.doubts.low.Store(halted || way > all)
		s.forget()
		s.gaps.replacing = way == renouncing
		if err := s.recoverFrom(s.pool.Checkpoint, s.pool.Root); way == all && errors.Is(err, errUnfit) {
			way = uncounted
			continue
		} else if unreadable(err) {
			way = max(way+1, renouncing)
			continue
		} else if err != nil {
			break
		}
		if err := s.errorsLast(); err != nil {
			return err
		}
		s.missed = true
		text := "a scrub frees the space of that part"
		if way > all {
			text = "no space is freed until a scrub has verified all reference counts"
		}
		if n := s.endReplacing(); n > 0 {
			text = fmt.Sprintf("%d of its pages are lost, so the copies on this node do not count until they are "+
				"compared with those of the other nodes; %s", n, text)
		}
		s.news.event(Event{Code: "metadata-missed",
			Text: fmt.Sprintf("the pool was opened without a damaged part of its metadata, which is not needed: "+
				"%s; a device may be failing (%v)", text, first)})
		return nil
	}
	return first
}

// forget resets the store to its state before recoverFrom.
func (s *loader) forget() {
	s.segs.Reset()
	s.pg.Reset()
	clear(s.volumes)
	clear(s.snapshots)
	s.reserved.totals = totals{}
	s.identities, s.nextBID, s.newest = pages.Tree{}, 0, 0
	s.stored.Store(0)
	s.ckpt.rootAt = nil
	s.ckpt.changed.Store(false)
	s.ckpt.backlog.reset()
	s.stats.ops.Store(0)
	s.gaps.reset()
	s.torn, s.loaded = nil, false
}

// errUnfit: the counts in a checkpoint contradict the log behind it.
var errUnfit = errors.New("the log does not fit checkpoint")

// recoverFrom loads one checkpoint and replays the log behind it.
//
// Metadata that contradicts the log breaks an invariant, which panics. Nothing has been written yet, so the process
// need not stop: the checkpoint before may be good, and if not, a salvage must be able to look at the pool.
func (s *loader) recoverFrom(checkpoint uint64, extents []format.Extent) (err error) {
	s.replaying = true
	defer func() {
		s.replaying = false
		if p := recover(); p != nil {
			s.mu = sync.RWMutex{} // no other goroutine uses the store yet
			s.news.Error("the log does not fit the checkpoint", "checkpoint", checkpoint, "err", p, "stack",
				string(debug.Stack()))
			var at format.Extent
			if len(extents) > 0 {
				at = extents[0]
			}
			err = corruptAt(s.segs, "root", at.Addr, at.Sum, at.Sum, fmt.Errorf("%w %d: %v", errUnfit, checkpoint, p))
		}
	}()
	root, err := s.loadRoot(checkpoint, extents)
	if err != nil {
		return err
	}
	// The previous root may have an older version than this one, and a start may fall back to it.
	s.ckpt.setVersion(max(s.version, root.Version))
	from := checkpoint + 1
	if root.Version < format.RootOfGroups {
		from++
	}
	s.ckpt.groupsFrom(from)
	s.nextBID = max(s.nextBID, 1)
	pos, err := s.replay(root.Position, root.Progress)
	if err != nil {
		return err
	}
	for _, d := range root.Dormant {
		b := BID(d)
		s.nextRound()
		for {
			s.mu.Lock()
			_, _, missing := s.entryOf(b)
			if missing == 0 {
				s.reapDormant(b)
			}
			s.mu.Unlock()
			if missing == 0 {
				break
			}
			if s.pg.Fault(missing, true) != nil {
				break // the space of this identity is the least that is lost with such a page
			}
		}
	}
	// Continue the log in a segment that holds nothing of what may have been in flight at the crash.
	s.segs.Resume(pos.Next, pos.Seq, root.Checkpoint, len(root.Ages) > 0)
	pos.Segment, pos.Offset = format.NoSegment, 0
	s.log.resume(pos)
	for _, v := range s.volumes {
		v.resumeNumbers()
	}
	s.abandonForged()
	if s.ckpt.changed.Load() {
		s.news.Info("store recovered", "commits", pos.Seq-root.Position.Seq, "seq", pos.Seq, "checkpoint",
			root.Checkpoint)
		s.news.event(Event{Code: "recovered", Text: fmt.Sprintf("%d commits replayed after checkpoint %d",
			pos.Seq-root.Position.Seq, root.Checkpoint)})
	}
	return nil
}

// loadRoot loads the state that a checkpoint describes, or the empty state of a new pool, and prepares the store for
// replay.
func (s *loader) loadRoot(checkpoint uint64, extents []format.Extent) (*format.Root, error) {
	t := s.segs
	if len(extents) == 0 {
		t.Empty(nil)
		t.Reserve(0)
		return &format.Root{Position: format.Position{Segment: format.NoSegment, Next: 0}, NextBID: 1}, nil
	}
	raw := make([]byte, 0, len(extents)*int(min(extents[0].Len, t.Bytes))) // the first part is the longest
	buf := device.AlignedBuffer(int(t.Bytes))
	defer device.FreeAligned(buf)
	for _, x := range extents {
		if err := s.disk.readRoot(buf, x); err != nil {
			return nil, err
		}
		raw = append(raw, buf[:x.Len]...)
	}
	root, err := format.ParseRoot(raw)
	if err != nil {
		return nil, err
	}
	p := &root.Position
	if len(root.Live) != int(t.Count()) || root.Checkpoint != checkpoint ||
		p.Segment != format.NoSegment && !t.Exists(p.Segment) || !t.Exists(p.Next) {
		return nil, fmt.Errorf("root: checkpoint %d of %d segments does not fit the pool: %w", root.Checkpoint,
			len(root.Live), format.ErrInvalid)
	}
	s.nextBID, s.newest = BID(BID(root.NextBID).slot()), BID(root.NextBID).generation()
	s.stored.Store(int64(root.Stored))
	s.identities = pages.Tree{Top: root.Identities.Top, Height: root.Identities.Height}
	if err := t.Load(root); err != nil {
		return nil, err
	}
	if p.Segment != format.NoSegment {
		t.Visit(p.Segment, streamLog)
	}
	for _, x := range extents {
		s.claim(x.Addr.Segment(), int32(roundUp(x.Len)))
	}
	c := s.ckpt
	c.rootAt = extents
	c.rootBytes.Store(int64(len(raw)))
	c.number, c.cuts, c.done, c.wanted = root.Checkpoint, root.Checkpoint, root.Checkpoint, root.Checkpoint
	if err := s.loadDirectory(root); err != nil {
		return nil, err
	}
	for i := range root.Volumes {
		v := volumeOf(&root.Volumes[i])
		s.enlist(v)
		s.volumes[v.id] = v
	}
	for i := range root.Snapshots {
		n := snapshotOf(&root.Snapshots[i])
		s.enlist(&n.content)
		s.snapshots[n.content.id] = n
	}
	return root, nil
}

// loadDirectory reads the page directory, and counts the pages in their segments.
func (s *loader) loadDirectory(root *format.Root) error {
	directory := s.pg.Load(root)
	defer s.pg.EndSupply()
	var clearing sync.WaitGroup
	clearing.Go(s.pg.ClearTable)
	err := s.loadDirPages(directory)
	if clearing.Wait(); err != nil {
		return err
	}
	counts := make([]int32, s.segs.Count()) // by segment; a call of claim for each page would take much longer
	err = s.pg.LoadPages(root.Amendments, func(a format.Addr) bool {
		if !s.segs.Valid(a, format.PageSize) {
			return false
		}
		counts[a.Segment()]++
		return true
	})
	for segment, n := range counts {
		if n > 0 {
			s.claim(uint32(segment), n*format.PageSize)
		}
	}
	return err
}

// claim counts bytes of the checkpoint in their segment.
func (s *loader) claim(segment uint32, bytes int32) {
	s.segs.Claim(segment, streamPages)
	s.segs.AddPages(segment, bytes)
}

// loadDirPages reads directory pages: adjacent pages with one read, and many such reads at once.
func (s *loader) loadDirPages(dirs []pages.DirectoryPlace) error {
	const runMax, runs = 16, 64
	buf := device.AlignedBuffer(runs * runMax * format.PageSize)
	defer device.FreeAligned(buf)
	reads := make([]device.Read, runs)
	first := make([]int, 0, runs)
	batch := make([]*device.Read, 0, runs)
	for j := 0; j < len(dirs); {
		s.pg.BeginSupply() // patches take frames
		first, batch = first[:0], batch[:0]
		for len(batch) < runs && j < len(dirs) {
			n := 1
			for j+n < len(dirs) && n < runMax && dirs[j+n].Addr == dirs[j].Addr+format.Addr(n*format.PageSize) {
				n++
			}
			if !s.segs.Valid(dirs[j].Addr, uint32(n*format.PageSize)) {
				return s.disk.damages.report(corruptAt(s.segs, "page", dirs[j].Addr, dirs[j].Sum, 0, format.ErrInvalid))
			}
			i := len(batch)
			reads[i].Device, reads[i].Off = s.segs.Locate(dirs[j].Addr)
			reads[i].P = buf[i*runMax*format.PageSize:][:n*format.PageSize]
			first, batch = append(first, j), append(batch, &reads[i])
			j += n
		}
		_ = s.disk.readPool.ReadBatch(batch) // each read has its own error
		for i, r := range batch {
			for k := 0; k*format.PageSize < len(r.P); k++ {
				page := r.P[k*format.PageSize:][:format.PageSize]
				if err := s.loadDirPage(dirs[first[i]+k], page, r.Err); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// loadDirPage checks a directory page, which was read into p, repairs it if needed, and loads it. err is of the read,
// which fails as a whole for a bad sector under any of its pages.
func (s *loader) loadDirPage(x pages.DirectoryPlace, p []byte, err error) error {
	if err != nil {
		err = s.segs.Read(p, x.Addr)
	}
	sum := format.Checksum(p)
	damaged := err != nil || sum != x.Sum
	if damaged {
		damage := s.disk.damages.report(corruptAt(s.segs, "page", x.Addr, x.Sum, sum, err))
		if err := s.disk.repairDirectory(p, x.Extent, s.pg.Patches.Double(x.Number), damage); err != nil {
			return err
		}
	}
	s.pg.LoadDirectory(x.Number, p, damaged)
	s.claim(x.Addr.Segment(), format.PageSize)
	return nil
}
