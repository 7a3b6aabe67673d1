package lsfs

import (
	"slices"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

// TestScrubNamesDangling: identities are gone, as after a start that gave up their pages. A scrub names their blocks as
// lost, whatever has become of their slots. It raises no alarm, and changes no count but one that is wrong.
func TestScrubNamesDangling(t *testing.T) {
	for _, c := range []struct {
		name   string
		lost   Place
		reused bool
		spoilt int // is added to the count of the slot's new identity
	}{
		{name: "the slot is free", lost: Place{1, 70, 1}},
		{name: "the page is gone", lost: Place{1, 63, 64}},
		{name: "the slot has another identity", lost: Place{1, 70, 1}, reused: true},
		{name: "which counts too many", lost: Place{1, 70, 1}, reused: true, spoilt: 2},
		{name: "which counts too few", lost: Place{1, 70, 1}, reused: true, spoilt: -1},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t, 1, 16<<20)
			var told heard
			r.cfg.ScrubInterval, r.cfg.Event = -1, told.hear
			s := r.start()
			defer mustClose(t, s)
			mustCreate(t, s, 1, 300)
			client := newClient(t, s)
			client.must(client.write(1, 1, 0, many(1, 200)))
			identity := func(no vol.BlockNo) (b BID, entry []byte) {
				s.mu.RLock()
				defer s.mu.RUnlock()
				b, entry, _ = s.volumes[1].identity(no)
				return b, entry
			}
			for no := c.lost.Start; no < c.lost.Start+vol.BlockNo(c.lost.Blocks); no++ {
				b, entry := identity(no)
				s.enter()
				s.mu.Lock()
				_, leaf, _ := s.entryOf(b)
				s.kill(b, entry, leaf)
				s.doubts.dangling.Store(true)
				s.mu.Unlock()
				s.leave()
			}
			if c.reused {
				client.must(client.write(1, 2, 71, small(1000)))
				client.must(&Op{Kind: OpClone, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 3}, Start: 250, Count: 1, Source: 1,
					SourceStart: 71})
				old, _ := identity(70)
				now, _ := identity(71)
				if old.slot() != now.slot() {
					t.Fatalf("identity %d does not have the slot of %d", now, old)
				}
				spoil(s, now, c.spoilt)
			}

			for pass := range 2 {
				counters := uint64(0)
				if pass == 0 && c.spoilt != 0 {
					counters = 1
				}
				last := mustScrub(t, s)
				if got := s.Scrub(); last.Counters != counters || !got.Reclaim || !slices.Equal(got.Lost, []Place{c.lost}) {
					t.Errorf("pass %d: %+v", pass, got)
				}
			}
			if alarms := len(told.of("refs-low")); alarms != max(0, -c.spoilt) {
				t.Errorf("%d alarms", alarms)
			}
			client.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: s.Volume(1).Meta().Durable.Seq + 1},
				Count: 300})
			mustCheck(t, s)
		})
	}
}
