package replication

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"
)

// machineClocks models the three clocks of Linux. meanwhile runs before each reading of one.
type machineClocks struct {
	day, monotonic, boot int64
	noMonotonic          bool
	calls                int // of the system
	meanwhile            func()
}

func newMachineClocks() (*machineClocks, *bootClock) {
	m := &machineClocks{day: 1.8e18, boot: int64(time.Hour), meanwhile: func() {}}
	return m, newBootClock(m.cheap, m.exact)
}

func (m *machineClocks) run(d time.Duration) {
	m.monotonic += int64(d)
	m.sleep(d)
}

func (m *machineClocks) sleep(d time.Duration) {
	m.boot += int64(d)
	m.setDay(d)
}

func (m *machineClocks) setDay(by time.Duration) { m.day += int64(by) }

func (m *machineClocks) cheap() (day, monotonic int64, ok bool) {
	m.meanwhile()
	day = m.day
	m.meanwhile()
	if m.noMonotonic {
		return day, day, false
	}
	return day, m.monotonic, true
}

func (m *machineClocks) exact() Instant {
	m.meanwhile()
	m.calls++
	return Instant(m.boot)
}

func TestClockFollows(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*machineClocks)
		calls int
	}{
		"time passes":            {func(m *machineClocks) { m.run(50 * time.Millisecond) }, 0},
		"the machine sleeps":     {func(m *machineClocks) { m.sleep(3 * time.Second) }, 1},
		"the day is set forward": {func(m *machineClocks) { m.setDay(time.Hour) }, 1},
		"the day is set back":    {func(m *machineClocks) { m.setDay(-time.Hour) }, 1},
		"a sleep, and the day is set back by more": {func(m *machineClocks) {
			m.sleep(time.Minute)
			m.setDay(-time.Hour)
		}, 1},
		"a sleep is hidden": {func(m *machineClocks) {
			m.sleep(time.Minute)
			m.setDay(-time.Minute)
			m.run(time.Duration(offsetsLast))
		}, 1},
		"no monotonic reading": {func(m *machineClocks) {
			m.noMonotonic = true
			m.setDay(-time.Hour)
		}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			m, clock := newMachineClocks()
			clock.now()
			m.calls = 0
			c.event(m)
			for range 2 {
				if got := clock.now(); got != Instant(m.boot) {
					t.Errorf("the clock is off by %v", time.Duration(int64(got)-m.boot))
				}
			}
			if m.calls != c.calls {
				t.Errorf("%d system calls, want %d", m.calls, c.calls)
			}
		})
	}
}

// TestClockBetweenReadings lets the process stand still and the machine sleep between any two readings of a clock.
func TestClockBetweenReadings(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		m, clock := newMachineClocks()
		m.meanwhile = func() {
			d := time.Duration(rng.Int64N(int64(time.Microsecond) << rng.IntN(24)))
			switch rng.IntN(40) {
			case 0:
				m.run(d)
			case 1:
				m.sleep(d)
			default:
				m.run(time.Microsecond)
			}
		}
		last := Instant(0)
		for range 1000 {
			before := m.boot
			got := clock.now()
			if got < last || int64(got) < before-2*clockSlack || m.boot < int64(got) {
				t.Fatalf("seed %d: read %d after %d, while the kernel went from %d to %d", seed, got, last, before, m.boot)
			}
			last = got
		}
	}
}

// TestClockBesideMeasuring: another goroutine reads the clock while one stands still with the kernel's answer.
func TestClockBesideMeasuring(t *testing.T) {
	m, clock := newMachineClocks()
	clock.now()
	m.calls = 0
	var other Instant
	m.meanwhile = func() {
		if m.calls > 0 {
			m.meanwhile = func() {}
			m.run(time.Duration(clockSlack / 2))
			other = clock.now()
		}
	}
	clock.measure()
	if got := clock.now(); other == 0 || got < other {
		t.Errorf("read %d after %d", got, other)
	}
}

func TestSystemClock(t *testing.T) {
	clock := systemClock()
	if _, _, ok := clock.cheap(); !ok {
		t.Error("no monotonic reading: each look at the clock is a system call")
	}
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for range 10_000 {
				before, got, after := bootTime(), clock.now(), bootTime()
				if got < before-Instant(2*clockSlack) || after < got {
					t.Errorf("read %d while the kernel went from %d to %d", got, before, after)
					return
				}
			}
		})
	}
	all.Wait()
}

func BenchmarkClock(b *testing.B) {
	for name, now := range map[string]func() Instant{"derived": systemClock().now, "system call": bootTime} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				now()
			}
		})
	}
}
