package lsfs

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestScrubRepairsManyByPlace: one pass repairs any number of blocks that the other node finds only by their places.
func TestScrubRepairsManyByPlace(t *testing.T) {
	oneClient(t)
	t.Parallel()
	l := newLossRig(t)
	defer mustClose(t, l.Store)
	l.rooms().refetcher.end()
	l.rooms().phases.repairs.rested = time.Now().Add(time.Hour) // so that all of them wait together
	l.setBlockDonor(byPlaceOnly(lossContent))
	if last := mustScrub(t, l.Store); last.Damaged != uint64(l.held) || last.Repaired != last.Damaged || last.Lost != 0 {
		t.Errorf("%d blocks were on the device: %+v", l.held, last)
	}
	l.mustBeWhole(t)
}

// rotRoom is the number of blocks in a pool of newSpoilt: they fill several segments, and several reads of a scrub.
const rotRoom = 600

// newSpoilt returns a pool with a volume in sealed segments. One bit is wrong where spot says, for an early and a late
// block.
func newSpoilt(t *testing.T, event func(Event), spot func(s *Store, block format.Addr) format.Addr) (*rig, *Store) {
	r := newRig(t, 1, 16<<20)
	r.cfg.ScrubInterval, r.cfg.Event = -1, event
	s := r.start()
	mustCreate(t, s, 1, rotRoom)
	fillNoise(newClient(t, s), new(vol.Seq), rotRoom, 1)
	if err := errors.Join(core{s}.turnTheLog(), s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	for _, no := range []vol.BlockNo{100, 500} {
		_, off := s.segs.Locate(spot(s, addrOf(t, s, no)))
		r.disks["disk0"].FlipBit(off, 3)
	}
	return r, s
}

func theBlock(_ *Store, block format.Addr) format.Addr { return block }

func itsRecords(t *testing.T) func(*Store, format.Addr) format.Addr {
	return func(s *Store, block format.Addr) format.Addr {
		return format.MakeAddr(block.Segment(), commitAt(t, s, block).Offset+format.CommitHeaderSize)
	}
}

var noiseByPlace = byPlaceOnly(func(_ vol.ID, block uint64) []byte { return noiseAt(block) })

// pouredByPlace is a donor for what poured has written.
var pouredByPlace = byPlaceOnly(func(_ vol.ID, block uint64) []byte { return noise(block) })

// TestScrubRepairsSoon: a block that needs its place for the repair does not wait for the end of the pass.
func TestScrubRepairsSoon(t *testing.T) {
	_, s := newSpoilt(t, nil, theBlock)
	defer mustClose(t, s)
	var read []uint64
	s.setBlockDonor(func(ctx context.Context, fp dedup.Fingerprint, places []Place) (dedup.Block, error) {
		if len(places) > 0 {
			read = append(read, s.Scrub().Current.Blocks)
		}
		return noiseByPlace(ctx, fp, places)
	})
	if last := mustScrub(t, s); last.Repaired != 2 || len(read) != 2 || read[0] > rotRoom/2 {
		t.Errorf("repairs after %v blocks: %+v", read, last)
	}
}

// TestScrubKeepsFindings: the store is restarted while a pass has findings that are not repaired yet. The pass repairs
// them, and counts each once.
func TestScrubKeepsFindings(t *testing.T) {
	for _, name := range []string{"blocks", "commits"} {
		t.Run(name, func(t *testing.T) {
			var store atomic.Pointer[Store]
			var found atomic.Int32
			spot := theBlock
			if name == "commits" {
				spot = itsRecords(t)
			}
			r, s := newSpoilt(t, func(e Event) {
				if e.Code == "corrupt" && found.Add(1) == 2 {
					store.Load().StopScrub()
				}
			}, spot)
			store.Store(s)
			s.rooms().phases.repairs.rested = time.Now().Add(time.Hour)
			s.StartScrub(true)
			if err := s.WaitScrub(t.Context()); err != nil || s.Scrub().Phase != ScrubPhase(name) {
				t.Fatalf("%v, stopped at %+v", err, s.Scrub())
			}
			r.cfg.ScrubFrom = s.Scrub().ScrubState
			mustClose(t, s)
			s = r.start()
			defer mustClose(t, s)
			s.setBlockDonor(noiseByPlace)
			if last := mustScrub(t, s); last.Damaged != 2 || last.Repaired != 2 {
				t.Errorf("the interrupted pass: %+v", last)
			}
			if last := mustScrub(t, s); last.Damaged != 0 {
				t.Errorf("the next pass: %+v", last)
			}
			mustRead(t, s.Volume(1), rotRoom, noiseAt)
		})
	}
}

// crowdedBlocks has no room to move blocks.
type crowdedBlocks struct{ blockStore }

func (crowdedBlocks) moveBlocks([]move) error { return errNoRoom }

// TestScrubWithoutRoom: a pass ends although there is no room to repair damaged commits. The next one repairs them.
func TestScrubWithoutRoom(t *testing.T) {
	_, s := newSpoilt(t, nil, itsRecords(t))
	defer mustClose(t, s)
	blocks := &s.rooms().phases.blocks
	blocks.core = crowdedBlocks{blocks.core}
	if last := mustScrub(t, s); last.Damaged != 2 || last.Repaired != 0 {
		t.Errorf("without room: %+v", last)
	}
	blocks.core = core{s}
	if last := mustScrub(t, s); last.Damaged != 2 || last.Repaired != 2 {
		t.Errorf("with room: %+v", last)
	}
}
