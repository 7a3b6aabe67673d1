package lsfs

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// lossRig is a pool that has lost its capacity device, with more blocks than a scrub names. Only snapshot 2 has some of
// them.
type lossRig struct {
	*Store
	told heard
	held int // blocks that were on the device
}

const lossBlocks, lossOverwritten = scrubLostMax + 1500, 300

func lossContent(id vol.ID, block uint64) []byte {
	if id == 1 && block < lossOverwritten {
		return noise(lossBlocks + block)
	}
	return noise(block)
}

func newLossRig(t *testing.T) *lossRig {
	r := newTiers(t, 96<<20, 48<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	mustCreate(t, s, 1, lossBlocks)
	c, seq := newClient(t, s), vol.Seq(0)
	pour(c, &seq, lossBlocks)
	demoteAll(s)
	l := &lossRig{held: where(t, s.Volume(1), 0, lossBlocks)[disks.Capacity]}
	if l.held <= scrubLostMax+1000 {
		t.Fatalf("only %d blocks on capacity", l.held)
	}
	seq++
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Snapshot: 2})
	fillNoise(c, &seq, lossOverwritten, lossBlocks)
	r.cfg.Forget, r.cfg.Event = []disks.ID{deviceAt(t, s, "capacity").ID}, l.told.hear
	mustClose(t, s)
	r.lose("capacity")
	l.Store = r.start()
	return l
}

func (l *lossRig) commits() (n uint64) {
	for _, count := range l.Stats().CommitMicros.Counts {
		n += count
	}
	return n
}

func (l *lossRig) mustBeWhole(t *testing.T) {
	t.Helper()
	mustHold(t, l.Volume(1), 0, lossBlocks, func(i uint64) []byte { return lossContent(1, i) })
	mustHold(t, &l.Snapshot(2).content, 0, lossBlocks, noise)
	mustCheck(t, l.Store)
}

// TestRefetch: the blocks of a device that was given up come back by themselves, soon after the other node does, and
// without an event or a commit for each.
func TestRefetch(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		l := newLossRig(t)
		defer mustClose(t, l.Store)
		var up atomic.Bool
		var unanswered atomic.Int64
		l.setBlockDonor(func(ctx context.Context, fp dedup.Fingerprint, places []Place) (dedup.Block, error) {
			if !up.Load() {
				unanswered.Add(1)
				return dedup.Block{}, ErrNoDonor
			}
			return byPlaceOnly(lossContent)(ctx, fp, places)
		})
		time.Sleep(3 * refetchLate)
		if n := unanswered.Load(); n == 0 || n > 2*int64(l.held) {
			t.Errorf("%d blocks were asked for in some minutes without the other node", n)
		}
		if d := l.Devices()[1]; d.Stuck != "" {
			t.Errorf("nobody could be asked yet: %+v", d)
		}
		before := l.commits()
		up.Store(true)
		time.Sleep(refetchLate + time.Second)
		if n, commits := l.Stats().Repairs, l.commits()-before; n != int64(l.held) || int64(commits) > n/16 {
			t.Errorf("%d of %d blocks are repaired, with %d commits", n, l.held, commits)
		}
		time.Sleep(3 * l.cfg.CheckpointInterval)
		if len(l.Devices()) != 1 {
			t.Errorf("the device stays: %+v", l.Devices())
		}
		if events := l.told.of(""); len(events) > 5 {
			t.Errorf("%d events: %q", len(events), events[:5])
		}
		l.mustBeWhole(t)
	})
}

