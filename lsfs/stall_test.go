package lsfs

import (
	"errors"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// longSegment takes several writes of the cleaner, as a real segment does.
const longSegment = 4 * cleanStage

// laggard is a pool whose cleaner begins only when writes wait for it, as one does that the throttle could not help.
type laggard struct {
	*Store
	t      *testing.T
	rig    *rig
	client *client
	zeros  int // bytes at the end of each block
	seq    vol.Seq
	blocks uint64 // written so far
	stalls int
}

func newLaggard(t *testing.T, segments int64, segmentBytes uint32) *laggard {
	r := newRig(t, 1, segments*int64(segmentBytes))
	r.format(segmentBytes)
	r.cfg.ScrubInterval, r.cfg.MergeInterval = -1, -1
	l := &laggard{t: t, rig: r}
	l.start()
	mustCreate(t, l.Store, 1, 1<<20)
	t.Cleanup(l.stop)
	return l
}

func (l *laggard) start() {
	l.Store = l.rig.start()
	l.client = newClient(l.t, l.Store)
	l.rooms().cleaner.turn.Lock()
}

func (l *laggard) stop() {
	l.rooms().cleaner.turn.Unlock()
	mustClose(l.t, l.Store)
}

// write writes new content. If the write has to wait for room, the cleaner works until it is done.
func (l *laggard) write(at, count int) {
	l.t.Helper()
	var data []byte
	for range count {
		l.blocks++
		data = append(data, noise(l.blocks)...)
		clear(data[len(data)-l.zeros:])
	}
	synctest.Wait()
	l.throttle.until.Store(0) // virtual time stands still while the cleaner works
	if turn := &l.rooms().cleaner.turn; l.short() {
		l.stalls++
		turn.Unlock()
		defer turn.Lock()
	}
	l.seq++
	// A write that was admitted before the cleaner gave up does not fail.
	if err := l.client.do(l.client.write(1, l.seq, vol.BlockNo(at), data)); err != nil || l.refusing() {
		l.t.Fatalf("full in stall %d (%v), with %d free segments and %+v", l.stalls, err, l.segs.Free(), l.Room())
	}
}

// stall writes new blocks one by one, which leaves half of the log as garbage, until writes have to wait.
func (l *laggard) stall() {
	for at := 0; !l.short(); at++ {
		l.write(at, 1)
	}
}

// fill writes new blocks, count at a time, until the pool is nearly full. It returns a function that overwrites so many
// of them at a random place.
func (l *laggard) fill(count int) (overwrite func()) {
	used, rng := 0, rand.New(rand.NewPCG(1, 2))
	for ; l.Room().Live < l.Room().Usable/100*95; used += count {
		l.write(used, count)
	}
	return func() { l.write(rng.IntN(used-count), count) }
}

// TestStallOver: each operation ends a stall, until the cleaner gives up. Then it takes a segment's worth of freed data.
func TestStallOver(t *testing.T) {
	t.Parallel()
	const segment, data = 10, 100
	var s stall
	if s.begin(1); s.over(1, data, segment) || !s.over(2, data, segment) {
		t.Error("operations do not decide at first")
	}
	s.rest(supply{}, data, false)
	s.rest(supply{}, data-segment/2, false)
	if s.over(2, data-segment+1, segment) || !s.over(1, data-segment, segment) {
		t.Error("the data freed since the first rest does not decide later")
	}
}

// TestRestEndsEarly: a segment that is taken or emptied ends the cleaner's pause, for all rounds that follow.
func TestRestEndsEarly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		was := supply{free: 5}
		for _, now := range []supply{{free: 4}, {free: 5, coming: 1}} {
			var s stall
			if s.rest(was, 0, false); !s.rests(was) || s.rests(now) || s.rests(was) {
				t.Errorf("with %+v", now)
			}
		}
	})
}

// TestLateCleaner: a pool with garbage is not full, wherever its streams stand when the cleaner begins.
func TestLateCleaner(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for _, count := range []int{1, 16} {
		synctest.Test(t, func(t *testing.T) {
			l := newLaggard(t, 40, longSegment)
			for overwrite := l.fill(count); l.stalls < 5; {
				overwrite()
			}
		})
	}
}

// TestCrashInReserve: the power fails again and again when the fewest segments are free, and each start leaves the rest
// of the open segments unused. The blocks are short, so that moving them changes many pages.
func TestCrashInReserve(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t, 120, cleanStage)
		l.zeros = 3600
		overwrite := l.fill(8)
		for range 10 {
			var mu sync.Mutex
			disk, segs, least := l.rig.disks["disk0"], l.segs, int32(math.MaxInt32)
			disk.Observe(func(devicetest.Op) {
				mu.Lock()
				defer mu.Unlock()
				if free := segs.Free(); free < least {
					least, l.rig.disks["disk0"] = free, disk.Crash(devicetest.CrashOptions{})
				}
			})
			for was := l.stalls; l.stalls < was+2; {
				overwrite()
			}
			l.stop()
			l.start()
			l.seq = l.Volume(1).built
		}
	})
}

