package lsfs

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// edge is a nearly full pool of 156 small segments. Its blocks are short, so metadata takes much of it.
type edge struct {
	*Store
	t      *testing.T
	disk   *devicetest.Disk
	client *client
	rng    *rand.Rand
	words  int // of each block, that do not compress
	used   int // blocks of the volume
	seq    vol.Seq
	blocks uint64 // written so far

	flying sync.WaitGroup
	failed error // of the first write that failed
}

// newEdge fills a share of a new pool with blocks that compress to about so many bytes.
func newEdge(t *testing.T, blockBytes int, share float64) *edge {
	return newEdgeOn(t, newRig(t, 1, 40<<20), blockBytes, share)
}

func newEdgeOn(t *testing.T, r *rig, blockBytes int, share float64) *edge {
	r.cfg.ScrubInterval, r.cfg.MergeInterval, r.cfg.ReadAhead = -1, -1, -1
	e := &edge{Store: r.start(), t: t, disk: r.disks["disk0"], rng: rand.New(rand.NewPCG(1, 8)), words: blockBytes / 8}
	t.Cleanup(func() { mustClose(t, e.Store) })
	mustCreate(t, e.Store, 1, 256<<10)
	e.client = newClient(t, e.Store)
	for ; e.share() < share; e.used += 64 {
		e.queueWrite(e.used, 64)
		e.mustCommit()
	}
	return e
}

// share is the part of the usable size that is in use.
func (e *edge) share() float64 { return float64(e.Room().Live) / float64(e.Room().Usable) }

// content returns so many blocks. Equal numbers give equal blocks.
func (e *edge) content(count int, number func() uint64) []byte {
	data := make([]byte, count*dedup.BlockSize)
	for i := range count {
		n := number()
		for k := range e.words {
			binary.LittleEndian.PutUint64(data[i*dedup.BlockSize+8*k:], n*uint64(k+1)*0x9e3779b97f4a7c15)
		}
	}
	return data
}

// newNumber and oldNumber name a block that was never written, and any that was.
func (e *edge) newNumber() uint64 { e.blocks++; return e.blocks }
func (e *edge) oldNumber() uint64 { return 1 + e.rng.Uint64N(e.blocks) }

func (e *edge) queueWrite(at, count int) {
	e.seq++
	op := e.client.write(1, e.seq, vol.BlockNo(at), e.content(count, e.newNumber))
	e.flying.Add(1)
	op.Done = func(_ *Op, err error) {
		if e.failed == nil {
			e.failed = err
		}
		e.flying.Done()
	}
	e.Append(op)
}

// queueOverwrites queues so many writes of count blocks, at random places.
func (e *edge) queueOverwrites(writes, count int) {
	for range writes {
		e.queueWrite(e.rng.IntN(e.used-count+1), count)
	}
}

func (e *edge) commit() error {
	e.Kick()
	e.flying.Wait()
	return e.failed
}

func (e *edge) mustCommit() {
	e.t.Helper()
	if err := e.commit(); err != nil {
		e.t.Fatalf("%v, with %d free segments and %+v", err, e.segs.Free(), e.Room())
	}
}

// slowFlushes lets virtual time pass while checkpoints follow each other.
func slowFlushes(disk *devicetest.Disk) {
	disk.Observe(func(op devicetest.Op) {
		if op.Kind == devicetest.Flush {
			time.Sleep(10 * time.Millisecond)
		}
	})
}

// beat writes one block in each of so many seconds.
func (e *edge) beat(seconds int) {
	for range seconds {
		e.queueWrite(0, 1)
		e.mustCommit()
		time.Sleep(time.Second)
	}
}

// rest writes all changed pages, and frees the segments that this empties.
func (e *edge) rest() {
	e.t.Helper()
	for range tightRounds + 2 {
		if err := e.checkpoint(); err != nil {
			e.t.Fatal(err)
		}
	}
}

// takeFree takes free segments out of use, flash first, until so many are left.
func takeFree(s *Store, left int32) {
	occupy(s, s.segs.LogClass(), func() bool { return s.segs.Free() > left })
}

// leaveFree is takeFree for the segments of one class.
func leaveFree(s *Store, class disks.Class, left int32) {
	occupy(s, class, func() bool { return s.segs.FreeOf(class) > left })
}

// occupy takes free segments out of use while more returns true, those of a class first.
func occupy(s *Store, first disks.Class, more func() bool) {
	s.segs.Change(func() {
		for more() {
			s.segs.Open(s.segs.Take(first), streamCold) // else it would count as the log's
		}
	})
}

// corner brings about the hardest start for the cleaner: the identities of a segment's blocks are on many pages, all
// garbage lies between blocks and none between pages, and only so many segments are free. Further steps run right
// before the other free segments are taken away.
func (e *edge) corner(free int32, steps ...func()) {
	for range 30 {
		e.queueOverwrites(256, 1)
		e.mustCommit()
	}
	cleaner := &e.rooms().cleaner
	cleaner.turn.Lock()
	defer cleaner.turn.Unlock()
	for e.rest(); e.segs.Free() > e.reserve()+e.span(); e.rest() {
		e.queueOverwrites(16, 32)
		e.mustCommit()
	}
	if err := (core{e.Store}).rewriteMetadata(func(uint32) bool { return true }); err != nil {
		e.t.Fatal(err)
	}
	e.rest()
	for _, step := range steps {
		step()
		e.rest()
	}
	takeFree(e.Store, free)
}

