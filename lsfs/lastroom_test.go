package lsfs

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// brimming is a pool that refuses new data, because the cleaner can move no blocks. It runs in virtual time.
type brimming struct {
	*Store
	t      *testing.T
	rig    *rig
	client *client
	rng    *rand.Rand
	seq    vol.Seq
	blocks uint64 // different ones written so far
}

// brimLeaves is the number of leaves in such a pool. Each begins with a block that is never overwritten.
const brimLeaves = 300

// newBrimming fills a pool until it refuses a write. With halted, it frees no segment at all.
func newBrimming(t *testing.T, halted bool) *brimming {
	r := newRig(t, 1, 64*format.SegmentMin)
	r.opts = func(c *Config) { c.ScrubInterval, c.MergeInterval = -1, -1 } // after a power cut too
	r.configure()
	b := &brimming{Store: r.start(), t: t, rig: r, rng: testRand(1), seq: brimLeaves, blocks: brimLeaves}
	t.Cleanup(func() { mustClose(t, b.Store) })
	b.client = storeLeaves(t, b.Store, brimLeaves, noise)
	b.doubts.low.Store(halted)
	for b.try(b.fresh()) {
	}
	return b
}

// spot is a random block of the volume.
func (b *brimming) spot() vol.BlockNo {
	return vol.BlockNo(b.rng.IntN(brimLeaves)*format.WordsPerPage + 1 + b.rng.IntN(8))
}

func (b *brimming) fresh() *Op {
	b.blocks++
	return b.client.write(1, 0, b.spot(), noise(b.blocks))
}

func (b *brimming) duplicate() *Op {
	return b.client.write(1, 0, b.spot(), noise(1+b.rng.Uint64N(brimLeaves)))
}

func (b *brimming) unmap() *Op { return &Op{Kind: OpUnmap, Volume: 1, Start: b.spot(), Count: 1} }

func (b *brimming) note() *Op { return &Op{Kind: OpState, Volume: 1, State: []byte("reserved")} }

// spoil makes the cleaner give up all segments with blocks.
func (b *brimming) spoil() {
	b.segs.Change(func() {
		for _, seg := range b.segs.All() {
			if seg.State() == disks.SegmentSealed && seg.Live() > 0 {
				seg.GiveUp(false)
			}
		}
	})
}

// try does an operation a moment later, and says whether there was room. The store must go on.
func (b *brimming) try(op *Op) bool {
	b.t.Helper()
	time.Sleep(10 * time.Millisecond)
	b.spoil()
	op.ID = vol.OpID{Epoch: 1, Seq: b.seq + 1}
	err := b.client.do(op)
	if err != nil && !errors.Is(err, ErrNoSpace) || b.Failure() != nil {
		b.t.Fatalf("operation %d: %v; the store: %v", op.ID.Seq, err, b.Failure())
	}
	if err == nil {
		b.seq++
	}
	return err == nil
}

// leave takes free segments out of use until so many are left. It writes the dirty pages first, because the store has
// kept some of these segments for them.
func (b *brimming) leave(free int32) {
	b.t.Helper()
	if err := b.checkpoint(); err != nil {
		b.t.Fatal(err)
	}
	takeFree(b.Store, free)
}

// restart starts the store again, after a power cut or after an orderly end.
func (b *brimming) restart(cut bool) {
	b.t.Helper()
	if cut {
		b.rig = b.rig.crash(devicetest.CrashOptions{})
	}
	mustClose(b.t, b.Store)
	b.Store = b.rig.start()
	b.client = newClient(b.t, b.Store)
	b.spoil()
}

// mustRecover unmaps the whole volume. Within a minute the pool has to take that, and new data.
func (b *brimming) mustRecover() {
	b.t.Helper()
	all := func() *Op { return &Op{Kind: OpUnmap, Volume: 1, Count: brimLeaves * format.WordsPerPage} }
	end := time.Now().Add(time.Minute)
	for _, op := range []func() *Op{all, b.fresh} {
		for !b.try(op()) {
			if time.Now().After(end) {
				b.t.Fatalf("still full, with %d free segments", b.segs.Free())
			}
		}
	}
	mustCheck(b.t, b.Store)
}

// TestFullPoolLasts: operations that need no room do not use up the last free segments. An owner refuses them before
// its store would.
func TestFullPoolLasts(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBrimming(t, false)
		takeFree(b.Store, cleanSegments-1)
		for range 300 {
			op, v := b.unmap(), b.Volume(1)
			if !v.Kept(op.Start, 1) || v.AdmitUnmap(op.Start, 1) {
				t.Fatalf("an owner admits an unmap with %d free segments", b.segs.Free())
			}
			if b.try(op) || b.try(b.duplicate()) {
				t.Fatalf("blocks change with %d free segments", b.segs.Free())
			}
			b.try(b.note())
		}
		mustCheck(t, b.Store)
	})
}

