package lsfs

import (
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// TestUnpinWhileHalted: only a pin keeps a block whose count was too low. When the pin goes, the pool doubts its counts
// already, so the block stays for the map that still names it.
func TestUnpinWhileHalted(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, 16<<20)
		r.cfg.ScrubInterval = -1
		s := r.start()
		defer mustClose(t, s)
		v, c := mustCreate(t, s, 1, 2), newClient(t, s)
		for i := range 2 {
			c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i), noise(1)))
		}
		b, _ := s.Pin(new(dedup.NewReducer(testKey).Fingerprint(noise(1))))
		s.enter()
		s.mu.Lock()
		at, leaf, _ := s.entryOf(b)
		s.setRefs(b, at, leaf, 1)
		s.mu.Unlock()
		s.leave()
		c.must(c.write(1, 3, 0, noise(2)))
		s.doubts.low.Store(true)
		s.Unpin(b)
		synctest.Wait()
		mustScrub(t, s)
		mustEqualAs(t, v, []uint64{2, 1}, noise)
		mustCheck(t, s)
	})
}
