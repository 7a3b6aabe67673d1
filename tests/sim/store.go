package sim

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// store is a node's pool while one process has it open: operations wait in RAM, are flushed in
// batches after a delay, and until then are lost with the process.
type store struct {
	w    *world
	p    *process
	disk *disk

	mu       *sync.Mutex // the disk's
	queue    []entry
	flying   []entry // being flushed
	busy     bool
	flushing bool           // flushLater runs
	dead     bool           // the process is gone
	poisoned bool           // a flush failed
	stopped  time.Time      // when it did
	open     map[vol.ID]int // operations with a number that wait for a commit
	onCommit func()
}

// entry is an operation, or a task that takes its place in their order.
type entry struct {
	op   *lsfs.Op
	err  error
	task func(d *disk) error
	done chan error
}

func newStore(w *world, p *process, d *disk) *store {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, c := range d.contents {
		c.pins = 0
	}
	d.texts = &w.texts
	d.flushed(len(d.loose)) // a store flushes what it finds when it opens
	return &store{w: w, p: p, disk: d, mu: &d.mu, open: map[vol.ID]int{}}
}

func (s *store) OnCommit(f func()) { s.onCommit = f }

func (s *store) Failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.poisoned {
		return lsfs.ErrPoisoned
	}
	return nil
}

func (s *store) Append(op *lsfs.Op) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.dead {
		return
	}
	e := entry{op: op}
	v := s.disk.target(op.Volume)
	switch {
	case s.poisoned:
		e.err = lsfs.ErrPoisoned
	case v == nil:
		e.err = lsfs.ErrNoVolume
	case op.Kind.Aside():
		if s.disk.volumes[op.Volume] == v && !v.meta.Inconsistent { // it is made equal while it is in sync (M3)
			wakeup(s.w.turn)
			select {
			case s.w.levels <- op.Volume:
			default:
			}
		}
	default:
		s.open[op.Volume]++
	}
	s.queue = append(s.queue, e)
}

// inlineOps is how many operations Kick commits on the caller's goroutine, as lsfs does.
const inlineOps = 2

func (s *store) Kick() {
	s.mu.Lock()
	inline := s.w.inline && len(s.queue) <= inlineOps && !slices.ContainsFunc(s.queue, func(e entry) bool {
		return e.op == nil
	})
	s.mu.Unlock()
	s.begin(inline)
}

// Wake is Kick for a caller that must not wait for the disk.
func (s *store) Wake() { s.begin(false) }

// begin commits the waiting operations: one batch here, or all by a goroutine of its own.
func (s *store) begin(here bool) {
	s.mu.Lock()
	start := !s.busy && len(s.queue) > 0 && !s.dead
	if start {
		s.busy = true
	}
	s.mu.Unlock()
	switch {
	case start && here:
		s.commit(1)
		s.begin(false)
	case start:
		s.w.group.Go(func() { s.commit(math.MaxInt) })
	}
}

