package lsfs

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// The explorer drives a store by one goroutine, without the background ones whose
// moments are chance, so that a seed is one history of writes and flushes. Cleaning,
// trimming and checkpoints are steps like any other, and a checkpoint may be cut by
// one step and written by a later one.

// site is the model of a store: volumes by id. A volume is never changed in place.
type site struct {
	vols  map[vol.ID]*siteVolume
	snaps map[vol.ID]*siteVolume // content of snapshots, without an annex
	last  vol.ID
}

// siteVolume is what callers see of a volume: numbers of stock blocks (0: a hole),
// chunk versions, meta.
type siteVolume struct {
	part [2]sitePart // the volume, its annex
	meta Meta
}

type sitePart struct {
	blocks   []uint16
	versions []vol.Seq
}

// annexExplored is how much of each annex the explorer uses.
const annexExplored = 1100

func newSiteVolume(blocks uint64, replica [16]byte) *siteVolume {
	v := &siteVolume{meta: Meta{Replica: replica}}
	v.part[0] = sitePart{make([]uint16, blocks), make([]vol.Seq, (blocks+ChunkBlocks-1)/ChunkBlocks)}
	v.part[1] = sitePart{make([]uint16, annexExplored), make([]vol.Seq, (annexExplored+ChunkBlocks-1)/ChunkBlocks)}
	return v
}

func (v *siteVolume) clone() *siteVolume {
	c := *v
	for i := range c.part {
		c.part[i] = sitePart{slices.Clone(v.part[i].blocks), slices.Clone(v.part[i].versions)}
	}
	return &c
}

// partOf splits a block number into the part and the place in it.
func partOf(b vol.BlockNo) (int, uint64) {
	if AnnexStart <= b {
		return 1, uint64(b - AnnexStart)
	}
	return 0, uint64(b)
}

func partStart(i int) vol.BlockNo { return vol.BlockNo(i) * AnnexStart }

func (v *siteVolume) put(start vol.BlockNo, nums []uint16, seq vol.Seq) {
	i, at := partOf(start)
	p := &v.part[i]
	copy(p.blocks[at:], nums)
	for c := at >> chunkShift; c <= (at+uint64(len(nums))-1)>>chunkShift; c++ {
		p.versions[c] = seq
	}
}

// unmap clears n blocks. Chunks that hold none of them keep their versions; a leaf that
// lies wholly inside counts as one, and so does every chunk of a copy that is being filled.
func (v *siteVolume) unmap(start vol.BlockNo, n uint64, seq vol.Seq) {
	if v.meta.Inconsistent {
		v.put(start, make([]uint16, n), seq)
		return
	}
	i, at := partOf(start)
	p := &v.part[i]
	for from := at; from < at+n; {
		to := min(at+n, pages.NextSpan(from, pages.WordShift))
		if from%format.WordsPerPage != 0 || to != pages.NextSpan(from, pages.WordShift) {
			to = min(at+n, pages.NextSpan(from, chunkShift))
		}
		if slices.ContainsFunc(p.blocks[from:to], func(b uint16) bool { return b != 0 }) {
			v.put(start+vol.BlockNo(from-at), make([]uint16, to-from), seq)
		}
		from = to
	}
}

func (v *siteVolume) resize(n uint64) {
	p := &v.part[0]
	blocks, versions := make([]uint16, n), make([]vol.Seq, (n+ChunkBlocks-1)/ChunkBlocks)
	copy(blocks, p.blocks)
	copy(versions, p.versions)
	v.part[0] = sitePart{blocks, versions}
}

// with gives the model in which volume id is v; nil takes it away.
func (m *site) with(id vol.ID, v *siteVolume) *site {
	n := &site{maps.Clone(m.vols), m.snaps, max(m.last, id)}
	if v == nil {
		delete(n.vols, id)
	} else {
		n.vols[id] = v
	}
	return n
}

// withSnapshot is the same for snapshots.
func (m *site) withSnapshot(id vol.ID, v *siteVolume) *site {
	n := &site{m.vols, map[vol.ID]*siteVolume{}, max(m.last, id)}
	maps.Copy(n.snaps, m.snaps)
	if v == nil {
		delete(n.snaps, id)
	} else {
		n.snaps[id] = v
	}
	return n
}

func (m *site) ids() []vol.ID { return slices.Sorted(maps.Keys(m.vols)) }