// TestFullSole: the only good copy has given numbers to changes for which its pool has no room any more. They keep
// their numbers and change nothing, and later operations go on.
func TestFullSole(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBrimming(t, false)
		takeFree(b.Store, cleanSegments-1)
		content := func() []dedup.Fingerprint {
			all := make([]dedup.Fingerprint, brimLeaves*format.WordsPerPage)
			if err := b.Volume(1).Fingerprints(t.Context(), 0, all); err != nil {
				t.Fatal(err)
			}
			return all
		}
		before := content()
		for _, op := range []*Op{b.fresh(), b.duplicate(), {Kind: OpUnmap, Volume: 1, Count: 1},
			{Kind: OpClone, Volume: 1, Start: 1, Count: 1, Source: 1}} {
			op.Sole, op.Admitted = true, true
			if !b.try(op) || !errors.Is(op.Refused, ErrNoSpace) {
				t.Errorf("an operation of kind %d fails, or is refused for: %v", op.Kind, op.Refused)
			}
		}
		if !b.try(b.note()) {
			t.Error("no room for the ordered state")
		}
		b.restart(true)
		if at := b.Volume(1).Meta().Durable.Seq; at != b.seq || !slices.Equal(content(), before) {
			t.Errorf("the volume has changed, or is at operation %d in place of %d", at, b.seq)
		}
		mustCheck(t, b.Store)
	})
}

// TestFullPoolGoesOn: a full pool takes writes that need no room, and the cleaner does not begin anew for each. It
// takes new data again when it is emptied.
func TestFullPoolGoesOn(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBrimming(t, false)
		takeFree(b.Store, b.reserve()-2)
		const writes = 300
		before := b.Checkpoints()
		for i := range writes {
			time.Sleep(cleanTick)
			if !b.try(b.duplicate()) {
				t.Fatalf("no room for duplicate %d, with %d free segments", i, b.segs.Free())
			}
		}
		if n := b.Checkpoints() - before; n > 10*writes {
			t.Errorf("%d checkpoints for %d writes", n, writes)
		}
		b.mustRecover()
	})
}

// TestFullTiersRest: demotion does nothing in a full pool, though the flash is full and capacity has free segments.
func TestFullTiersRest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTiers(t, 8<<20, 16<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer mustClose(t, s)
		resume := pauseCleaner(s)
		poured(t, s, 1000)
		leaveFree(s, disks.Flash, 0)
		leaveFree(s, disks.Capacity, moveSegments)
		for _, disk := range r.disks {
			slowFlushes(disk)
		}
		resume()
		time.Sleep(time.Minute)
		before := s.Checkpoints()
		time.Sleep(time.Minute)
		if n := s.Checkpoints() - before; n > 20 || !s.refusing() {
			t.Errorf("%d checkpoints in a minute, with %+v", n, core{s}.levels())
		}
	})
}

// TestHaltedRestarts: each start of a halted pool leaves open segments behind. However often that happens, room is left
// for the scrub that ends the halt, and for adding a disk.
func TestHaltedRestarts(t *testing.T) {
	t.Parallel()
	scrub := func(b *brimming) {
		b.rig.spoilAt(b.Store, b.ckpt.rootAt[0].Addr)
		if mustScrub(b.t, b.Store); !b.Scrub().Reclaim {
			b.t.Fatalf("%+v", b.Scrub())
		}
	}
	addDisk := func(b *brimming) {
		if _, err := b.AddDevice(b.t.Context(), b.rig.addDisk(7, 16<<20), disks.NewDisk{}); err != nil {
			b.t.Fatal(err)
		}
		time.Sleep(time.Second)
		if !b.try(b.fresh()) {
			b.t.Fatal("no room on the new disk")
		}
		mustScrub(b.t, b.Store)
	}
	for _, c := range []struct {
		cut    bool
		remedy func(*brimming)
	}{{false, scrub}, {true, scrub}, {false, addDisk}} {
		synctest.Test(t, func(t *testing.T) {
			b := newBrimming(t, true)
			for b.try(b.unmap()) {
			}
			if err := b.checkpoint(); err != nil { // its superblocks keep the halt
				t.Fatal(err)
			}
			for range 8 {
				b.restart(c.cut)
				b.try(b.note())
				v, core := b.Volume(1), core{b.Store}
				core.noteChange() // as a scrub does with a repair
				if err := errors.Join(v.SetMeta(t.Context(), v.Meta()), core.checkpoint()); b.Failure() != nil {
					t.Fatal(err)
				}
			}
			c.remedy(b)
			b.mustRecover()
		})
	}
}

// TestNoMoveAtLast: even the move that only marks a block as damaged takes none of the last segments for the log.
func TestNoMoveAtLast(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBrimming(t, true)
		b.leave(haltedSegments + 1)
		for b.try(b.note()) {
		}
		if err := b.roomToMove(make([]move, 1)); !errors.Is(err, errNoRoom) {
			t.Errorf("with %d free segments: %v", b.segs.Free(), err)
		}
	})
}

// TestHaltedKeepsMany: the identities that a halted pool has kept are on more pages than it has room for. The scrub
// ends the halt first, if it lasts, and then the identities, as the cleaner makes room. They are more than one
// comparison lists.
func TestHaltedKeepsMany(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for _, lasts := range []bool{true, false} {
		e := newShuffled(t, 32<<20)
		e.rooms().phases.refs.most = shuffledBlocks / 4
		e.doubts.low.Store(true)
		e.client.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: e.seq + 1}, Count: shuffledBlocks / 2})
		e.doubts.low.Store(lasts)
		e.rest()
		takeFree(e.Store, e.reserve()+1)
		if mustScrub(t, e.Store); !e.Scrub().Reclaim || e.stored.Load() != shuffledBlocks/2 {
			t.Fatalf("%d blocks are stored: %+v", e.stored.Load(), e.Scrub())
		}
		mustCheck(t, e.Store)
	}
}
