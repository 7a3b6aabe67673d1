package lsfs

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/tests/lab"
)

// TestThrottleHolds: hosts overwrite a nearly full pool far faster than its cleaner frees space. They are slowed down
// evenly, and hardly ever stopped at the reserve.
func TestThrottleHolds(t *testing.T) {
	if lab.Race {
		t.Skip("the detector slows it too much, and TestBusyModel has the same goroutines")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newTiersOf(t, cleanStage, 60<<20, 400<<20)
		paced := map[string]*devicetest.Paced{}
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			paced[path] = devicetest.Pace(d)
			return paced[path], err
		}
		e := newEdgeOn(t, r, 4096, 0.97)
		paced["flash"].Set(128<<20, 0)
		paced["capacity"].Set(16<<20, time.Millisecond)
		for range 1200 {
			e.queueOverwrites(4, 16)
			e.mustCommit()
		}
		if st := e.Stats(); st.SpaceWaits > 5 || st.Paced == 0 {
			t.Errorf("operations were stopped %d times, and delayed for %v", st.SpaceWaits, st.Paced)
		}
	})
}

// TestThrottleShortensBatches: however slow the cleaner is, hosts get no more than its rate at half of the span, and
// their writes keep completing.
func TestThrottleShortensBatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		e := newEdgeOn(t, newTiersOf(t, longSegment, 140*longSegment), 4096, 0)
		defer holdMovers(e.Store)()
		e.throttle.cost.note(time.Second, 1<<20)
		takeFree(e.Store, e.reserve()+e.span()/2-1)
		e.queueWrite(0, 1) // sets the price
		e.mustCommit()
		began := time.Now()
		for i := range 64 {
			e.queueWrite(16*i, 16)
		}
		e.Kick()
		for ops := e.Stats().Ops; ops < 1+64; ops = e.Stats().Ops {
			if time.Sleep(2 * cleanerStep); e.Stats().Ops == ops {
				t.Errorf("no progress after %d operations", ops)
			}
		}
		if e.mustCommit(); time.Since(began) < 4*time.Second {
			t.Errorf("4 MiB took %v", time.Since(began))
		}
	})
}
