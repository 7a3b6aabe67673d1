package lsfs

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// newFlashes returns a pool of flash disks, each with enough segments for a helper.
func newFlashes(t *testing.T, n int) *rig {
	r := newRig(t, 1, slices.Repeat([]int64{52 << 20}, n)...)
	r.cfg.ScrubInterval = -1
	return r
}

// TestFlashCrewRate: hosts overwrite a pool of four disks that is 95 % full. In virtual time the cleaner alone
// transfers more than one disk can, and nothing is refused.
func TestFlashCrewRate(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rate, run = 32 << 20, 16
		r := newFlashes(t, 4)
		r.cfg.GarbageMax = 10
		r.paceAll(rate, 0)
		s := r.start()
		p := newCrowded(t, s, run)
		p.overwrite(len(p.shift) / 8)
		began, moved := time.Now(), s.stats.cleaner.bytes.Load()
		p.overwrite(len(p.shift) / 8)
		moved = s.stats.cleaner.bytes.Load() - moved
		if busy := 2 * float64(moved) / time.Since(began).Seconds() / rate; busy < 1.1 {
			t.Errorf("the moved blocks alone kept %.2f disks busy", busy)
		}
		p.mustEnd(t)
	})
}

// crowded is a pool that is 95 % full, and is overwritten in runs of blocks.
type crowded struct {
	*client
	run   int
	shift []uint64 // by run: how often it was overwritten
}

func newCrowded(t *testing.T, s *Store, run int) *crowded {
	runs := int(s.Room().Usable*95/100/(dedup.BlockSize+identityCost)) / run
	_, c := poured(t, s, runs*run)
	return &crowded{client: c, run: run, shift: make([]uint64, runs)}
}

func (p *crowded) content(i uint64) []byte { return noise(p.shift[int(i)/p.run]<<32 + i) }

// overwrite writes so many runs at random.
func (p *crowded) overwrite(runs int) {
	seq := p.s.Volume(1).Meta().Durable.Seq
	rng := testRand(uint64(seq))
	for range runs {
		at := rng.IntN(len(p.shift))
		p.shift[at]++
		var data []byte
		for i := range p.run {
			data = append(data, p.content(uint64(at*p.run+i))...)
		}
		seq++
		p.must(p.write(1, seq, vol.BlockNo(at*p.run), data))
	}
}

// mustEnd reads, checks and closes the pool.
func (p *crowded) mustEnd(t *testing.T) {
	t.Helper()
	mustRead(t, p.s.Volume(1), len(p.shift)*p.run, p.content)
	mustCheck(t, p.s)
	mustClose(t, p.s)
}

// TestFlashCrewOnlyInNeed: helpers clean flash only while operations are throttled, and only in a pool of several
// disks. They leave the last segments to the first mover.
func TestFlashCrewOnlyInNeed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for name, x := range map[string]struct {
			rig    *rig
			spare  int32 // free segments on flash, above the reserve
			helped bool
		}{
			"in need":      {newFlashes(t, 2), 12, true},
			"with room":    {newFlashes(t, 2), 60, false},
			"without room": {newFlashes(t, 2), 2 * helperRoom, false},
			"one disk":     {newRig(t, 1, 104<<20), 12, false},
			"small disks":  {newRig(t, 1, 40<<20, 40<<20), 12, false},
		} {
			s := x.rig.start()
			poured(t, s, 100)
			w, resume := &s.rooms().cleaner.crew, pauseCleaner(s)
			leaveFree(s, disks.Flash, s.reserve()+x.spare)
			if h := w.helperFor(withBlocks(s, disks.Flash)[0], toKeepUp); x.helped != (h != nil) {
				t.Errorf("%s: a helper works: %v", name, h != nil)
			}
			resume()
			mustClose(t, s)
		}
	})
}

// TestFlashCrewCrash cuts the power at every second write or flush, while helpers clean segments with graves, and
// checkpoints free them.
func TestFlashCrewCrash(t *testing.T) {
	t.Parallel()
	const blocks, run, dead = 600, 20, 12
	r := newFlashes(t, 2)
	s := r.start()
	poured(t, s, blocks)
	for at := 0; at < blocks; at += run {
		unmapNext(t, s, at, dead)
	}
	moments, full := newRecorder(r, 1, 2, func() bool { return true }), withBlocks(s, disks.Flash)
	moments.start()
	leaveFree(s, disks.Flash, s.reserve()+12)
	eventually(t, "the segments are freed", func() bool {
		return s.Stats().SegmentsCleaned >= int64(len(full)) && s.segs.Returning() == 0
	})
	moments.stop()
	first := &s.rooms().cleaner.mover // it works too, if checkpoints are late or early
	first.turn.Lock()
	if s.rests[restsOfHelpers].Load() == 0 || s.rests[streamCold].Load() != first.out[0].rest() {
		t.Error("no helper has worked, or its segment counts as room for the first mover")
	}
	first.turn.Unlock()
	mustClose(t, s)
	moments.each(t, func(_ int, _ *moment[bool], s *Store) {
		mustRead(t, s.Volume(1), blocks, func(i uint64) []byte {
			if i%run < dead {
				return make([]byte, dedup.BlockSize)
			}
			return noise(i)
		})
		mustCheck(t, s)
		mustClose(t, s)
	})
}
