package lsfs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// TestYield: background work pauses for as long as it has worked, but only if that helps operations.
func TestYield(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRig(t, 1, 64<<20).start()
		defer mustClose(t, s)
		var y yielding
		for _, c := range []struct {
			name         string
			before       func()
			worked, want time.Duration
		}{
			{"no operations", func() {}, yieldFrom, 0},
			{"a short step", func() { s.stats.ops.Add(1) }, yieldFrom / 2, 0},
			{"a second short step", func() {}, yieldFrom / 2, yieldFrom},
			{"no further operations", func() {}, yieldFrom, 0},
			{"a queued write", func() { s.waiting.Add(1) }, yieldFrom, yieldFrom},
			{"a long step", func() {}, time.Hour, cleanTick},
			{"a write that waits for room", func() { takeFree(s, s.reserve()) }, yieldFrom, 0},
		} {
			c.before()
			began := time.Now()
			if s.yield(&y, c.worked, nil); time.Since(began) != c.want {
				t.Errorf("%s: a pause of %v, want %v", c.name, time.Since(began), c.want)
			}
		}
	})
}

// slowEntries is a store in which the look at an identity page takes a step.
type slowEntries struct {
	core
	step func()
}

func (s slowEntries) entriesAt(i uint64, f func([]byte, uint64)) (uint64, uint32, error) {
	s.step()
	return s.core.entriesAt(i, f)
}

// TestWalksYield: walks leave operations half of the time, also where all pages are in RAM.
func TestWalksYield(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRig(t, 1, 64<<20).start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, 2*format.WordsPerPage)
		c := newClient(t, s)
		c.must(c.write(1, 1, 0, noise(1)))
		c.must(c.write(1, 2, format.WordsPerPage, noise(2)))
		synctest.Wait()
		var worked time.Duration
		step := func() {
			time.Sleep(yieldFrom)
			worked += yieldFrom
			s.stats.ops.Add(1)
		}
		for name, walk := range map[string]func() error{
			"leaves": func() error {
				return core{s}.eachCountedLeaf(t.Context(), nil, nil, func(vol.ID, uint64, uint32, []byte) { step() })
			},
			"owners": func() error {
				w, v := core{s}.ownerWalk(), s.Volume(1)
				defer w.close()
				return w.leaves(t.Context(), func() pages.Tree { return v.mapTree }, ownedByVolume, true,
					func([]byte) { step() })
			},
			"identities": func() error {
				_, err := explain(t.Context(), slowEntries{core{s}, step}, true, explainWindow, nil)
				return err
			},
		} {
			began := time.Now()
			worked = 0
			if err := walk(); err != nil || worked == 0 || time.Since(began) != 2*worked {
				t.Errorf("%s: %v of work took %v: %v", name, worked, time.Since(began), err)
			}
		}
	})
}
