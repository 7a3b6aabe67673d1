package lsfs

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// loseBehindFullFlash cuts the power when the flash of a pool has so many free segments, and gives its capacity disk
// up. The hosts' last operation has unmapped so many blocks on flash. whole is the same pool with the disk.
func loseBehindFullFlash(t *testing.T, free int32, unmapped uint32) (without, whole *rig) {
	r := newTiers(t, 16<<20, 32<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	mustCreate(t, s, 1, 1<<20)
	p, at := &crampedPool{client: newClient(t, s)}, 0
	write := func() {
		p.writeTen(at)
		at += 10
		synctest.Wait() // a checkpoint that lags behind the writes would leave another pool
	}
	for at < 300 {
		write()
	}
	sealOnCapacity(s)
	s.rooms().cleaner.stopNow()
	for synctest.Wait(); s.segs.FreeOf(disks.Flash) > free; {
		write()
	}
	p.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: p.seq + 1}, Start: 400, Count: unmapped})
	synctest.Wait()
	whole = r.crash(devicetest.CrashOptions{})
	without = &rig{tb: t, disks: map[string]*devicetest.Disk{"flash": whole.disks["flash"]}, names: r.names[:1]}
	without.configure()
	without.cfg.Forget = []disks.ID{deviceAt(t, s, "capacity").ID}
	mustClose(t, s)
	return without, whole
}

// TestLostRoom: the free segments of a pool were on the disk that is given up. Each start either lasts, or is refused
// with a remedy that works.
func TestLostRoom(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const starts = 3
	for _, c := range []struct {
		free     int32
		unmapped uint32
		lasting  int // starts, at least
	}{{0, 1, 0}, {2, 1, 0}, {3, 1, 0}, {4, 1, 1}, {6, 1, starts}, {1, 1000, 0}, {2, 1000, starts}} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := loseBehindFullFlash(t, c.free, c.unmapped)
			for started := range starts {
				s, err := Open(t.Context(), r.cfg)
				if err != nil {
					if started < c.lasting || !errors.Is(err, disks.ErrLost) ||
						!strings.Contains(err.Error(), "store salvage") {
						t.Fatalf("%+v, after %d starts: %v", c, started, err)
					}
					mustSalvage(t, r)
					return
				}
				err = s.Volume(1).SetMeta(t.Context(), s.Volume(1).Meta()) // a node logs this much, even without hosts
				// A scrub begins after a minute, and marks the blocks of the lost disk.
				if time.Sleep(3 * time.Minute); err != nil || s.Failure() != nil {
					t.Errorf("%+v, start %d: %v, %v", c, started+1, err, s.Failure())
				}
				next := r.crash(devicetest.CrashOptions{})
				_ = s.Close()
				next.cfg.Forget, r = r.cfg.Forget, next
			}
		})
	}
}

// TestMarksKeepRoom: a scrub finds the blocks of a lost disk in a full pool. It ends in any case. Its marks take few
// checkpoints, and none of the segments that the cleaner and the next start need.
func TestMarksKeepRoom(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const lost = 250
	for _, cramped := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := loseBehindFullFlash(t, 6, 1)
			s := r.start()
			defer mustClose(t, s)
			time.Sleep(30 * time.Second) // the cleaner gives up; the scrub begins after a minute
			s.rooms().cleaner.stopNow()
			synctest.Wait()
			want := []Place{{1, 0, lost}}
			if cramped {
				takeFree(s, cleanSegments)
				want = nil
			}
			before, _ := s.ckpt.numbers()
			time.Sleep(time.Minute)
			cuts, _ := s.ckpt.numbers()
			found, marked := s.Scrub().Last.Lost, core{s}.lostNow()
			if found != lost || !slices.Equal(marked, want) || cuts-before > lost/10 {
				t.Errorf("cramped %t: %d blocks are lost, marked: %v, in %d checkpoints", cramped, found, marked,
					cuts-before)
			}
		})
	}
}

// mustSalvage salvages a pool, which must keep blocks and take a volume then.
func mustSalvage(t *testing.T, r *rig) {
	t.Helper()
	r.persist()
	if report, err := Salvage(t.Context(), r.cfg, false, nil); err != nil || report.Blocks == 0 {
		t.Fatalf("%+v, %v", report, err)
	}
	s := r.start()
	mustCreate(t, s, 1, 100)
	mustClose(t, s)
}

// TestLostRoomComesBack: a start that is refused for lack of room changes nothing and reports no loss, so the
// disk can be put back.
func TestLostRoomComesBack(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		without, whole := loseBehindFullFlash(t, 1, 1)
		var told heard
		without.cfg.Event = told.hear
		if s, err := Open(t.Context(), without.cfg); err == nil {
			_ = s.Close()
			t.Fatal("the pool opens")
		}
		if events := told.of("device-lost"); len(events) > 0 || !NeedsMissing(t.Context(), without.cfg) {
			t.Errorf("events: %v", events)
		}
		s := whole.start()
		defer mustClose(t, s)
		mustHold(t, s.Volume(1), 0, 400, noise)
	})
}
