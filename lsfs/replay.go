package lsfs

import (
	"fmt"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// loader brings the state of a store that is being opened to the end of the log: it loads a checkpoint and replays the
// log behind it. No other goroutine uses the store meanwhile.
type loader struct {
	*state
	disk      *pageReader
	log       *logWriter
	ckpt      *checkpointer
	pool      *format.Superblock // the newest; after a fallback, the one before
	news      news
	stats     *counters
	commitMax int64  // bytes of the largest commit
	version   uint32 // of the roots that the configuration asks for
	lastTry   bool   // see loadTries

	missed  bool          // some metadata was skipped to recover the state
	loaded  bool          // all pages, see preload
	torn    []format.Addr // headers of a torn commit, see voidTorn
	scratch []byte
}

// replay brings the state of the root to the end of the log.
//
// The log goes on in the segment of pos or at the start of the next one. If both hold a commit with the wanted
// sequence, the one in the next segment is right: a start after a crash always continues in the next segment, and cuts
// off the rest of the old one. The first missing or damaged commit ends the log, if nothing proves that it was
// durable. Otherwise it is corruption, and the store does not start. Behind the end there may be whole commits: they
// were not flushed either, but a device may keep any unflushed write.
func (s *loader) replay(pos format.Position, progress uint64) (format.Position, error) {
	r := &logReader{disk: s.disk, buf: device.AlignedBuffer(int(s.commitMax) + readAhead)}
	defer device.FreeAligned(r.buf)
	r.early.segs, r.early.reads = s.segs, s.disk.readPool
	defer r.early.close()
	defer s.pg.EndSupply()
	w := &window{most: s.portions.commits, first: pos.Seq}
	t := &trail{segs: s.segs, r: r, pos: pos}
	if err := t.look(); err != nil {
		return pos, err
	}
	w.forecast = forecast{pages: s.pg.Pages(), seeks: slices.ContainsFunc(s.segs.Disks(), seeksPages),
		length: sync.OnceValue(func() int64 { return int64(t.farthest() - w.first) })}
	var c format.Commit
	for {
		ok, err := t.next(&c)
		if err != nil {
			return t.pos, err
		}
		known := s.pool.Durable
		if ok {
			known = max(known, c.Durable)
		}
		if !ok || w.full() {
			if end, err := s.replayWindow(r, w, known); err != nil {
				return t.pos, err
			} else if end != nil {
				return *end, s.endOfLog(r, *end)
			}
		}
		var all []byte
		if ok {
			if all, ok, err = r.records(&c); err != nil {
				return t.pos, err
			}
		}
		if !ok {
			if end, err := s.replayWindow(r, w, known); err != nil {
				return t.pos, err
			} else if end != nil {
				t.pos = *end
			}
			return t.pos, s.endOfLog(r, t.pos)
		}
		s.scratch = append(s.scratch[:0], all[format.CommitHeaderSize:]...)
		was := t.pos
		t.pos = format.Position{Segment: c.Segment, Generation: c.Generation, Offset: c.Offset + c.Total, Next: c.Next,
			Seq: c.Seq, Hash: s.log.chain(all)}
		if was.Segment != c.Segment {
			if err := t.look(); err != nil {
				return was, err
			}
			t.readNext()
		}
		w.add(&c, was, s.scratch, progress)
		progress = 0
	}
}

// trail finds the headers of the log, from commit to commit.
type trail struct {
	segs   *disks.Segments
	r      *logReader
	pos    format.Position // behind the last commit that was found
	start  format.Commit   // at the start of the next segment
	starts bool            // there is one
}

// look reads the header at the start of the next segment.
func (t *trail) look() (err error) {
	if t.pos.Next == format.NoSegment || !t.segs.Exists(t.pos.Next) {
		return fmt.Errorf("replay: segment %d is followed by segment %d, which does not exist: %w", t.pos.Segment,
			t.pos.Next, format.ErrInvalid)
	}
	t.starts, err = t.r.header(t.pos.Next, 0, &t.start)
	return err
}

// readNext has the next segment read ahead, if the log goes on there and the commits before it are short. Of long
// commits a replay needs only the first pages.
func (t *trail) readNext() {
	if t.starts && t.pos.Seq+uint64(t.segs.Bytes/readAhead) < t.start.Seq {
		t.r.early.begin(t.pos.Next)
	}
}

// farthest returns the sequence of a commit near the end of the log, from the first headers of the segments alone. It
// is a guess.
func (t *trail) farthest() uint64 {
	r := &logReader{disk: t.r.disk, buf: device.AlignedBuffer(format.PageSize), ahead: format.PageSize}
	defer device.FreeAligned(r.buf)
	seq := t.pos.Seq
	for c, ok := t.start, t.starts; ok && seq < c.Seq; {
		if seq = c.Seq; c.Next == format.NoSegment || !t.segs.Exists(c.Next) {
			break
		}
		ok, _ = r.header(c.Next, 0, &c) // the replay meets an error again
	}
	return seq
}

// next finds the header of the commit after pos.
func (t *trail) next(c *format.Commit) (bool, error) {
	if t.starts && t.start.Seq == t.pos.Seq+1 && t.start.Previous == t.pos.Hash {
		*c = t.start
		return true, nil
	}
	if t.pos.Segment == format.NoSegment {
		return false, nil
	}
	ok, err := t.r.header(t.pos.Segment, t.pos.Offset, c)
	return ok && c.Generation == t.pos.Generation && c.Seq == t.pos.Seq+1 && c.Previous == t.pos.Hash, err
}

// window holds commits that were found whole and are not applied yet. The pages that they need are read for all of
// them at once.
type window struct {
	most    int // commits
	commits []windowed
	records []byte

	first    uint64 // the replay begins after this commit
	forecast forecast
}

type windowed struct {
	commit   format.Commit
	before   format.Position
	from, to int // of its records
	progress uint64
}

// A window of windowBytes of records is some 1200 writes of one block, with twice as many pages.
const (
	windowCommits = 1024
	windowBytes   = 128 << 10
)

func (w *window) full() bool {
	return w.most <= len(w.commits) || windowBytes <= len(w.records)
}

func (w *window) add(c *format.Commit, before format.Position, records []byte, progress uint64) {
	from := len(w.records)
	w.records = append(w.records, records...)
	w.commits = append(w.commits, windowed{*c, before, from, len(w.records), progress})
}

// replayWindow applies the commits in the window, and empties it. The commits up to known were durable, and so were
// those that a commit in the window proves durable. Of all later ones the payload may be torn: the first such commit
// ends the log, and end is the position before it.
func (s *loader) replayWindow(r *logReader, w *window, known uint64) (end *format.Position, err error) {
	for i := range w.commits {
		known = max(known, w.commits[i].commit.Durable)
	}
	for i := range w.commits {
		x := &w.commits[i]
		if x.commit.Seq <= known {
			continue
		}
		if whole, err := s.payloadIntact(r, &x.commit, w.records[x.from:x.to]); err != nil {
			return nil, err
		} else if !whole {
			at := x.before
			end, w.commits = &at, w.commits[:i]
			break
		}
	}
	var all [][]byte
	for i := range w.commits {
		x := &w.commits[i]
		all = append(all, w.records[x.from:x.to])
	}
	s.preload(w)
	s.pg.BeginSupply()
	s.prefetchRecords(all)
	for i := range w.commits {
		x := &w.commits[i]
		s.scratch = append(s.scratch[:0], all[i]...)
		s.segs.Visit(x.commit.Segment, streamLog)
		if err := s.replayCommit(&x.commit, x.progress); err != nil {
			return nil, fmt.Errorf("replay commit %d: %w", x.commit.Seq, err)
		}
		s.stats.ops.Add(int64(x.commit.Records))
		// BOUNDED: the next start replays it again, until there is a checkpoint.
		s.ckpt.backlog.bytes.Add(int64(x.commit.Total))
	}
	w.commits, w.records = w.commits[:0], w.records[:0]
	return end, nil
}

// So many readers, with so many reads each, keep the device busy while some of them wait for memory.
const preloadReaders, preloadDepth = 3, 16

// preload reads all pages at once if replay needs many of them and they fit the frames. That only saves time.
func (s *loader) preload(w *window) {
	if s.loaded || s.gaps.tolerant || len(w.commits) == 0 || int64(s.pg.Frames()) < s.pg.Pages() {
		return
	}
	commits := int64(w.commits[0].before.Seq - w.first)
	if s.loaded = w.forecast.wantsAll(commits, s.pg.Pages()-s.pg.ResidentPages()); s.loaded {
		s.pg.Preload(preloadReaders, preloadDepth, func() bool { return true })
	}
}

// seeksPages says whether a disk holds pages and rotates.
func seeksPages(d *disks.Disk) bool {
	return !d.Lost() && d.Class == disks.Flash && device.Rotational(d.Path())
}

// replayCommit applies the records in s.scratch.
func (s *loader) replayCommit(c *format.Commit, progress uint64) error {
	s.nextRound()
	rest := s.scratch
	for range c.Records {
		r, more, err := format.NextRecord(rest)
		if err != nil {
			return err
		}
		if err := s.apply(r, false, progress, nil); err != nil {
			return err
		}
		s.ckpt.backlog.count(r)
		rest = more
	}
	s.ckpt.changed.Store(true)
	if len(rest) != 0 {
		return fmt.Errorf("%d bytes behind the records: %w", len(rest), format.ErrInvalid)
	}
	return nil
}

// payloadIntact checks the stored blocks of a commit whose payload may be torn. rest holds its records.
func (s *loader) payloadIntact(r *logReader, c *format.Commit, rest []byte) (bool, error) {
	base := format.MakeAddr(c.Segment, c.Offset)
	good := func(a format.Addr, n uint16, sum uint32) (bool, error) {
		if a < base || base+format.Addr(c.Total) < a+format.Addr(n) {
			return false, nil
		}
		p, err := r.bytes(c.Segment, a.Offset(), uint32(n))
		return err == nil && dedup.Sum(p) == sum, err
	}
	for len(rest) > 0 {
		rec, more, err := format.NextRecord(rest)
		if err != nil {
			return false, nil
		}
		rest = more
		switch rec.Kind {
		case format.RecordWrite, format.RecordCopy:
			var e format.BlockEntry
			for i := range int(rec.Op().Count) {
				if rec.Block(i, &e); e.BID == 0 || e.Ref {
					continue
				}
				if ok, err := good(e.Addr, e.Len, e.Sum); !ok || err != nil {
					return false, err
				}
			}
		case format.RecordMove:
			var m format.Move
			for i := range rec.Count() {
				rec.Move(i, &m)
				if m.New.Segment() != c.Segment || m.New == m.Old {
					// the block was durable in its stream before this record was written, or the record marks it as
					// damaged
					continue
				}
				if ok, err := good(m.New, m.Len, m.Sum); !ok || err != nil {
					return false, err
				}
			}
		}
	}
	return true, nil
}

// endOfLog returns nil if the log may end at pos, and a CorruptError if something proves that the commit after pos was
// durable. If the header of that commit is on the device, endOfLog notes its address for voidTorn.
func (s *loader) endOfLog(r *logReader, pos format.Position) error {
	missing := pos.Seq + 1
	at := format.MakeAddr(pos.Next, 0)
	if pos.Segment != format.NoSegment {
		at = format.MakeAddr(pos.Segment, pos.Offset)
	}
	if missing <= s.pool.Durable {
		return s.disk.damages.report(corruptAt(s.segs, "commit", at, 0, 0,
			fmt.Errorf("commit %d is damaged, the superblock proves that commit %d was durable: %w", missing,
				s.pool.Durable, format.ErrInvalid)))
	}
	var c format.Commit
	search := func(segment, from uint32, generation bool) error {
		for off := from; off < s.segs.Bytes; off += format.PageSize {
			ok, err := r.header(segment, off, &c)
			if err != nil {
				return err
			}
			if !ok || generation && c.Generation != pos.Generation {
				continue
			}
			if missing <= c.Durable {
				return s.disk.damages.report(corruptAt(s.segs, "commit", at, 0, 0,
					fmt.Errorf("commit %d is damaged, commit %d at segment %d offset %d proves that it was durable: %w",
						missing, c.Seq, segment, off, format.ErrInvalid)))
			}
			if c.Seq == missing && c.Previous == pos.Hash {
				s.torn = append(s.torn, format.MakeAddr(segment, off))
			}
		}
		return nil
	}
	if pos.Segment != format.NoSegment && pos.Offset < s.segs.Bytes {
		if err := search(pos.Segment, pos.Offset, true); err != nil {
			return err
		}
	}
	if err := search(pos.Next, 0, false); err != nil || !r.skipped {
		return err
	}
	return s.errorsLast()
}

// voidTorn erases the header of a commit that this start left out because it was torn. Otherwise the commit could look
// whole at the next start: the next write goes to the same place, may have the same content, and may be torn before
// its own header is written. The caller flushes.
func (s *loader) voidTorn() error {
	if len(s.torn) == 0 {
		return nil
	}
	zeros := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(zeros)
	for _, at := range s.torn {
		d, off := s.segs.Locate(at)
		if err := d.WriteAt(zeros, off); err != nil {
			return fmt.Errorf("take a torn commit out of the log: %w", err)
		}
	}
	return nil
}