// stockBlock is a block that the explorer writes, reduced once for all.
type stockBlock struct {
	plain []byte
	block dedup.Block
}

const stockBlocks = 48

var stock = sync.OnceValue(func() []stockBlock {
	list := make([]stockBlock, stockBlocks+1)
	red := dedup.NewReducer(testKey)
	list[0].plain = make([]byte, dedup.BlockSize)
	for n := uint64(1); n <= stockBlocks; n++ {
		b := &list[n]
		switch n % 4 {
		case 0:
			b.plain = noise(n)
		case 1:
			b.plain = pattern(n)
		default:
			b.plain = small(n)
		}
		enc, data := red.Encode(make([]byte, 0, 2*dedup.EncodeRoom), b.plain, true)
		b.block = dedup.Block{Fingerprint: red.Fingerprint(b.plain), Encoding: enc, Data: data, Sum: dedup.Sum(data)}
	}
	return list
})

// driver runs steps on an open store and keeps the model beside it.
type driver struct {
	rng     *rand.Rand
	s       *Store
	images  []*devicetest.Image
	tape    *devicetest.Tape // nil: nothing is recorded
	models  []*site          // after each change that was issued; the last acknowledged is acked
	acked   int
	pins    map[uint16]BID // blocks held by a pin
	tight   bool           // checkpoints are also cut at moments where that is rare
	inside  int64          // checkpoints that were cut inside of an operation
	big     bool           // writes are larger: to get around the log sooner
	cold    bool           // all that moves is cold
	lax     *rand.Rand     // nil: no operation is relaxed. Its own, so that a seed is the history that it was
	claims  *rand.Rand     // nil: batches have neither tasks nor snapshots. Its own too
	current string         // what runs, for messages
	done    []string

	// Steps between two writes of a checkpoint or of the cleaner.
	meddler  *rand.Rand // nil: there are none
	apart    bool       // the goroutine of the driver writes to a stream, and holds no lock but its own
	cleaning bool       // a segment, which is one at a time
	writing  bool       // a checkpoint, the same
	helping  atomic.Bool
	meddled  int
	trouble  error
}

var errFull = errors.New("the pool of the explorer is full")

func explorerConfig(images []*devicetest.Image) Config {
	c := Config{
		Key: testKey, L1Bytes: 1 << 20, MetadataBytes: 8 << 20, IndexBytes: 64 << 10, CheckpointInterval: 1 << 40,
		OpenDevice: func(path string) (device.Device, error) {
			for _, m := range images {
				if m.Path() == path {
					return m, nil
				}
			}
			return nil, fmt.Errorf("no image %s", path)
		},
	}
	for _, m := range images {
		c.Devices = append(c.Devices, m.Path())
	}
	return c
}

// start opens the images. panicked is called if the store's goroutine panics.
func (d *driver) start(c Config, model *site, panicked func(any)) error {
	s, err := open(context.Background(), c)
	if err != nil {
		return err
	}
	s.rooms().cleaner.packing.eager = d.cold
	if d.tight = c.portions != (portions{}); d.tight && d.rng.IntN(3) == 0 {
		s.parentsMax = uint32(2 + d.rng.IntN(8))
	}
	d.s, d.models, d.acked, d.pins, d.done = s, []*site{model}, 0, map[uint16]BID{}, nil
	if _, err := s.takeOver(); err != nil {
		return err
	}
	s.running.Go(func() {
		defer func() {
			if p := recover(); p != nil {
				panicked(p)
				panic(p)
			}
		}()
		s.committer()
	})
	return core{s}.eachEntryPage(nil, func(first BID, page []byte) {
		for i := range format.EntriesPerPage {
			if e := format.EntryAt(page, i); format.EntryAddr(e) != 0 {
				fp := dedup.Fingerprint(e[:32])
				s.index.Insert(&fp, uint64(first)+uint64(i))
			}
		}
	})
}

// abandon ends the store as a power cut would: nothing more is written.
func (d *driver) abandon() {
	s := d.s
	s.queue.mu.Lock()
	s.queue.closed = true
	s.queue.head, s.queue.tail = nil, nil // what waits for room waits for ever
	s.queue.wake.Broadcast()
	s.queue.mu.Unlock()
	s.running.Wait()
	s.free()
	d.s = nil
}

func (d *driver) model() *site { return d.models[len(d.models)-1] }

// issue adds the models of changes that are about to be made, in order.
func (d *driver) issue(models ...*site) {
	d.models = append(d.models, models...)
	d.mark()
}