// TestRefetchInVain: the other node lacks a block of the lost device. The list of devices says how to go on, and the
// device leaves when the block is overwritten.
func TestRefetchInVain(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const lacked = 1000
		l := newLossRig(t)
		defer mustClose(t, l.Store)
		if err := l.DeleteSnapshot(t.Context(), 2); err != nil {
			t.Fatal(err)
		}
		l.setBlockDonor(func(ctx context.Context, fp dedup.Fingerprint, places []Place) (dedup.Block, error) {
			if places[0].Start == lacked {
				return dedup.Block{}, ErrNotFound
			}
			return byPlaceOnly(lossContent)(ctx, fp, places)
		})
		time.Sleep(refetchLate)
		if d := l.Devices()[1]; d.LiveBytes != dedup.BlockSize || !strings.Contains(d.Stuck, "scrub start") {
			t.Errorf("%+v", d)
		}
		c := newClient(t, l.Store)
		c.must(c.write(1, l.Volume(1).Meta().Durable.Seq+1, lacked, noise(1<<40)))
		time.Sleep(5 * l.cfg.CheckpointInterval)
		if len(l.Devices()) != 1 {
			t.Errorf("the device stays: %+v", l.Devices())
		}
	})
}

// atRest starts a store without scrubs. Its volume has so many blocks, and both roots have them.
func atRest(t *testing.T, blocks int) (*rig, *Store, *Volume) {
	t.Helper()
	r := newRig(t, 1, 24<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	v, _ := poured(t, s, blocks)
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	return r, s, v
}

// drainToNew adds a disk, and begins to drain the first one.
func (r *rig) drainToNew(t *testing.T, s *Store) {
	t.Helper()
	if _, err := s.AddDevice(t.Context(), r.addDisk(2, 24<<20), disks.NewDisk{}); err != nil {
		t.Fatal(err)
	}
	if err := s.DrainDevice(t.Context(), deviceAt(t, s, "disk0").ID); err != nil {
		t.Fatal(err)
	}
}

// mustBeDrained checks that the drain of drainToNew has ended, and that the volume of atRest is whole.
func mustBeDrained(t *testing.T, s *Store, v *Volume, blocks int) {
	t.Helper()
	if d := deviceAt(t, s, "disk0"); d.State != disks.Drained || d.Stuck != "" {
		t.Errorf("the drain has not ended: %+v", d)
	}
	mustHold(t, v, 0, blocks, noise)
	mustCheck(t, s)
}

// TestRefetchForDrain: a disk with a bad sector, a bad stretch and a segment of metadata that the cleaner cannot read
// is drained. The drain says that it waits while the other node is away, and ends by itself when that is back.
func TestRefetchForDrain(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const blocks = 1000
		r, s, v := atRest(t, blocks)
		defer mustClose(t, s)
		r.refusePages(s, addrOf(t, s, 100), 1)
		r.refusePages(s, format.MakeAddr(addrOf(t, s, 500).Segment(), 0), unreadableMost+1)
		s.mu.RLock()
		metadata := s.pg.Entry(v.mapTree.Top).Addr.Segment()
		s.mu.RUnlock()
		r.refusePages(s, format.MakeAddr(metadata, 0), int64(s.segs.Bytes/format.PageSize))
		r.drainToNew(t, s)
		time.Sleep(time.Hour)
		if d := deviceAt(t, s, "disk0"); d.State != disks.Draining || d.Stuck == "" {
			t.Errorf("without the other node: %+v", d)
		}
		s.setBlockDonor(pouredByPlace)
		time.Sleep(3 * refetchLate)
		mustBeDrained(t, s, v, blocks)
	})
}

// TestRefetchOfLostPage: a drain waits for a damaged page of metadata. The page is read again ever more rarely, and the
// drain ends within an hour when the disk returns the right bytes.
func TestRefetchOfLostPage(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const blocks = 1000
		r, s, v := atRest(t, blocks)
		defer mustClose(t, s)
		forgetPages(s)
		r.spoilPage(s, v.mapTree.Top)
		r.drainToNew(t, s)
		time.Sleep(3 * refetchAgain)
		minutes := 0 // in which the disk was read
		for range 60 {
			before := r.disks["disk0"].Counts(devicetest.Read)
			if time.Sleep(time.Minute); before < r.disks["disk0"].Counts(devicetest.Read) {
				minutes++
			}
		}
		if d := deviceAt(t, s, "disk0"); minutes > 1 || d.State != disks.Draining || d.Stuck == "" {
			t.Errorf("reads in %d minutes of an hour: %+v", minutes, d)
		}
		r.spoilPage(s, v.mapTree.Top) // flips the bits back
		time.Sleep(refetchAgain + 3*refetchLate)
		mustBeDrained(t, s, v, blocks)
	})
}

