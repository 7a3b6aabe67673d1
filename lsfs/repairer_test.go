package lsfs

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/vol"
)

// blockDonor is a donor that looks for one block.
type blockDonor func(ctx context.Context, fp dedup.Fingerprint, places []Place) (dedup.Block, error)

func (s *Store) setBlockDonor(d blockDonor) { s.SetDonor(oneByOne(d), noSpots) }

func noSpots(context.Context, vol.ID, []vol.BlockNo) []tour.Spot { return nil }

// oneByOne makes a donor that gets one block at a time.
func oneByOne(d blockDonor) Donor {
	var mu sync.Mutex
	return func(ctx context.Context, list []Wanted) {
		mu.Lock()
		defer mu.Unlock()
		for i := range list {
			list[i].Block, list[i].Err = d(ctx, list[i].Fingerprint, list[i].Places)
		}
	}
}

// placesOf walks the maps, and returns places of a block.
func placesOf(t *testing.T, s *Store, b BID) (places []Place) {
	t.Helper()
	unhurried := func(context.Context, int, time.Duration) error { return nil }
	err := core{s}.eachCountedLeaf(t.Context(), unhurried, nil, func(v vol.ID, first uint64, _ uint32, leaf []byte) {
		for i := range format.WordsPerPage {
			if BID(format.Word(leaf, i)) == b {
				places = addPlace(places, Place{v, vol.BlockNo(first) + vol.BlockNo(i), 1}, placesMax)
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return places
}

// byPlaceOnly is a donor whose index has lost all fingerprints. Its volumes and snapshots have this content.
func byPlaceOnly(content func(id vol.ID, block uint64) []byte) blockDonor {
	return func(_ context.Context, _ dedup.Fingerprint, places []Place) (dedup.Block, error) {
		if len(places) == 0 {
			return dedup.Block{}, ErrNotFound
		}
		c := client{red: dedup.NewReducer(testKey)}
		b, _ := c.reduce(content(places[0].Volume, uint64(places[0].Start)), false)
		return b, nil
	}
}

// TestRepairBesideUnreadableIdentities: a page of identities becomes unreadable while copies are fetched. The blocks of
// other pages are replaced all the same.
func TestRepairBesideUnreadableIdentities(t *testing.T) {
	const blocks = 2*format.EntriesPerPage - 1
	r := newRig(t, 1, 16<<20)
	s := r.start()
	defer mustClose(t, s)
	v := mustCreate(t, s, 1, blocks)
	fillNoise(newClient(t, s), new(vol.Seq), blocks, 1)
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	n, err := v.RepairChosen(t.Context(), 0, adjacent(blocks), func(ctx context.Context, list []Wanted) {
		oneByOne(noiseByPlace)(ctx, list)
		s.mu.RLock()
		_, page, _ := s.entryOf(1)
		s.mu.RUnlock()
		r.spoilPage(s, page)
		forgetPages(s)
	})
	if err != nil || n != format.EntriesPerPage {
		t.Errorf("%d blocks were replaced: %v", n, err)
	}
}

// indebtedStore takes all copies, and asks for a millisecond for each byte on behalf of the cleaner.
type indebtedStore struct{ repairStore }

func (indebtedStore) replaceDamaged(...intactCopy) error { return nil }
func (indebtedStore) flashDebt(int64) time.Duration      { return 0 }
func (indebtedStore) cleanerDebt(n int64) time.Duration  { return time.Duration(n) * time.Millisecond }

// TestRepairsWaitForCleaner: repairs are throttled as hosts are, but never stand still.
func TestRepairsWaitForCleaner(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := &repairer{core: indebtedStore{}}
		for bytes, want := range map[int]time.Duration{50: 50 * time.Millisecond, dedup.BlockSize: cleanTick} {
			began := time.Now()
			k.store([]*repair{{copy: dedup.Block{Data: make([]byte, bytes)}}})
			if took := time.Since(began); took != want {
				t.Errorf("%d bytes wait for %v, want %v", bytes, took, want)
			}
		}
	})
}