func (d *driver) mark() {
	if d.tape != nil {
		d.tape.Stamp = [2]int{d.acked, len(d.models) - 1}
	}
}

// alone performs f with the committing role.
func (d *driver) alone(f func()) {
	d.helped(func() {
		d.s.enter()
		f()
		for d.s.runOnce() {
		}
		d.s.leave()
	})
}

// helped calls f. At the edge of a full pool the committer goes on only when the cut checkpoint is written, so a helper
// writes it if f takes longer than a second.
func (d *driver) helped(f func()) {
	ended := make(chan struct{})
	var helper sync.WaitGroup
	helper.Go(func() {
		for {
			select {
			case <-ended:
				return
			case <-time.After(time.Second):
				d.helping.Store(true)
				_ = d.writeCheckpoint()
				d.helping.Store(false)
			}
		}
	})
	f()
	close(ended)
	helper.Wait()
}

// run commits operations, in one batch if they fit one.
func (d *driver) run(ops ...*Op) error {
	var failed error
	left := len(ops)
	before := len(d.models) - 1 - len(ops)
	firm := 0
	d.alone(func() {
		for _, op := range ops {
			op.Relaxed = d.lax != nil && d.lax.IntN(4) > 0
			op.Done = func(_ *Op, err error) {
				left--
				if failed = errors.Join(failed, err); failed == nil {
					if before++; !op.Relaxed || op.Kind != OpWrite && op.Kind != OpCopy {
						firm = before
					}
				}
			}
			enqueue(d.s, op)
		}
	})
	if left > 0 || errors.Is(failed, ErrNoSpace) {
		return errFull
	}
	if d.lax != nil && d.lax.IntN(8) == 0 {
		failed = errors.Join(failed, d.s.log.flush.now())
		firm = before
	}
	d.acked = max(d.acked, firm)
	d.mark()
	return failed
}

func (d *driver) task(t *task) error {
	op := t.op()
	var failed error
	left := 1
	op.Done = func(_ *Op, err error) { left, failed = 0, err }
	d.alone(func() { enqueue(d.s, op) })
	if left > 0 {
		return errFull
	}
	if failed == nil {
		d.acked = len(d.models) - 1
		d.mark()
	}
	return failed
}

// meddling is a device that lets a driver take a step after a write.
type meddling struct {
	*devicetest.Image
	d **driver
}

func (m meddling) ReadAt(p []byte, off int64) error {
	err := m.Image.ReadAt(p, off)
	if d := *m.d; err == nil && d != nil && len(p) == format.SegmentMin && d.cleaning {
		d.meddle()
	}
	return err
}

func (m meddling) WriteAt(p []byte, off int64) error {
	err := m.Image.WriteAt(p, off)
	if d := *m.d; err == nil && d != nil && off >= format.SuperblockArea && d.beside(m.Path(), off) {
		d.meddle()
	}
	return err
}

// beside says whether a place belongs to a stream beside the log.
func (d *driver) beside(path string, off int64) bool {
	if d.helping.Load() || !d.apart {
		return false
	}
	d.s.mu.RLock()
	defer d.s.mu.RUnlock()
	for _, m := range d.s.segs.Disks() {
		if m.Path() == path {
			seg := d.s.segs.At(m.First + uint32((off-format.SuperblockArea)/int64(d.s.segs.Bytes)))
			return seg.State() == disks.SegmentOpen && seg.Stream() != streamLog
		}
	}
	return false
}

// meddle takes a random step now and then, if there is room for its changes without a checkpoint.
func (d *driver) meddle() {
	s := d.s
	if d.meddler == nil || !d.apart || d.helping.Load() || d.trouble != nil || d.meddler.IntN(3) > 0 ||
		s.segs.Free() <= s.reserve()+4 || s.tight() || s.dirtyHard/2 < s.pg.DirtyPages()+s.ckpt.pages.Left() {
		return
	}
	d.apart = false
	d.meddled++
	d.done = append(d.done, "(")
	d.trouble = d.step()
	d.done = append(d.done, ")")
	d.apart = true
}

// between lets steps be taken while f writes.
func (d *driver) between(what *bool, f func()) error {
	if *what {
		return nil
	}
	was := d.apart
	*what, d.apart = true, !d.cleaning && !d.writing
	f()
	*what, d.apart = false, was
	err := d.trouble
	if !d.cleaning && !d.writing {
		d.trouble = nil
	}
	return cmp.Or(err, d.s.Failure())
}