// thinOut unmaps all but two blocks of one segment.
func (e *edge) thinOut() {
	var list []vol.BlockNo
	n := addrOf(e.t, e.Store, 0).Segment()
	for no := range vol.BlockNo(e.used) {
		if addrOf(e.t, e.Store, no).Segment() == n {
			list = append(list, no)
		}
	}
	for _, no := range list[min(2, len(list)):] {
		e.seq++
		e.client.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: e.seq}, Start: no, Count: 1})
	}
}

// halvePages has every second page written anew, which leaves garbage between the others.
func (e *edge) halvePages() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for id := uint32(1); id < e.pg.End(); id += 2 {
		if e.pg.Resident(id) {
			e.pg.Touch(id)
		}
	}
}

// TestCheckpointFits: in a pool that is as full as it gets, whose snapshots come and go while all of it is
// overwritten at random, nearly all pages of metadata change between two checkpoints. Space for
// a checkpoint is always left: one that finds none stops the store.
func TestCheckpointFits(t *testing.T) {
	oneClient(t)
	t.Parallel()
	rounds := 400
	if brief() {
		rounds = 200
	}
	for _, size := range []int{480, 1200} {
		t.Run(fmt.Sprint(size), func(t *testing.T) { checkpointsFit(t, newEdge(t, size, 0.90), rounds) })
	}
}

func checkpointsFit(t *testing.T, e *edge, rounds int) {
	least := e.segs.Free()
	deleted := false
	for i := range rounds {
		e.queueOverwrites(32, 1)
		e.mustCommit()
		least = min(least, e.segs.Free())
		if all := e.Snapshots(1); len(all) > 0 && e.share() >= 0.95 {
			if err := e.DeleteSnapshot(t.Context(), all[0].ID()); err != nil {
				t.Fatal(err)
			}
			deleted = true
		}
		// overwrites may find no room before the snapshots' has come back
		if deleted && e.share() >= 0.98 {
			if err := e.trimmer.wait(t.Context()); err != nil {
				t.Fatal(err)
			}
			deleted = false
		}
		if i%50 == 49 {
			e.seq++
			e.client.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: e.seq}, Snapshot: vol.ID(100 + i)})
		}
	}
	t.Logf("used %d least free %d, %d checkpoints of %d pages, %d segments cleaned, at the end: free %d reserve %d "+
		"span %d alive %d", e.used, least, e.Checkpoints(), e.Stats().CheckpointPages, e.Stats().SegmentsCleaned,
		e.segs.Free(), e.reserve(), e.span(), e.pg.Pages())
	mustCheck(t, e.Store)
}

// TestCleanerInReserve: a pool with garbage is not full, even if the cleaner has to begin inside the reserve.
func TestCleanerInReserve(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for _, free := range []int32{15, 12} {
		t.Run(fmt.Sprint(free), func(t *testing.T) {
			e := newEdge(t, 480, 0.95)
			e.corner(free)
			for range 5 {
				e.queueOverwrites(32, 1)
				e.mustCommit()
			}
		})
	}
}

// TestCleanerBeginsWithPages: the best segment to clean has blocks, and there is no room to move any. The cleaner makes
// that room out of segments with pages. A segment whose cleaning was cut short by want of room leads to this.
func TestCleanerBeginsWithPages(t *testing.T) {
	oneClient(t)
	t.Parallel()
	e := newEdge(t, 480, 0.95)
	e.corner(moveSegments, e.thinOut, e.halvePages)
	e.queueOverwrites(32, 1)
	e.mustCommit()
}

// TestCleanerGivesUp: writes fail, and do not wait for ever, when cleaning frees too little.
func TestCleanerGivesUp(t *testing.T) {
	oneClient(t)
	t.Parallel()
	e := newEdge(t, 1200, 0.95)
	for range 1000 {
		takeFree(e.Store, e.reserve())
		e.queueOverwrites(1, 1)
		if err := e.commit(); errors.Is(err, ErrNoSpace) {
			return
		}
		e.mustCommit()
	}
	t.Fatal("the pool is not full")
}

// TestCleanerRests: few segments are free, and all garbage is that of checkpoints. The cleaner stops, since its work
// would take checkpoints too. The heartbeats of a host do not start it again.
func TestCleanerRests(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for name, c := range map[string]struct {
		size    int64
		segment uint32
		share   float64
	}{"roots between pages": {512 << 20, 1 << 20, 0.05}, "roots that fill segments": {8 << 30, 256 << 10, 1e-6}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, c.size)
				r.format(c.segment)
				e := newEdgeOn(t, r, 480, c.share)
				slowFlushes(e.disk)
				e.rest()
				takeFree(e.Store, e.reserve()+e.span()/5)
				e.beat(30)
				before := e.Checkpoints()
				e.beat(30)
				if n := e.Checkpoints() - before; n > 20 {
					t.Errorf("%d checkpoints in 30 s, with %+v", n, core{e.Store}.levels())
				}
			})
		})
	}
}