// TestRefetchForCleaner: the cleaner meets two damaged blocks. One is repaired at once. No node has the other, which is
// asked for once, and again when its disk is to be drained.
func TestRefetchForCleaner(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		r, s := newSpoilt(t, nil, theBlock)
		defer mustClose(t, s)
		var asked atomic.Int32
		s.setBlockDonor(func(ctx context.Context, fp dedup.Fingerprint, places []Place) (dedup.Block, error) {
			if asked.Add(1); places[0].Start == 500 {
				return dedup.Block{}, ErrNotFound
			}
			return noiseByPlace(ctx, fp, places)
		})
		for _, no := range []vol.BlockNo{500, 100} {
			s.rooms().cleaner.empty(addrOf(t, s, no).Segment(), toClean)
			time.Sleep(10 * refetchLate)
		}
		if n := asked.Load(); n != 2 || s.Stats().Repairs != 1 {
			t.Errorf("%d blocks were asked for, %d repaired", n, s.Stats().Repairs)
		}
		s.setBlockDonor(noiseByPlace)
		r.drainToNew(t, s)
		time.Sleep(refetchLate)
		if d := deviceAt(t, s, "disk0"); d.State != disks.Drained {
			t.Errorf("%+v", d)
		}
		mustRead(t, s.Volume(1), rotRoom, noiseAt)
	})
}

// TestRefetchAgain: the other node is away when the cleaner meets a damaged block. The block is repaired after its
// return, without a scrub.
func TestRefetchAgain(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		_, s := newSpoilt(t, nil, theBlock)
		defer mustClose(t, s)
		s.rooms().cleaner.empty(addrOf(t, s, 100).Segment(), toClean)
		time.Sleep(refetchAgain * 3 / 2)
		s.setBlockDonor(noiseByPlace)
		time.Sleep(refetchAgain)
		if n := s.Stats().Repairs; n != 1 {
			t.Errorf("%d blocks are repaired", n)
		}
	})
}

// A pinned pool has so many blocks, and one in pinnedApart is damaged.
const pinnedBlocks, pinnedApart = 8000, 16

// newPinned returns a pool in which all segments of blocks are bad, and have had their attempt while the other node was
// away. That node is back now. The blocks of each segment come from all over the volume.
func newPinned(t *testing.T) (*rig, *Store) {
	r := newRig(t, 1, 96<<20)
	r.format(1 << 20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	mustCreate(t, s, 1, pinnedBlocks)
	c := newClient(t, s)
	for i, run := range testRand(1).Perm(pinnedBlocks / pinnedApart) {
		var data []byte
		for k := range pinnedApart {
			data = append(data, noise(uint64(run*pinnedApart+k))...)
		}
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(run*pinnedApart), data))
	}
	if err := errors.Join(core{s}.turnTheLog(), s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	var spoilt []uint32
	for no := vol.BlockNo(0); no < pinnedBlocks; no += pinnedApart {
		_, off := s.segs.Locate(addrOf(t, s, no))
		r.disks["disk0"].FlipBit(off, 3)
		spoilt = append(spoilt, addrOf(t, s, no).Segment())
	}
	slices.Sort(spoilt)
	for _, n := range slices.Compact(spoilt) {
		s.rooms().cleaner.empty(n, toClean)
	}
	time.Sleep(5 * refetchLate)
	s.setBlockDonor(pouredByPlace)
	return r, s
}

func takeRoomOfMoves(s *Store) {
	for s.fitsMoves(1, 0) {
		takeFree(s, s.segs.Free()-1)
	}
}