// finishCheckpoint writes the checkpoint that is cut, if one is.
func (d *driver) finishCheckpoint() error {
	return d.between(&d.writing, func() { _ = d.writeCheckpoint() })
}

func (d *driver) writeCheckpoint() error {
	select {
	case <-d.s.ckpt.start:
		if d.s.ckpt.content.Progress > 0 {
			d.inside++
		}
		d.s.ckpt.writeCut()
	default:
	}
	return d.s.Failure()
}

// soon makes a checkpoint due as soon as one more page is dirty, or a few: in the middle of what comes next.
func (d *driver) soon() error {
	err := d.finishCheckpoint()
	d.s.enter()
	d.s.dirtySoft = d.s.pg.DirtyPages() + 1 + d.rng.Int64N(1<<d.rng.IntN(4))
	d.s.leave()
	return err
}

func (d *driver) cutCheckpoint() {
	d.alone(func() {
		c := &d.s.ckpt
		c.mu.Lock()
		running := c.running
		c.mu.Unlock()
		if !running {
			d.s.ckpt.beginCut(d.s.log.position(), 0)
		}
	})
}

func (d *driver) checkpoint() error {
	if err := d.finishCheckpoint(); err != nil {
		return err
	}
	d.cutCheckpoint()
	return d.finishCheckpoint()
}

// tier moves blocks from flash to capacity, or some of those that are there back.
func (d *driver) tier() error {
	s := d.s
	if n := coldest(s); n != format.NoSegment && d.rng.IntN(3) > 0 {
		d.helped(func() { s.rooms().cleaner.empty(n, toDemote) })
		return s.Failure()
	}
	var hot []BID
	err := core{s}.eachEntryPage(nil, func(first BID, page []byte) {
		for i := range format.EntriesPerPage {
			e := format.EntryAt(page, i)
			if a := format.EntryAddr(e); a != 0 && s.segs.ClassOf(a.Segment()) == disks.Capacity && d.rng.IntN(4) == 0 &&
				len(hot) < 40 {
				hot = append(hot, identityAt(first, i, e))
			}
		}
	})
	if err != nil {
		return err
	}
	// Blocks that cannot be read stay.
	_, _ = core{s}.readBlocks(context.Background(), hot,
		func(rc *readContext, l *located, stored []byte) error {
			s.heat.want(rc, l, stored)
			return nil
		})
	d.helped(func() { s.rooms().tiers.promote() })
	return s.Failure()
}

func (d *driver) clean(need bool) error {
	if d.cleaning {
		return nil
	}
	if d.s.segs.Tiered() && !need && d.rng.IntN(3) > 0 {
		return d.tier()
	}
	if d.cold && !need {
		d.alone(func() { _ = (core{d.s}).turnLog() })
		return d.between(&d.cleaning, func() { chill(d.s, 4, len(d.done)%2 == 0) })
	}
	if n, ok := d.s.rooms().cleaner.victim(need); ok {
		return d.between(&d.cleaning, func() { d.helped(func() { d.s.rooms().cleaner.empty(n, toClean) }) })
	}
	return d.s.Failure()
}

