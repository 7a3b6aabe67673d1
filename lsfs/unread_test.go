package lsfs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestUnreadForGood: a segment cannot be read, and no node has its blocks. The cleaner tries ever less often, and
// within a minute when there is a reason.
func TestUnreadForGood(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks = 1000
	refuse := func(r *rig, s *Store, no vol.BlockNo) uint32 {
		n := addrOf(t, s, no).Segment()
		r.refusePages(s, format.MakeAddr(n, 0), int64(s.segs.Bytes/format.PageSize))
		s.rooms().cleaner.empty(n, toClean)
		return n
	}
	for name, reason := range map[string]func(*testing.T, *rig, *Store){
		"a drain":     func(t *testing.T, r *rig, s *Store) { r.drainToNew(t, s) },
		"little room": func(_ *testing.T, _ *rig, s *Store) { takeFree(s, core{s}.levels().goal()-2) },
		"more damage": func(_ *testing.T, r *rig, s *Store) { refuse(r, s, blocks/2) },
		"little flash": func(t *testing.T, r *rig, s *Store) {
			if _, err := s.AddDevice(t.Context(), r.addDisk(2, 24<<20), disks.NewDisk{Class: disks.Capacity}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			s.rooms().cleaner.demote = func() bool { return false }
			leaveFree(s, disks.Flash, ofFlash(s.segs, flashEasy))
		},
	} {
		play := func(t *testing.T) {
			r, s, _ := atRest(t, blocks)
			defer mustClose(t, s)
			n := refuse(r, s, 0)
			tries := func(minutes int) (count int) {
				for range minutes {
					time.Sleep(time.Minute + time.Second)
					retried := false
					if s.segs.Inspect(func() { retried = s.segs.At(n).Retried() }); retried {
						s.rooms().cleaner.empty(n, toClean)
						count++
					}
				}
				return count
			}
			if got := tries(70); got != 6 { // after 1, 2, 4, 8, 16 and 32 minutes
				t.Errorf("%d tries in 70 minutes", got)
			}
			reason(t, r, s)
			r.disks["disk0"].Heal()
			tries(2)
			if left := badSegments(s); left > 0 {
				t.Errorf("%d segments are left alone although all can be read", left)
			}
		}
		t.Run(name, func(t *testing.T) { synctest.Test(t, play) })
	}
}
