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