// room makes sure that operations need not wait for the cleaner.
func (d *driver) room() error {
	for try := 0; d.s.segs.Free() <= d.s.reserve()+2; try++ {
		if try == 6 {
			return errFull
		}
		if err := d.clean(true); err != nil {
			return err
		}
		for range 3 {
			if err := d.checkpoint(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (d *driver) trimAll() error {
	var todo []*Volume
	d.s.mu.RLock()
	for _, v := range d.s.volumes {
		if v.wasteful() {
			todo = append(todo, v)
		}
	}
	for _, n := range d.s.snapshots {
		if n.content.wasteful() {
			todo = append(todo, &n.content)
		}
	}
	d.s.mu.RUnlock()
	slices.SortFunc(todo, func(a, b *Volume) int { return cmp.Compare(a.id, b.id) })
	for _, v := range todo {
		if err := newTrimmer(d.s).trim(v); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) pick() vol.ID {
	ids := d.model().ids()
	return ids[d.rng.IntN(len(ids))]
}

// place picks a range of a volume of at most n blocks, often at the border of a leaf.
func (d *driver) place(v *siteVolume, annex bool, n int) (vol.BlockNo, int) {
	i := 0
	if annex {
		i = 1
	}
	size := len(v.part[i].blocks)
	at := d.rng.IntN(size)
	switch d.rng.IntN(4) {
	case 0:
		at = at &^ (format.WordsPerPage - 1)
	case 1:
		at = min(at, 12) // places that are written again and again
	case 2:
		if d.tight {
			at = min(at|(format.WordsPerPage-1), size-1) // and on into the next leaf
		}
	}
	return partStart(i) + vol.BlockNo(at), min(n, size-at)
}

// op makes an operation on a volume and what it makes of the volume.
func (d *driver) op(m *site, id vol.ID) (*Op, *siteVolume) {
	rng := d.rng
	v := m.vols[id].clone()
	op := &Op{Volume: id, ID: vol.OpID{Epoch: v.meta.Durable.Epoch, Seq: v.meta.Durable.Seq + 1}}
	if op.ID.Epoch == 0 {
		op.ID.Epoch = 1
	}
	most := 6
	if d.big {
		most = 40
	}
	switch k := rng.IntN(20); {
	case k < 9:
		start, n := d.place(v, false, 1+rng.IntN(most))
		d.fill(op, v, OpWrite, start, n)
	case k < 11:
		start, n := d.place(v, rng.IntN(3) == 0, 1+rng.IntN(most))
		d.fill(op, v, OpCopy, start, n)
	case k < 14:
		n := d.long([]int{1 + rng.IntN(8), 1 + rng.IntN(600), 512, 1200}[rng.IntN(4)])
		start, n := d.place(v, rng.IntN(3) == 0, n)
		op.Kind, op.Start, op.Count = OpUnmap, start, uint32(n)
		switch {
		case start == AnnexStart && n == annexExplored:
			op.Count = 3 * unmapSlice // to be applied in slices
			v.unmap(start, uint64(n), op.ID.Seq)
		case k == 13:
			op.Kind = OpClear
			v.put(start, make([]uint16, n), op.ID.Seq)
		default:
			v.unmap(start, uint64(n), op.ID.Seq)
		}
	case k < 18:
		from := id
		if rng.IntN(2) == 0 {
			from = d.pickOf(m)
		}
		n := d.long([]int{1 + rng.IntN(20), 512, 1 + rng.IntN(700), 1100}[rng.IntN(4)])
		start, n := d.place(v, rng.IntN(3) == 0, n)
		src, annex := m.vols[from], rng.IntN(3) == 0
		if k == 17 && annex && len(m.snaps) > 0 { // as after a missed rollback
			from = slices.Max(slices.Collect(maps.Keys(m.snaps)))
			src, annex = m.snaps[from], false
		}
		srcStart, n := d.place(src, annex, n)
		op.Kind, op.Start, op.Count, op.Source, op.SourceStart = OpClone, start, uint32(n), from, srcStart
		if k == 17 {
			op.Kind = OpReclone
		}
		i, at := partOf(srcStart)
		v.put(start, slices.Clone(src.part[i].blocks[at:at+uint64(n)]), op.ID.Seq)
	case k == 18:
		op.Kind = OpEpoch
		op.ID.Epoch++
		v.meta.EpochLog = append(slices.Clone(v.meta.EpochLog), op.ID)
	default:
		op.Kind, op.State = OpState, fmt.Appendf(nil, "state %d", rng.Uint32())
		v.meta.State = op.State
	}
	if !op.Kind.Aside() {
		v.meta.Durable = op.ID
	}
	return op, v
}

// claim returns a task or a snapshot for a batch, and the model after it.
func (d *driver) claim(m *site) (*Op, *site) {
	ids, snaps := m.ids(), slices.Sorted(maps.Keys(m.snaps))
	id := ids[d.claims.IntN(len(ids))]
	v := m.vols[id].clone()
	switch k, blocks := d.claims.IntN(8), uint64(len(v.part[0].blocks)); {
	case k < 3 && len(snaps) <= 3:
		v.meta.Durable = vol.OpID{Epoch: max(1, v.meta.Durable.Epoch), Seq: v.meta.Durable.Seq + 1}
		op := &Op{Kind: OpSnapshot, Volume: id, Snapshot: m.last + 1, ID: v.meta.Durable}
		return op, m.with(id, v).withSnapshot(op.Snapshot, m.vols[id])
	case k < 5 && len(snaps) > 0:
		snap := snaps[d.claims.IntN(len(snaps))]
		return (&task{kind: taskForget, volume: snap}).op(), m.withSnapshot(snap, nil)
	case k == 5 && blocks > 200:
		v.resize(blocks - 100)
		return (&task{kind: taskResize, volume: id, blocks: blocks - 100}).op(), m.with(id, v)
	}
	v.meta.Inconsistent = !v.meta.Inconsistent
	v.meta.Durable.Seq += vol.Seq(d.claims.IntN(3))
	return (&task{kind: taskMeta, volume: id, meta: &v.meta}).op(), m.with(id, v)
}

// long makes more of n blocks now and then, where that is more than one slice.
func (d *driver) long(n int) int {
	if d.tight && d.rng.IntN(3) == 0 {
		return 1100 + n
	}
	return n
}

func (d *driver) pickOf(m *site) vol.ID {
	ids := m.ids()
	return ids[d.rng.IntN(len(ids))]
}

// fill makes a write or a copy of random stock blocks, some of them by reference.
func (d *driver) fill(op *Op, v *siteVolume, kind OpKind, start vol.BlockNo, n int) {
	op.Kind, op.Start, op.Count = kind, start, uint32(n)
	if kind == OpCopy {
		op.ID.Seq = vol.Seq(1 + d.rng.Uint64N(100))
	}
	few := stockBlocks
	if d.rng.IntN(2) == 0 {
		few = 6
	}
	nums := make([]uint16, n)
	for i := range nums {
		if d.rng.IntN(8) == 0 {
			op.Blocks, op.Pinned = append(op.Blocks, dedup.Block{}), append(op.Pinned, 0)
			continue
		}
		nums[i] = uint16(1 + d.rng.IntN(few))
		b, bid := stock()[nums[i]].block, BID(0)
		if held := d.pins[nums[i]]; held != 0 && d.rng.IntN(2) == 0 {
			delete(d.pins, nums[i])
			b.Data, bid = nil, held
		} else if d.rng.IntN(3) > 0 {
			if found, ok := d.s.Pin(&b.Fingerprint); ok {
				b.Data, bid = nil, found
			}
		}
		op.Blocks, op.Pinned = append(op.Blocks, b), append(op.Pinned, bid)
	}
	v.put(start, nums, op.ID.Seq)
}

// step does one random thing. errFull says that this pool cannot go on.
func (d *driver) step() error {
	if err := d.room(); err != nil {
		return err
	}
	rng, m := d.rng, d.model()
	say := func(text string, args ...any) {
		d.current = fmt.Sprintf(text, args...)
		d.done = append(d.done, d.current)
	}
	k := rng.IntN(70)
	if d.s.segs.Tiered() && rng.IntN(4) == 0 {
		k = 50 // clean
	}
	if d.tight && rng.IntN(2) == 0 {
		if err := d.soon(); err != nil {
			return err
		}
		m = d.model()
		k = 12 + k%22 // mostly operations, many of them in batches
	}
	if len(m.vols) == 0 {
		k = 40
	}
	switch {
	case k < 24:
		op, v := d.op(m, d.pick())
		say("%d of volume %d at %d+%d from %d at %d, seq %d", op.Kind, op.Volume, op.Start, op.Count, op.Source,
			op.SourceStart, op.ID.Seq)
		d.issue(m.with(op.Volume, v))
		return d.run(op)
	case k < 32:
		var ops []*Op
		for range 2 + rng.IntN(3) {
			op, v := d.op(m, d.pickOf(m))
			m = m.with(op.Volume, v)
			d.models = append(d.models, m)
			ops = append(ops, op)
			if d.claims != nil && d.claims.IntN(2) == 0 {
				op, m = d.claim(m)
				d.models = append(d.models, m)
				ops = append(ops, op)
			}
		}
		say("batch of %d", len(ops))
		d.mark()
		return d.run(ops...)
	case k < 36:
		say("checkpoint")
		return d.checkpoint()
	case k < 38:
		say("cut")
		d.cutCheckpoint()
		return nil
	case k < 40:
		say("finish checkpoint")
		return d.finishCheckpoint()
	case k < 42:
		if len(m.vols) > 2 {
			return nil
		}
		id, blocks := m.last+1, 100+rng.Uint64N(1500)
		say("create %d of %d", id, blocks)
		r := [16]byte{byte(id), 1}
		d.issue(m.with(id, newSiteVolume(blocks, r)))
		return d.task(&task{kind: taskCreate, volume: id, blocks: blocks, replica: r})
	case k < 44:
		if len(m.vols) < 2 {
			return nil
		}
		id := d.pick()
		say("delete %d", id)
		d.issue(m.with(id, nil))
		return d.task(&task{kind: taskDelete, volume: id})
	case k < 47:
		id := d.pick()
		v := m.vols[id].clone()
		blocks := 100 + rng.Uint64N(1500)
		if uint64(len(v.part[0].blocks)) < blocks {
			if err := d.trimAll(); err != nil {
				return err
			}
		}
		say("resize %d to %d", id, blocks)
		v.resize(blocks)
		d.issue(m.with(id, v))
		return d.task(&task{kind: taskResize, volume: id, blocks: blocks})
	case k < 50:
		id := d.pick()
		v := m.vols[id].clone()
		v.meta.Promised++
		v.meta.Inconsistent = rng.IntN(2) == 0
		v.meta.SyncFrom = vol.OpID{Epoch: vol.Epoch(rng.IntN(9)), Seq: vol.Seq(rng.IntN(99))}
		if rng.IntN(4) == 0 {
			v.meta.Durable.Seq += 5
			v.meta.EpochLog = nil
		}
		say("meta of %d", id)
		d.issue(m.with(id, v))
		return d.task(&task{kind: taskMeta, volume: id, change: func(p *Meta) { *p = v.meta }})
	case k < 53:
		say("clean")
		return d.clean(rng.IntN(2) == 0)
	case k < 55:
		say("trim")
		return d.trimAll()
	case k < 57:
		n := uint16(1 + rng.IntN(6))
		if _, ok := d.pins[n]; !ok {
			if bid, ok := d.s.Pin(&stock()[n].block.Fingerprint); ok {
				say("pin %d", n)
				d.pins[n] = bid
			}
		}
		if d.pins[n] == 0 || rng.IntN(3) == 0 {
			return nil
		}
		// Nothing refers to it any more: it lives by the pin, over a checkpoint.
		say("unmap all, and checkpoint")
		for _, id := range m.ids() {
			for i := range m.vols[id].part {
				m = d.model()
				v := m.vols[id].clone()
				op := &Op{Kind: OpUnmap, Volume: id, ID: vol.OpID{Epoch: max(1, v.meta.Durable.Epoch),
					Seq: v.meta.Durable.Seq + 1}, Start: partStart(i), Count: uint32(len(v.part[i].blocks))}
				v.unmap(op.Start, uint64(op.Count), op.ID.Seq)
				v.meta.Durable = op.ID
				d.issue(m.with(id, v))
				if err := d.run(op); err != nil {
					return err
				}
			}
		}
		return d.checkpoint()
	case k < 58:
		for n, bid := range d.pins {
			say("unpin %d", n)
			d.s.Unpin(bid)
			delete(d.pins, n)
			d.alone(func() {})
			break
		}
		return nil
	case k < 60:
		if len(m.snaps) > 3 {
			return nil
		}
		id, snap := d.pick(), m.last+1
		was, v := m.vols[id], m.vols[id].clone()
		op := &Op{Kind: OpSnapshot, Volume: id, Snapshot: snap, ID: vol.OpID{Epoch: max(1, v.meta.Durable.Epoch),
			Seq: v.meta.Durable.Seq + 1}}
		v.meta.Durable = op.ID
		say("snapshot %d of %d", snap, id)
		d.issue(m.with(id, v).withSnapshot(snap, was))
		return d.run(op)
	case k < 62:
		for _, snap := range slices.Sorted(maps.Keys(m.snaps)) {
			say("delete snapshot %d", snap)
			d.issue(m.withSnapshot(snap, nil))
			return d.task(&task{kind: taskForget, volume: snap})
		}
		return nil
	case k < 66:
		// The next writes of these blocks store them again.
		say("forget some fingerprints")
		for n := 1; n <= stockBlocks; n++ {
			if rng.IntN(2) == 0 {
				unindex(d.s, &stock()[n].block.Fingerprint)
			}
		}
		return nil
	case k < 68:
		say("merge duplicates")
		if err := mergePass(context.Background(), d.s, &mapCatalogue{}); !errors.Is(err, errCrowded) {
			return err
		}
		return nil
	default:
		id := d.pick()
		for i, n := range m.vols[id].part[0].blocks {
			if n != 0 {
				say("repair block %d of %d", i, id)
				return d.s.Volume(id).Repair(context.Background(), vol.BlockNo(i), stock()[n].block)
			}
		}
		return nil
	}
}

// reader compares stores with models. Its buffers are kept from store to store.
type reader struct {
	buf      []byte
	extents  []Extent
	versions []vol.Seq
}

func newReader() *reader {
	return &reader{buf: make([]byte, 1<<20), extents: make([]Extent, 0, 64)}
}

// find says which of the models the store holds, the newest first.
func (r *reader) find(s *Store, models []*site) (int, error) {
	var why error
	for i := len(models) - 1; i >= 0; i-- {
		err := r.compare(s, models[i])
		if err == nil {
			return i, nil
		}
		why = errors.Join(why, fmt.Errorf("not change %d: %w", i, err))
	}
	return 0, why
}

func sameMeta(a, b *Meta) bool {
	return a.Replica == b.Replica && a.Promised == b.Promised && a.Durable == b.Durable &&
		a.Inconsistent == b.Inconsistent && a.SyncFrom == b.SyncFrom &&
		slices.Equal(a.EpochLog, b.EpochLog) && bytes.Equal(a.State, b.State)
}

// compare reads everything that a model speaks of.
func (r *reader) compare(s *Store, m *site) error {
	if ids, want := s.Volumes(), m.ids(); !slices.Equal(ids, want) {
		return fmt.Errorf("volumes %d, want %d", ids, want)
	}
	for id, want := range m.vols {
		meta := s.Volume(id).Meta()
		if got := s.Volume(id).Blocks(); !sameMeta(&meta, &want.meta) || got != uint64(len(want.part[0].blocks)) {
			return fmt.Errorf("volume %d has %d blocks and %+v, want %d and %+v", id, got, meta,
				len(want.part[0].blocks), want.meta)
		}
	}
	snaps := s.Snapshots(0)
	if len(snaps) != len(m.snaps) {
		return fmt.Errorf("%d snapshots, want %d", len(snaps), len(m.snaps))
	}
	for _, n := range snaps {
		want := m.snaps[n.ID()]
		if want == nil || n.Blocks() != uint64(len(want.part[0].blocks)) {
			return fmt.Errorf("snapshot %d of %d blocks, want %v", n.ID(), n.Blocks(), want != nil)
		}
		if err := r.comparePart(&n.content, &want.part[0], 0); err != nil {
			return fmt.Errorf("snapshot: %w", err)
		}
	}
	for id, want := range m.vols {
		v := s.Volume(id)
		for i := range want.part {
			if err := r.comparePart(v, &want.part[i], partStart(i)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *reader) comparePart(v *Volume, want *sitePart, start vol.BlockNo) error {
	ctx := context.Background()
	r.versions = append(r.versions[:0], want.versions...)
	if err := v.ChunkVersions(ctx, uint32(start>>chunkShift), r.versions); err != nil {
		return err
	}
	if !slices.Equal(r.versions, want.versions) {
		return fmt.Errorf("volume %d: versions from %d on are %d, want %d", v.id, start, r.versions, want.versions)
	}
	end := start + vol.BlockNo(len(want.blocks))
	for at := start; at < end; {
		list, err := v.Extents(ctx, at, end, r.extents)
		if err != nil {
			return err
		}
		for _, x := range list {
			nums := want.blocks[at-start:][:x.Blocks]
			if !x.Mapped {
				for i, n := range nums {
					if n != 0 {
						return fmt.Errorf("volume %d block %d is a hole, want %d", v.id, at+vol.BlockNo(i), n)
					}
				}
			}
			for x.Mapped && len(nums) > 0 {
				n := min(len(nums), len(r.buf)/dedup.BlockSize)
				if err := v.Read(ctx, uint64(at)*dedup.BlockSize, r.buf[:n*dedup.BlockSize]); err != nil {
					return err
				}
				for i, num := range nums[:n] {
					if num == 0 || !bytes.Equal(r.buf[i*dedup.BlockSize:][:dedup.BlockSize], stock()[num].plain) {
						return fmt.Errorf("volume %d block %d is not %d", v.id, at+vol.BlockNo(i), num)
					}
				}
				nums = nums[n:]
				at += vol.BlockNo(n)
			}
			at += vol.BlockNo(len(nums))
		}
	}
	return nil
}