// commit flushes batches until nothing waits, at most this many.
func (s *store) commit(batches int) {
	for ; ; batches-- {
		s.mu.Lock()
		if s.dead || len(s.queue) == 0 || batches == 0 {
			s.busy = false
			s.mu.Unlock()
			return
		}
		n := s.portion(len(s.queue))
		s.flying, s.queue = s.queue[:n:n], s.queue[n:]
		relaxed := !slices.ContainsFunc(s.flying, func(e entry) bool { return e.op == nil || !e.op.Relaxed })
		s.mu.Unlock()

		took := s.w.flushDelay(s.p.id)
		if relaxed {
			took /= 4 // written, not flushed
		}
		time.Sleep(took)
		s.p.gate()

		s.mu.Lock()
		if s.dead {
			s.mu.Unlock()
			return
		}
		batch := s.flying
		s.flying = nil
		if !relaxed && s.p.poison.Swap(false) {
			s.stops()
		}
		for i := range batch {
			e := &batch[i]
			switch {
			case s.poisoned:
				e.err = lsfs.ErrPoisoned
			case e.err != nil:
			case e.task != nil:
				e.err = e.task(s.disk)
			default:
				if e.err = s.room(e.op); e.err == nil {
					e.err = s.apply(e.op)
				}
				if s.w.wavers != nil && e.op.Kind == lsfs.OpRollback {
					wakeup(s.w.turn)
				}
				s.w.logf("node %d stored volume %d %v kind %d at %d for %d: %v", s.p.id, e.op.Volume, e.op.ID,
					e.op.Kind, e.op.Start, e.op.Count, e.err)
				if !e.op.Kind.Aside() {
					s.open[e.op.Volume]--
				}
			}
			if e.op != nil && e.err == nil {
				for _, id := range e.op.Pinned {
					s.unpin(id)
				}
			}
		}
		if !relaxed && !s.poisoned {
			s.disk.flushed(len(s.disk.loose))
		}
		if len(s.disk.loose) > 0 && !s.flushing && !s.poisoned {
			s.flushing = true
			s.w.group.Go(s.flushLater)
		}
		s.mu.Unlock()
		for i := range batch {
			if e := &batch[i]; e.op != nil {
				e.op.Done(e.op, e.err)
			} else {
				e.done <- e.err
			}
		}
		s.onCommit()
	}
}

// stops is the effect of a failed flush. Called with mu.
func (s *store) stops() {
	s.poisoned, s.stopped = true, time.Now()
	s.w.note("poisoned", uint64(s.p.id))
	s.w.touch(time.Now(), s.p.id)
}

// crash ends the process's use of the disk: a random part of the operations in the current flush
// has reached it, in order, and the rest is lost. With power, unflushed writes are lost too.
func (s *store) crash(r *random, power bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dead = true
	whole := true
	if (power || s.poisoned) && len(s.disk.loose) > 0 {
		whole = s.blackout(r)
	}
	if !s.poisoned && whole {
		for i := range r.n(len(s.flying) + 1) {
			switch e := &s.flying[i]; {
			case e.err != nil:
			case e.task != nil:
				_ = e.task(s.disk)
			default:
				_ = s.apply(e.op)
			}
		}
	}
	if power || s.poisoned {
		s.disk.flushed(len(s.disk.loose)) // the present operations are on the disk
	}
	for _, e := range append(s.flying, s.queue...) {
		if e.done != nil {
			e.done <- lsfs.ErrClosed
		}
	}
	s.flying, s.queue = nil, nil
	for _, c := range s.disk.byID {
		c.pins = 0
	}
	for _, c := range s.disk.byID {
		s.disk.drop(c)
	}
}

// do runs a task in the order of the operations; it is durable on return.
func (s *store) do(ctx context.Context, task func(d *disk) error) error {
	done := make(chan error, 1)
	s.mu.Lock()
	if s.dead {
		s.mu.Unlock()
		return lsfs.ErrClosed
	}
	s.queue = append(s.queue, entry{task: task, done: done})
	s.mu.Unlock()
	s.Kick()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *store) Pin(fp *dedup.Fingerprint) (lsfs.BID, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.disk.contents[*fp]
	if s.dead || c == nil || c.rotten || s.w.storeRandom.chance(0.05) { // an index forgets
		return 0, false
	}
	c.pins++
	return c.id, true
}

func (s *store) ForeseePins([]dedup.Fingerprint) {}

// Recall is Pin, which reads.
func (s *store) Recall(_ context.Context, fp *dedup.Fingerprint) (lsfs.BID, bool) {
	s.look()
	return s.Pin(fp)
}

func (s *store) Unpin(id lsfs.BID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unpin(id)
}

func (s *store) unpin(id lsfs.BID) {
	if c := s.disk.byID[id]; c != nil && c.pins > 0 && !s.dead {
		c.pins--
		s.disk.drop(c)
	}
}

func (s *store) ReadFingerprint(_ context.Context, fp *dedup.Fingerprint, buf []byte) (dedup.Block, error) {
	s.ioWait()
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.disk.contents[*fp]
	switch {
	case s.dead:
		return dedup.Block{}, lsfs.ErrClosed
	case c == nil:
		return dedup.Block{}, lsfs.ErrNotFound
	case c.rotten:
		return dedup.Block{}, &lsfs.CorruptError{BID: c.id, Fingerprint: c.fp, What: "block"}
	}
	return c.block(buf), nil
}

