package replication

import (
	"testing"
	"time"
)

// The time left follows the recent speed: neither that of the whole resync, nor that of its slow beginning.
func TestTimeLeft(t *testing.T) {
	var p progress
	now := second
	run := func(d time.Duration, speed int64) {
		for end := now.After(d); now < end; now += second / 10 {
			p.done.Add(speed / 10)
			p.measure(now)
		}
	}
	near := func(want time.Duration) {
		t.Helper()
		if got := p.left(); got < want*8/10 || want*12/10 < got {
			t.Errorf("%s are left, want about %s", got, want)
		}
	}
	p.total.Store(1 << 30)
	run(time.Second, 0) // the first parts are under way
	run(2*time.Second, 8<<20)
	if p.left() != 0 {
		t.Errorf("%s are left of a resync that has hardly begun", p.left())
	}
	run(1500*time.Millisecond, 128<<20)
	near(6400 * time.Millisecond)
	run(2500*time.Millisecond, 128<<20)
	near(4 * time.Second)
	run(8*time.Second, 16<<20)
	near(24 * time.Second)
	// While the resync stands still the time does not grow, and soon it is not known.
	run(4*time.Second, 0)
	near(24 * time.Second)
	if run(2*time.Second, 0); p.left() != 0 {
		t.Errorf("%s are left of a resync that stands still", p.left())
	}
	run(4*time.Second, 16<<20)
	near(20 * time.Second)
	p.done.Store(1 << 30)
	if p.left() != 0 {
		t.Errorf("%s are left at the end", p.left())
	}
	// After ten minutes, a pause of some seconds hardly changes the time.
	p = progress{}
	p.total.Store(1200 * 100 << 20)
	run(10*time.Minute, 100<<20)
	run(5*time.Second, 0)
	near(10 * time.Minute)
}
