package lsfs

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/vol"
)

// farDonor has the blocks of a lossRig. A call takes a second even if it is cancelled, and longer for later blocks.
type farDonor struct {
	mu                sync.Mutex
	flying, flyingMax int
}

func (d *farDonor) ask(ctx context.Context, list []Wanted) {
	d.count(1)
	defer d.count(-1)
	time.Sleep(time.Second + time.Duration(list[0].Places[0].Start)*time.Microsecond)
	oneByOne(byPlaceOnly(lossContent))(ctx, list)
}

func (d *farDonor) count(n int) (flying, flyingMax int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.flying += n
	d.flyingMax = max(d.flyingMax, d.flying)
	return d.flying, d.flyingMax
}

// TestRepairsOverlap: many parcels are under way, but not all. The walk meets the last of their blocks again in the
// snapshot, and each is stored once.
func TestRepairsOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, d := newLossRig(t), &farDonor{}
		defer mustClose(t, l.Store)
		l.SetDonor(d.ask, noSpots)
		time.Sleep(refetchSoon + 7*time.Second)
		if _, most := d.count(0); most > parcelsMax || l.Stats().Repairs != int64(l.held) {
			t.Errorf("%d of %d blocks are repaired, up to %d parcels at once", l.Stats().Repairs, l.held, most)
		}
		l.mustBeWhole(t)
	})
}

// TestRefetchInSets: a device has more blocks than one set holds. A single attempt still repairs them all.
func TestRefetchInSets(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		l, walks := newLossRig(t), 0
		defer mustClose(t, l.Store)
		l.rooms().refetcher.setBytes = 1
		l.SetDonor(oneByOne(byPlaceOnly(lossContent)), func(_ context.Context, id vol.ID, _ []vol.BlockNo) []tour.Spot {
			if id == 1 {
				walks++
			}
			return nil
		})
		if time.Sleep(refetchSoon + time.Second); walks < 2 || l.Stats().Repairs != int64(l.held) {
			t.Errorf("%d of %d blocks are repaired, in %d sets", l.Stats().Repairs, l.held, walks)
		}
		l.mustBeWhole(t)
	})
}

// TestRefetchVerifies (CHECKED): intact blocks with another content repair nothing.
func TestRefetchVerifies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLossRig(t)
		defer mustClose(t, l.Store)
		l.setBlockDonor(byPlaceOnly(func(id vol.ID, block uint64) []byte { return lossContent(id, block+1) }))
		if time.Sleep(refetchSoon + time.Second); l.Stats().Repairs != 0 {
			t.Fatalf("%d wrong blocks were stored", l.Stats().Repairs)
		}
		l.setBlockDonor(byPlaceOnly(lossContent))
		time.Sleep(refetchLate)
		l.mustBeWhole(t)
	})
}

// TestCloseAwaitsParcels: a fetch uses the cache, so none may outlast the store.
func TestCloseAwaitsParcels(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, d := newLossRig(t), &farDonor{}
		l.SetDonor(d.ask, noSpots)
		time.Sleep(refetchSoon + 2500*time.Millisecond)
		mustClose(t, l.Store)
		if flying, most := d.count(0); flying != 0 || most < 2 {
			t.Errorf("%d of %d parcels are under way", flying, most)
		}
	})
}

// TestOverwrittenIsNotLost: a host unmaps damaged blocks while a scrub asks for them, so no node has them any more.
func TestOverwrittenIsNotLost(t *testing.T) {
	var told heard
	_, s := newSpoilt(t, told.hear, theBlock)
	defer mustClose(t, s)
	c := newClient(t, s)
	s.setBlockDonor(func(_ context.Context, _ dedup.Fingerprint, places []Place) (dedup.Block, error) {
		for _, p := range places {
			seq := s.Volume(1).Meta().Durable.Seq + 1
			c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: p.Start, Count: 1})
		}
		return dedup.Block{}, ErrNotFound
	})
	if last := mustScrub(t, s); last.Damaged != 2 || last.Lost != 0 || len(told.of("block-lost")) != 0 {
		t.Errorf("%+v, events %q", last, told.of("block-lost"))
	}
}