func (c *content) block(buf []byte) dedup.Block {
	return dedup.Block{Fingerprint: c.fp, Encoding: c.enc, Sum: c.sum, Data: buf[:copy(buf, c.data)]}
}

func (s *store) SeekRoom() bool { return false }

func (s *store) Room() lsfs.Room {
	return lsfs.Room{Size: 1 << 40, Free: 1 << 40, Usable: 1 << 40, Whole: 1 << 40}
}

// ioWait waits for the time of a read.
func (s *store) ioWait() {
	if d := s.w.readDelay(s.p.id); d > 0 {
		time.Sleep(d)
	}
	s.p.gate()
}

func (s *store) Copy(id vol.ID) replication.Copy {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.disk.volumes[id] == nil {
		return nil
	}
	return &localCopy{s, id}
}

func (s *store) CreateCopy(ctx context.Context, id vol.ID, blocks uint64,
	replica replication.ReplicaID) (replication.Copy, error) {
	err := s.do(ctx, func(d *disk) error {
		if d.volumes[id] != nil {
			return lsfs.ErrExists
		}
		d.volumes[id] = &diskVolume{blocks: blocks, at: map[vol.BlockNo]*content{}, versions: map[uint32]vol.Seq{},
			meta: lsfs.Meta{Replica: replica}}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &localCopy{s, id}, nil
}

func (s *store) DeleteCopy(ctx context.Context, id vol.ID) error {
	return s.do(ctx, func(d *disk) error {
		v := d.volumes[id]
		if v == nil {
			return lsfs.ErrNoVolume
		}
		for no := range v.at {
			d.set(v, no, nil)
		}
		delete(d.volumes, id)
		return nil
	})
}

func (s *store) Copies() []vol.ID {
	s.mu.Lock()
	defer s.mu.Unlock()
	var ids []vol.ID
	for id := range s.disk.volumes {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// localCopy is one volume of a store.
type localCopy struct {
	s  *store
	id vol.ID
}

// with runs f on the volume.
func (c *localCopy) with(f func(v *diskVolume) error) error {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	v := c.s.disk.volumes[c.id]
	if x := c.s.disk.snaps[c.id]; x != nil {
		v = x.diskVolume
	}
	if v == nil {
		return lsfs.ErrNoVolume
	}
	if c.s.poisoned {
		return lsfs.ErrPoisoned
	}
	return f(v)
}

// Blocks is the size, also where the store has failed.
func (c *localCopy) Blocks() uint64 {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	if v := c.s.disk.volumes[c.id]; v != nil {
		return v.blocks
	}
	return 0
}

func (c *localCopy) Resize(ctx context.Context, blocks uint64) error {
	c.s.regrows()
	return c.s.do(ctx, func(d *disk) error {
		v := d.volumes[c.id]
		if v == nil {
			return lsfs.ErrNoVolume
		}
		v.blocks = blocks
		return nil
	})
}

func (c *localCopy) AdmitClone(vol.BlockNo, vol.ID, vol.BlockNo, uint32) bool {
	return true
}

func (c *localCopy) Takes(blocks []dedup.Block) (bytes int64) {
	for i := range blocks {
		bytes += int64(len(blocks[i].Data))
	}
	return bytes
}

func (c *localCopy) UnmapPart(_ vol.BlockNo, count uint32) uint32 { return count }

func (c *localCopy) AdmitUnmap(vol.BlockNo, uint32) bool   { return true }
func (c *localCopy) UnmapGrows(vol.BlockNo, uint32) bool   { return false }
func (c *localCopy) AdmitSnapshot() error                  { return nil }
func (c *localCopy) AdmitRollback(vol.ID) error            { return nil }
func (c *localCopy) AdmitState() bool                      { return true }
func (c *localCopy) Admit(vol.BlockNo, []dedup.Block) bool { return true }
func (c *localCopy) Grows(vol.BlockNo, []dedup.Block) bool { return false }
func (c *localCopy) Encroaches(int64) bool                 { return false }
func (c *localCopy) Unreadable(vol.BlockNo, uint32) bool   { return false }
func (c *localCopy) Reserved() bool                        { return false }
func (c *localCopy) SnapshotTakes() int64                  { return 0 }

func (c *localCopy) TryRead(off uint64, dst []byte) bool {
	return c.s.w.storeRandom.chance(0.5) && c.read(off, dst) == nil
}

func (c *localCopy) Read(_ context.Context, off uint64, dst []byte) error {
	c.s.ioWait()
	return c.read(off, dst)
}

func (c *localCopy) read(off uint64, dst []byte) error {
	return c.with(func(v *diskVolume) error {
		for len(dst) > 0 {
			no, in := vol.BlockNo(off/dedup.BlockSize), off%dedup.BlockSize
			n := min(uint64(len(dst)), dedup.BlockSize-in)
			x := v.at[no]
			switch {
			case x == nil:
				clear(dst[:n])
			case x.rotten:
				return &lsfs.CorruptError{BID: x.id, Volume: c.id, Block: no, Fingerprint: x.fp, What: "block"}
			default:
				plain, _, err := x.decode()
				if err != nil {
					return err
				}
				copy(dst[:n], plain[in:])
			}
			dst, off = dst[n:], off+n
		}
		return nil
	})
}

func (c *localCopy) Fingerprints(_ context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error {
	c.s.look()
	return c.with(func(v *diskVolume) error {
		for i := range dst {
			dst[i] = dedup.Fingerprint{}
			if x := v.at[start+vol.BlockNo(i)]; x != nil {
				dst[i] = x.fp
			}
		}
		return nil
	})
}

func (c *localCopy) ReadOld(ctx context.Context, start vol.BlockNo, count uint32) error {
	return c.Fingerprints(ctx, start, make([]dedup.Fingerprint, count))
}

func (c *localCopy) Extents(_ context.Context, start, end vol.BlockNo, dst []lsfs.Extent) ([]lsfs.Extent, error) {
	dst = dst[:0]
	err := c.with(func(v *diskVolume) error {
		for no := start; no < end; no++ {
			mapped := v.at[no] != nil
			if n := len(dst); n > 0 && dst[n-1].Mapped == mapped {
				dst[n-1].Blocks++
			} else if n == cap(dst) {
				break
			} else {
				dst = append(dst, lsfs.Extent{Blocks: 1, Mapped: mapped})
			}
		}
		return nil
	})
	return dst, err
}

func (c *localCopy) EmptyChunks(_ context.Context, chunks vol.Chunks) (empty vol.Chunks, err error) {
	err = c.with(func(v *diskVolume) error {
		var mapped []uint32
		for no := range v.at {
			mapped = append(mapped, uint32(no/wire.ChunkBlocks))
		}
		empty = chunks.Without(vol.ChunksOf(mapped...))
		return nil
	})
	c.s.look() // after it: the answer gets old
	c.s.meddle()
	return empty, err
}

func (c *localCopy) UnsharedChunks(_ context.Context, snapshot vol.ID) (vol.Chunks, error) {
	c.s.look()
	c.s.meddle()
	var list []uint32
	err := c.with(func(v *diskVolume) error {
		x := c.s.disk.snaps[snapshot]
		if x == nil {
			return lsfs.ErrNoVolume
		}
		for no := range vol.BlockNo(v.blocks) {
			if v.at[no] != x.at[no] {
				list = append(list, uint32(no/wire.ChunkBlocks))
			}
		}
		return nil
	})
	return vol.ChunksOf(list...), err
}

// Meta is in RAM, also where the store has failed.
func (c *localCopy) Meta() lsfs.Meta {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	if v := c.s.disk.volumes[c.id]; v != nil {
		return v.meta
	}
	return lsfs.Meta{}
}

func (c *localCopy) SetMeta(ctx context.Context, m lsfs.Meta) error {
	return c.s.do(ctx, func(d *disk) error {
		v := d.volumes[c.id]
		if v == nil {
			return lsfs.ErrNoVolume
		}
		if n := c.s.open[c.id]; n > 0 {
			c.s.w.fail("W2: node %d writes back how far its copy of volume %d reaches, and has %d operations under way",
				c.s.p.id, c.id, n)
		}
		if m.Promised < v.highest {
			c.s.w.fail("I4: node %d volume %d: the promise went back from %d to %d", c.s.p.id, c.id, v.highest,
				m.Promised)
		}
		v.highest = m.Promised
		v.meta = m
		return nil
	})
}

func (c *localCopy) ChangedChunks(_ context.Context, since vol.Seq) (vol.Chunks, error) {
	c.s.look()
	c.s.meddle()
	defer c.s.meddle()
	var list []uint32
	err := c.with(func(v *diskVolume) error {
		for k, s := range v.versions {
			if s > since && (vol.BlockNo(k)*wire.ChunkBlocks >= lsfs.AnnexStart ||
				uint64(k)*wire.ChunkBlocks < v.blocks) {
				list = append(list, k)
			}
		}
		return nil
	})
	return vol.ChunksOf(list...), err
}

func (c *localCopy) ChunkVersions(_ context.Context, first uint32, dst []vol.Seq) error {
	c.s.look()
	return c.with(func(v *diskVolume) error {
		for i := range dst {
			dst[i] = v.versions[first+uint32(i)]
		}
		return nil
	})
}

func (c *localCopy) Repair(ctx context.Context, no vol.BlockNo, b dedup.Block) error {
	if err := dedup.Verify(&b); err != nil {
		return err
	}
	good := c.s.w.texts.of(&b)
	return c.s.do(ctx, func(d *disk) error {
		v := d.volumes[c.id]
		if x := d.snaps[c.id]; x != nil {
			v = x.diskVolume
		}
		if v == nil {
			return lsfs.ErrNoVolume
		}
		if x := v.at[no]; x != nil && x.fp == b.Fingerprint {
			x.text, x.sum, x.rotten = good, b.Sum, false
			if d.contents[x.fp] == nil {
				d.contents[x.fp] = x
			}
		}
		return nil
	})
}

func (c *localCopy) RepairChosen(ctx context.Context, start vol.BlockNo, index []uint32, donor lsfs.Donor) (n int,
	err error) {
	var list []lsfs.Wanted
	if err := c.with(func(v *diskVolume) error {
		for _, i := range index {
			no := start + vol.BlockNo(i)
			if x := v.at[no]; x != nil && x.rotten {
				at := lsfs.Place{Volume: c.id, Start: no, Blocks: 1}
				list = append(list, lsfs.Wanted{Fingerprint: x.fp, Places: []lsfs.Place{at}})
			}
		}
		return nil
	}); err != nil {
		return 0, err
	}
	donor(ctx, list)
	for _, w := range list {
		if w.Err == nil && c.Repair(ctx, w.Places[0].Start, w.Block) == nil {
			n++
		}
	}
	return n, nil
}

func (c *localCopy) PinAt(no vol.BlockNo, fp *dedup.Fingerprint) (id lsfs.BID, ok bool) {
	err := c.with(func(v *diskVolume) error {
		x := v.at[no]
		if ok = x != nil && x.fp == *fp; ok {
			x.pins++
			id = x.id
		}
		return nil
	})
	return id, ok && err == nil
}

func (c *localCopy) GiveUp(ctx context.Context, no vol.BlockNo, fp dedup.Fingerprint, _ lsfs.Loss) (bool, error) {
	again := false
	err := c.s.do(ctx, func(d *disk) error {
		v := d.volumes[c.id]
		if x := d.snaps[c.id]; x != nil {
			v = x.diskVolume
		}
		if v == nil {
			return lsfs.ErrNoVolume
		}
		x, equal := v.at[no], d.contents[fp]
		again = x == nil || x.fp != fp || equal != nil && !equal.rotten
		if x != nil && x.fp == fp && again {
			x.text, x.sum, x.rotten = equal.text, equal.sum, false
		}
		return nil
	})
	return again, err
}