func mustUnpin(t *testing.T, s *Store) {
	t.Helper()
	time.Sleep(3 * refetchLate)
	if n := s.Stats().Repairs; n != pinnedBlocks/pinnedApart || s.short() {
		t.Fatalf("%d blocks are repaired: %+v", n, core{s}.levels())
	}
	mustHold(t, s.Volume(1), 0, pinnedBlocks, noise)
}

// TestRefetchInLastRoom: a pool with bad segments runs out of room, even for moves. Repairs go on in small steps, each
// of which makes room for more.
func TestRefetchInLastRoom(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		_, s := newPinned(t)
		defer mustClose(t, s)
		takeRoomOfMoves(s)
		mustUnpin(t, s)
	})
}

// TestScrubLeavesLastRoom: the repairs of a scrub, which may free no segment, do not take that room.
func TestScrubLeavesLastRoom(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		_, s := newPinned(t)
		defer mustClose(t, s)
		takeRoomOfMoves(s)
		if last := mustScrub(t, s); last.Damaged == 0 || last.Repaired > 0 {
			t.Errorf("the scrub: %+v", last)
		}
		mustUnpin(t, s)
	})
}

// withBadPages returns a pool without a cleaner, and its bad segments. Each of these is half full of pages.
func withBadPages(t *testing.T) (s *Store, bad []uint32) {
	r := newRig(t, 1, 128*format.SegmentMin)
	r.cfg.ScrubInterval, r.cfg.MergeInterval = -1, -1
	s = r.start()
	t.Cleanup(func() { mustClose(t, s) })
	s.rooms().cleaner.stopNow()
	storeLeaves(t, s, 1000, noise)
	time.Sleep(5 * time.Minute) // for checkpoints
	s.segs.Change(func() {
		for n, seg := range s.segs.All() {
			if seg.State() == disks.SegmentSealed && seg.Pages() > 0 {
				seg.GiveUp(false)
				bad = append(bad, n)
			}
		}
	})
	other := false
	if err := (core{s}).rewriteMetadata(func(uint32) bool { other = !other; return other }); err != nil {
		t.Fatal(err)
	}
	time.Sleep(5 * time.Minute)
	return s, bad
}

// TestRefetchOfManyPages: the bad segments of a full pool hold more pages than its free ones can take. The pages move
// in steps, each of which makes room for the next. Without room they stay, and the attempts write no checkpoints.
func TestRefetchOfManyPages(t *testing.T) {
	oneClient(t)
	t.Parallel()
	for free, moves := range map[int32]bool{moveSegments + 1: true, startSegments: false} {
		synctest.Test(t, func(t *testing.T) {
			s, _ := withBadPages(t)
			takeFree(s, free)
			before := s.Stats().Checkpoints
			s.rooms().refetcher.found.raise()
			time.Sleep(10 * refetchLate)
			bad, written := s.rooms().cleaner.badSegments(), s.Stats().Checkpoints-before
			if s.Failure() != nil || moves != (bad == 0) || moves != (written > 0) {
				t.Fatalf("%d free segments: %d bad ones after %d checkpoints: %v", free, bad, written, s.Failure())
			}
			mustCheck(t, s)
		})
	}
}

// TestPagesInLastRoom: only pages of preferred segments take the room of repairs.
func TestPagesInLastRoom(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, bad := withBadPages(t)
		takeRoomOfMoves(s)
		for _, preferred := range [][]uint32{nil, bad} {
			s.preferred.Store(&preferred)
			err := core{s}.rewriteMetadata(func(n uint32) bool { return slices.Contains(bad, n) })
			if n := s.pg.DirtyPages(); !errors.Is(err, errNoRoom) || n > 0 != (preferred != nil) {
				t.Errorf("%d segments are preferred, and %d pages move: %v", len(preferred), n, err)
			}
		}
	})
}

