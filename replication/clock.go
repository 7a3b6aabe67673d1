package replication

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// bootClock reads CLOCK_BOOTTIME, the clock of leases (L2), without a system call. Each cached read looks at its lease,
// and the call took an eighth of the node's time for such a read.
//
// Go reads only the time of day and the monotonic clock without a call. CLOCK_BOOTTIME is the monotonic clock plus the
// time that the machine has slept, and Linux adds each sleep to the time of day too (__timekeeping_inject_sleeptime).
// So while these two keep their distance, the machine has not slept. Any change of that distance makes the clock ask
// the kernel: a time of day that was set costs one call, and never changes the result.
//
// The clock never goes back, is never ahead of the kernel's, and is at most 2 × clockSlack behind it.
type bootClock struct {
	// cheap reads the time of day and then the monotonic clock. ok is false if there is no monotonic reading.
	cheap func() (day, monotonic int64, ok bool)
	exact func() Instant

	mu      sync.Mutex // held while offsets is replaced
	offsets atomic.Pointer[clockOffsets]
}

// clockOffsets says how far the other clocks are ahead of the monotonic one, in ns. It never changes.
type clockOffsets struct {
	day, boot int64
	until     int64 // monotonic time at which they are measured again
}

const (
	// clockSlack is the longest sleep that may go unnoticed, and the longest time that measuring the offsets may take.
	// A lease has a margin of 300 ms.
	clockSlack = int64(time.Millisecond)
	// offsetsLast bounds how long a sleep stays hidden if the time of day is set back by just its length.
	offsetsLast = int64(100 * time.Millisecond)
)

// systemClock returns the clock of this machine.
func systemClock() *bootClock {
	origin := time.Now()
	return newBootClock(func() (day, monotonic int64, ok bool) {
		t := time.Now()
		return t.UnixNano(), int64(t.Sub(origin)), hasMonotonic(t) && hasMonotonic(origin)
	}, bootTime)
}

// hasMonotonic is false for a time of day outside the years 1885 to 2157, which leaves Go no room for the reading.
func hasMonotonic(t time.Time) bool { return t != t.Round(0) }

func newBootClock(cheap func() (day, monotonic int64, ok bool), exact func() Instant) *bootClock {
	c := &bootClock{cheap: cheap, exact: exact}
	c.offsets.Store(&clockOffsets{boot: math.MinInt64, until: math.MinInt64})
	return c
}

// now may be called by any goroutine.
func (c *bootClock) now() Instant {
	day, monotonic, ok := c.cheap()
	o := c.offsets.Load()
	if moved := day - monotonic - o.day; ok && monotonic < o.until && -clockSlack <= moved && moved <= clockSlack {
		return Instant(monotonic + o.boot)
	}
	return c.measure()
}

// measure asks the kernel, and keeps the offsets for later calls of now.
func (c *bootClock) measure() Instant {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, before, began := c.cheap()
	day, monotonic, read := c.cheap()
	boot := c.exact()
	_, after, ended := c.cheap()
	if !began || !read || !ended {
		return boot
	}
	// boot - after is at most the true offset, and the true offset never falls.
	o := &clockOffsets{day: day - monotonic, boot: max(c.offsets.Load().boot, int64(boot)-after), until: math.MinInt64}
	if after-before <= clockSlack { // else the process stood still between two readings, and the next call measures
		o.until = after + offsetsLast
	}
	c.offsets.Store(o)
	return Instant(after + o.boot)
}

// bootTime reads CLOCK_BOOTTIME by a system call.
func bootTime() Instant {
	var ts unix.Timespec
	// The call never waits, so the runtime need not know of it.
	_, _, e := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0)
	if e != 0 {
		panic("CLOCK_BOOTTIME: " + e.Error()) // Linux has it since 2.6.39
	}
	return Instant(ts.Nano())
}
