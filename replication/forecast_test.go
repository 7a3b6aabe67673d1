package replication

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// TestForecast (Y6): a resync that waits says how long all of them take. Half of each chunk is missed, so a list halves
// the total.
func TestForecast(t *testing.T) {
	for name, listed := range map[string]bool{"chunks": false, "lists": true} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { forecastOf(t, listed) }) })
	}
}

func forecastOf(t *testing.T, listed bool) {
	const volumes, chunks = 4, 16
	b := newBench(t)
	b.inVirtualTime()
	_, start, _ := b.onDisks(2)
	a, c := b.pairBy(start, chunks*chunkBytes)
	defer b.stopAll()
	for id := vol.ID(2); id <= volumes; id++ {
		b.mirror(a, id, chunks*chunkBytes)
	}
	b.stop(2, c)
	for i := range uint64(volumes * chunks) {
		a.writeTo(t, vol.ID(1+i/chunks), i%chunks*chunkBytes, pattern(i, chunkBytes/2))
	}
	a.sendMissed.Store(listed)
	a.SetResyncRate(1 << 20)
	a.resyncs.active.Add(shortAtOnce - 1) // one at a time
	start(2)

	var ends []time.Time
	for pending := true; pending; time.Sleep(time.Second) {
		pending = false
		for id := vol.ID(1); id <= volumes; id++ {
			r := a.Volume(id).Status().Replicas[1]
			if pending = pending || !r.InSync; r.Total == 0 && r.Left > 0 {
				ends = append(ends, time.Now().Add(r.Left))
			}
		}
	}
	if len(ends) < 10 {
		t.Fatalf("%d forecasts", len(ends))
	}
	slices.SortFunc(ends, time.Time.Compare)
	if off := time.Since(ends[len(ends)/2]); off.Abs() > 3*time.Second { // of 32 s
		t.Errorf("the median forecast is off by %s", off)
	}
	if sum := &a.resyncs.forecast.running; sum.total.Load() != sum.done.Load() {
		t.Errorf("%d of %d bytes are done at the end", sum.done.Load(), sum.total.Load())
	}
}

// TestForecastSideBySide (Y6): the longest of several resyncs that run at once will have the whole rate in the end.
func TestForecastSideBySide(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := absentee{volumes: 4, parcels: 24, away: 5 * time.Second, content: func(seed uint64) []byte {
			if seed >= 24 && seed%3 > 0 {
				return nil // the first volume misses three times as much as the others
			}
			return unique(seed)
		}}
		var latest time.Duration
		took := x.run(t, func(owner *testNode, since time.Duration) {
			owner.SetResyncRate(2 << 20)
			if left := owner.Volume(1).Status().Replicas[1].Left; left > 0 {
				latest = max(latest, since+left)
			}
		})
		if latest < took*3/4 || took*3/2 < latest {
			t.Errorf("the latest end that was foretold is after %v, the true one after %v", latest, took)
		}
	})
}

// TestForecastAwaitsAll (Y6): a resync that has a quarter of the rate gives no time before the whole rate is known.
func TestForecastAwaitsAll(t *testing.T) {
	n := &Node{}
	q := &n.resyncs
	q.active.Store(2)
	own, other := &progress{sum: &q.forecast.running}, &progress{sum: &q.forecast.running}
	own.expect(100)
	other.expect(60)
	var told []time.Duration
	for now := second; now <= 4*second; now += second {
		own.advance(1)
		other.advance(3)
		own.measure(now)
		told = append(told, q.leftOf(own))
		n.forecastResyncs(now)
	}
	if want := 36 * time.Second; slices.Max(told) != 0 || q.leftOf(own) != want {
		t.Errorf("the time left was %v and is %v, want none and %v", told, q.leftOf(own), want)
	}
}

// TestBacklog (Y6): a resync that waits counts with its estimate, and no longer when it runs.
func TestBacklog(t *testing.T) {
	n := &Node{}
	q, first, next := &n.resyncs, &turn{}, &turn{}
	q.forecast.next = 2 * second // no estimates are made
	q.add(first)
	q.forecast.running.expect(10)
	q.forecast.running.advance(4)
	q.add(next)
	next.bytes.Store(100)
	for _, want := range []int64{110, 10} {
		n.forecastResyncs(second)
		if done, total := q.backlog(first); done != 4 || total != want {
			t.Errorf("%d of %d bytes are done, want 4 of %d", done, total, want)
		}
		q.dispatch()
	}
}
