package lsfs

import (
	"cmp"
	"math/bits"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// striper writes the new blocks of a long commit to several disks at once. The log is on one disk at a time, so by
// itself it would limit writes to the rate of one disk, however many the pool has.
//
//	plan    before the batch is taken: decides, and opens a segment on each disk
//	write   after it is staged: each stripe gets a run of the blocks, and is flushed
//	        the commit follows, with the records and any blocks that no stripe had room for
//	learn   notes how long both steps took
//
// Pools with capacity disks have no stripes: a block's neighbours would reach those disks in different segments, and a
// read in order would seek. The striper belongs to the committing role.
type striper struct {
	room *room
	log  *logWriter
	all  [stripesMax]stripe
	turn int // of all, the last stripe that a plan has looked at

	trials  [stripeSizes]trial // by the size of a commit, in powers of two
	trial   *trial             // of the planned commit; nil: there was no choice
	planned []*stripe          // that it will use; none: only the log
}

// stripe is an open segment for new blocks beside the log.
type stripe struct {
	outlet
	buf  []byte // aligned staging, made at first use
	done chan error
}

const (
	// stripesMax bounds the RAM of the stripes, stripeMost each. The committing role cannot keep more disks busy.
	stripesMax = 8
	// stripeLeast and stripeMost bound the bytes of one write. Its header takes a page or more.
	stripeLeast, stripeMost = 256 << 10, commitTarget / 2
	// stripeSizes is the number of powers of two from two stripes of stripeLeast up to commitTarget.
	stripeSizes = 4
	// stripeSegments is the number of segments that the pool needs for each stripe: the cleaner cannot take open ones.
	stripeSegments = 64
)

func (w *striper) init(r *room, log *logWriter) {
	w.room, w.log = r, log
	for i := range w.all {
		w.all[i].init(r, log, streamLog)
		w.all[i].done = make(chan error, 1)
	}
}

// plan decides about the next commit, for which so many stored bytes are queued.
func (w *striper) plan(bytes int64) {
	w.trial, w.planned = nil, w.planned[:0]
	s := w.room.state
	runs := int(min(bytes, batchTarget(s.segs))) / s.portions.stripe
	if runs < 2 {
		return
	}
	width := w.width()
	if width < 2 {
		return
	}
	if w.trial = &w.trials[min(bits.Len(uint(runs/4)), stripeSizes-1)]; !w.trial.striped() {
		return
	}
	for i := 0; i < stripesMax && len(w.planned) < runs; i++ {
		w.turn = (w.turn + 1) % stripesMax
		if st := &w.all[w.turn]; w.prepare(st, width) {
			w.planned = append(w.planned, st)
		}
	}
	if len(w.planned) < 2 {
		w.trial, w.planned = nil, w.planned[:0]
	}
	// The later ones take the blocks that an earlier one has no room for.
	slices.SortFunc(w.planned, func(a, b *stripe) int { return cmp.Compare(a.rest(), b.rest()) })
}

// inUse says whether the plan has stripes.
func (w *striper) inUse() bool { return len(w.planned) > 0 }

// width is the number of stripes that the pool can use now. They leave the reserve alone (limits.go).
func (w *striper) width() int {
	s := w.room.state
	n := min(len(s.segs.Disks()), stripesMax, int(s.segs.Active())/s.portions.stripeSegments)
	if s.segs.ActiveOf(disks.Capacity) > 0 || s.segs.Free() <= w.room.reserve()+int32(n) {
		return 0
	}
	return n
}

// prepare returns whether a stripe has room. It replaces a full segment by one on a disk that no other stripe uses.
// LIVE: the commit before is applied, so all live bytes of the full one are counted.
func (w *striper) prepare(st *stripe, width int) bool {
	segs := st.s.segs
	if st.segment == format.NoSegment && width <= w.opened() {
		return false
	}
	if st.spareBytes() > max(int(segs.Bytes)/minTail, 2*format.PageSize) {
		return true
	}
	segs.Change(func() {
		st.seal()
		if n := segs.TakeOn(disks.Flash, w.unused); n != format.NoSegment {
			st.begin(n)
		}
	})
	return st.segment != format.NoSegment
}

// opened is the number of stripes that have a segment.
func (w *striper) opened() (n int) {
	for i := range w.all {
		if w.all[i].segment != format.NoSegment {
			n++
		}
	}
	return n
}

// unused says whether no stripe is open on a disk.
func (w *striper) unused(d *disks.Disk) bool {
	return !slices.ContainsFunc(w.all[:], func(st stripe) bool { return d.First <= st.segment && st.segment < d.End() })
}

// write stores the last new blocks of a batch in the planned stripes, mostly all of them, and takes them out of the
// commit's payload. DURABLE: on return the bytes are durable, before the records that name them are written.
func (w *striper) write(b *batch) (err error) {
	n := min(len(w.planned), int(b.bytes)/w.room.state.portions.stripe)
	if n < 2 {
		return nil // the batch is shorter than planned: it had duplicates, or was cut
	}
	for i, st := range w.planned[:n] {
		run := b.cutRun(b.loggedBytes()/(n-i), int(min(st.rest(), stripeMost)))
		go func() { st.done <- st.put(run) }()
	}
	for _, st := range w.planned[:n] {
		w.log.pending.begin(st.s.segs.DiskOf(st.segment))
		err = cmp.Or(err, <-st.done)
	}
	w.log.pending.end()
	w.log.stats.stripedBytes.Add(int64(b.striped.bytes))
	w.log.uncut.Add(int64(b.striped.bytes))
	return err
}

// put writes new blocks durably, and gives them their addresses. Its record lists them as moves, for the cleaner.
func (st *stripe) put(run []fresh) error {
	if len(run) == 0 {
		return nil
	}
	if st.buf == nil {
		st.buf = device.AlignedBuffer(stripeMost)
	}
	records := movesAt(len(run))
	payload := roundUp(records)
	clear(st.buf[records:payload])
	end := placeBlocks(run, st.buf, payload, format.MakeAddr(st.segment, st.offset), false)
	record := st.buf[format.CommitHeaderSize:]
	format.PutList(record, format.RecordMove, len(run))
	for i := range run {
		f := &run[i]
		format.PutMove(record, i, &format.Move{BID: uint64(f.bid), New: f.addr, Sum: f.Sum, Len: uint16(len(f.Data)),
			Encoding: f.Encoding})
	}
	if _, err := st.extend(st.buf, records-format.CommitHeaderSize, payload, end-payload); err != nil {
		return err
	}
	return st.sync()
}

// learn notes how long the commit of a batch took, its stripes included.
func (w *striper) learn(b *batch, took time.Duration) {
	if most := &w.room.state.portions; w.trial != nil && int(b.bytes) >= 2*most.stripe {
		w.trial.note(float64(took)/float64(b.bytes), most.trials)
	}
}

// seal ends the open segments.
func (w *striper) seal() {
	for i := range w.all {
		w.room.state.segs.Change(w.all[i].seal)
	}
}

func (w *striper) free() {
	for i := range w.all {
		device.FreeAligned(w.all[i].buf)
	}
}