// TestCleanerOpensOneSegment: with room to open just one segment, the cleaner gets on. It puts blocks of any age
// there.
func TestCleanerOpensOneSegment(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t, smallPool+1, longSegment)
		takeFree(l.Store, 32)
		l.stall()
		if err := l.checkpoint(); err != nil {
			t.Fatal(err)
		}
		for l.writable() >= 7*longSegment {
			takeFree(l.Store, l.segs.Free()-1)
		}
		l.segs.Change(func() {
			for n, seg := range l.segs.All() {
				if seg.State() == disks.SegmentSealed {
					l.segs.Label(n, streamCold)
				}
			}
		})
		l.write(0, 1)
		if l.rests[streamCold].Load() == 0 {
			t.Error("the blocks went to the stream of their age")
		}
	})
}

// TestCleanerReadsNothingInVain: where the cleaner sees room for the blocks of a capacity disk, it can move some. Else
// it would read a whole round of segments for nothing while operations wait.
func TestCleanerReadsNothingInVain(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTiersOf(t, longSegment, 20*longSegment, 20*longSegment).start()
		defer mustClose(t, s)
		defer pauseCleaner(s)()
		poured(t, s, 4*longSegment/dedup.BlockSize)
		mover, full := &s.rooms().cleaner.mover, withBlocks(s, disks.Flash)
		mover.empty(full[0], toMakeWay)
		mover.empty(full[1], toMakeWay)
		mover.leaveDevice(s.segs.Disks()[1])
		if err := mover.out[0].open(); err != nil {
			t.Fatal(err)
		}
		occupy(s, disks.Flash, func() bool { return s.fitsMoves(movesLeast, longSegment) })
		n := withBlocks(s, disks.Capacity)[0]
		before, room := s.segs.At(n).Live(), core{s}.roomToClean(n)
		if mover.empty(n, toDrain); !room || s.segs.At(n).Live() == before {
			t.Errorf("no block has moved; there was room: %v", room)
		}
	})
}

// TestRoomForStart: the cleaner does not move pages into the segments that a start needs, however much room the log's
// open segment has. In the last segment it leaves room for the checkpoints that follow.
func TestRoomForStart(t *testing.T) {
	t.Parallel()
	l := newLaggard(t, 40, longSegment)
	if err := l.checkpoint(); err != nil {
		t.Fatal(err)
	}
	just := pageBytes(int64(l.segs.At(l.ckpt.out.segment).Pages())/format.PageSize) + l.unwritten()
	for _, c := range []struct {
		free int32
		rest int64 // of the open segment of pages
		room bool
	}{
		{cleanSegments, longSegment / 2, true},
		{cleanSegments, 0, false},
		{cleanSegments - 1, 0, false},
		{cleanSegments - 1, longSegment / 2, true},
		{1, just, true},
		{0, just, false},
		{0, longSegment / 2, true},
	} {
		takeFree(l.Store, c.free)
		l.rests[streamPages].Store(c.rest)
		if got := (core{l.Store}).roomToClean(l.ckpt.out.segment); got != c.room {
			t.Errorf("%+v: there is room: %v", c, got)
		}
	}
}

// TestSlowReadIsNoFullPool: writes wait for segments that a slow read keeps from being freed.
func TestSlowReadIsNoFullPool(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLaggard(t, 64, format.SegmentMin)
		l.stall()
		all := func(f func(format.Addr)) {
			for n := range uint32(l.segs.Count()) {
				f(format.MakeAddr(n, 0))
			}
		}
		all(l.segs.Hold)
		var reader sync.WaitGroup
		defer reader.Wait()
		reader.Go(func() {
			time.Sleep(3 * time.Second)
			all(l.segs.LetGo)
		})
		l.write(0, 1)
	})
}

// TestSlowReadSparesCheckpoints: the cleaner pauses between checkpoints while a slow read holds an emptied segment.
func TestSlowReadSparesCheckpoints(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e := newEdge(t, 2048, 0.2)
		slowFlushes(e.disk)
		first := addrOf(t, e.Store, 0)
		e.segs.Hold(first)
		defer e.segs.LetGo(first)
		e.seq++
		e.client.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: e.seq}, Count: uint32(e.used)})
		e.rest()
		takeFree(e.Store, e.reserve()+e.span()/2)
		before := e.Checkpoints()
		time.Sleep(10 * time.Second)
		if n := e.Checkpoints() - before; n > 60 { // one in each tick makes 50
			t.Errorf("%d checkpoints in 10 s", n)
		}
	})
}

// TestLastSegmentsComeBack: with fewer than cleanSegments free, the cleaner still empties a segment that has only a few
// pages. Else the checkpoints of a full pool would take the last ones, and stop the store.
func TestLastSegmentsComeBack(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, _, segment := newLeafy(t)
		release := holdMovers(s)
		thinLeaves(t, s)
		if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
			t.Error(err)
		}
		leaveFree(s, disks.Flash, cleanSegments-1)
		release()
		time.Sleep(time.Minute)
		s.segs.Inspect(func() {
			if left := s.segs.At(segment).Pages(); left > 0 || s.segs.Free() < cleanSegments || s.Failure() != nil {
				t.Errorf("%d bytes have stayed, %d segments are free; %v", left, s.segs.Free(), s.Failure())
			}
		})
	})
}