// neverShort is a store whose shortages are over when the refetcher asks.
type neverShort struct{ refetchStore }

func (neverShort) short() bool { return false }

// TestRefetchAfterNoRoom: repairs leave the last segments to checkpoints, and go on when the pool gets a disk. An
// attempt without room does not count, so they do not wait for the next hour.
func TestRefetchAfterNoRoom(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		r, s := newPinned(t)
		defer mustClose(t, s)
		synctest.Wait()
		s.rooms().refetcher.store = neverShort{core{s}}
		takeFree(s, repairSegments-2) // the rests of two open segments count as room
		time.Sleep(refetchAgain)
		if n := s.Stats().Repairs; n > 0 {
			t.Errorf("%d blocks are repaired: %+v", n, core{s}.levels())
		}
		if _, err := s.AddDevice(t.Context(), r.addDisk(2, 48<<20), disks.NewDisk{}); err != nil {
			t.Fatal(err)
		}
		mustUnpin(t, s)
	})
}

// rewriter overwrites random blocks of a poured volume, and knows their content also after refused writes.
type rewriter struct {
	v       *Volume
	c       *client
	rng     *rand.Rand
	numbers []uint64 // of the blocks' contents
}

func newRewriter(t *testing.T, s *Store, rng *rand.Rand, blocks int) *rewriter {
	t.Helper()
	w := &rewriter{rng: rng, numbers: make([]uint64, blocks)}
	for i := range w.numbers {
		w.numbers[i] = uint64(i)
	}
	w.v, w.c = poured(t, s, blocks)
	return w
}

func (w *rewriter) content(block uint64) []byte { return noise(w.numbers[block]) }

func (w *rewriter) one() error {
	block, number := w.rng.IntN(len(w.numbers)), w.rng.Uint64()
	err := w.c.do(w.c.write(1, w.v.Meta().Durable.Seq+1, vol.BlockNo(block), noise(number)))
	if err == nil {
		w.numbers[block] = number
	}
	return err
}

// many writes as many blocks as the volume has, up to the first error.
func (w *rewriter) many() (err error) {
	for i := 0; i < len(w.numbers) && err == nil; i++ {
		err = w.one()
	}
	return err
}

func (w *rewriter) mustHold(t *testing.T) {
	t.Helper()
	mustHold(t, w.v, 0, len(w.numbers), w.content)
}

// TestRefetchEndsShortage: a disk has damage all over, and the other node is away. The cleaner uses up all room for
// moves out of segments that it cannot free. Soon after the other node is back, the pool has its room again.
func TestRefetchEndsShortage(t *testing.T) {
	oneClient(t)
	eachSeed(t, 3, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			var told heard
			r, rng := newRig(t, seed, 96<<20), testRand(seed)
			r.format(1 << 20)
			r.cfg.ScrubInterval, r.cfg.Event = -1, told.hear
			s := r.start()
			defer mustClose(t, s)
			w := newRewriter(t, s, rng, int(s.Room().Usable*9/10/dedup.BlockSize))
			for range 2 {
				rotSome(s, r, rng, 40)
			}
			err := w.many()
			synctest.Wait()
			if events := told.of("no-space"); !errors.Is(err, ErrNoSpace) || len(events) == 0 ||
				!strings.Contains(events[0], "Damaged blocks") || !strings.Contains(events[0], "scrub start") {
				t.Fatalf("without the other node: %v, %q", err, events)
			}
			time.Sleep(5 * refetchLate)
			s.setBlockDonor(byPlaceOnly(func(_ vol.ID, block uint64) []byte { return w.content(block) }))
			time.Sleep(3 * refetchLate)
			if n := s.rooms().cleaner.badSegments(); n > 0 {
				t.Errorf("%d segments are still bad", n)
			}
			if err := w.one(); err != nil {
				t.Fatalf("with the other node: %v", err)
			}
			mustScrub(t, s)
			w.mustHold(t)
			mustCheck(t, s)
		})
	})
}
