package device

import (
	"sync/atomic"
	"time"
)

// Metered counts the operations of a device and measures their time. It has the methods of the
// device that it wraps; each operation reads the clock twice for it.
type Metered struct {
	Device
	reads, writes, flushes meter
	discards               atomic.Int64 // that have ended
	pending                atomic.Int32 // writes, flushes and discards under way
	reading                atomic.Int32 // reads under way
}

type meter struct {
	ops    atomic.Int64
	errors atomic.Int64
	mean   atomic.Int64 // nanoseconds, see observe
	wait   atomic.Int64 // nanoseconds, see transferByte
}

// transferByte is the time in which a byte should be transferred; time beyond that, for the length
// of an operation, counts as waiting. It is that of a rotating disk, 100 MB/s, so that large
// operations do not look slow.
const transferByte = 10 * time.Nanosecond

// meanWeight: a new observation changes the mean by this part of its distance to it.
const meanWeight = 16

func (m *meter) observe(start time.Time, length int, err error) error {
	m.ops.Add(1)
	if err != nil {
		m.errors.Add(1)
		return err
	}
	// Two observations at once may lose one of them, which hardly changes the mean.
	old, took := m.mean.Load(), int64(time.Since(start))
	m.wait.Add(max(took-int64(length)*int64(transferByte), 0))
	if old == 0 {
		m.mean.Store(took)
	} else {
		m.mean.Store(old + (took-old)/meanWeight)
	}
	return nil
}

// Usage has the operations of a device since it was opened. Latencies are moving means over the
// last few dozen operations.
type Usage struct {
	Reads, Writes, Flushes                  int64
	Errors                                  int64 // of all three
	ReadLatency, WriteLatency, FlushLatency time.Duration
	ReadErrors, WriteErrors, FlushErrors    int64
	// WriteWait and FlushWait are sums over all that succeeded: the time that each took
	// beyond the transfer of its bytes at the speed of a rotating disk.
	WriteWait, FlushWait time.Duration
}

// Meter wraps a device.
func Meter(d Device) *Metered { return &Metered{Device: d} }

// ReadAt is Device.ReadAt.
func (m *Metered) ReadAt(p []byte, off int64) error {
	m.reading.Add(1)
	defer m.reading.Add(-1)
	start := time.Now()
	return m.reads.observe(start, len(p), m.Device.ReadAt(p, off))
}

// WriteAt is Device.WriteAt.
func (m *Metered) WriteAt(p []byte, off int64) error {
	m.pending.Add(1)
	defer m.pending.Add(-1)
	start := time.Now()
	return m.writes.observe(start, len(p), m.Device.WriteAt(p, off))
}

// WriteThrough implements Through, on any device. It counts as a write and a flush, whose time is that of both.
func (m *Metered) WriteThrough(p []byte, off int64) error {
	d, ok := m.Device.(Through)
	if !ok {
		if err := m.WriteAt(p, off); err != nil {
			return err
		}
		return m.Flush()
	}
	start := time.Now()
	m.writes.ops.Add(1)
	return m.flushes.observe(start, len(p), d.WriteThrough(p, off))
}

// Flush is Device.Flush.
func (m *Metered) Flush() error {
	m.pending.Add(1)
	defer m.pending.Add(-1)
	start := time.Now()
	return m.flushes.observe(start, 0, m.Device.Flush())
}

// Discard is Device.Discard. Usage does not count it.
func (m *Metered) Discard(off, n int64) error {
	m.pending.Add(1)
	defer m.pending.Add(-1)
	defer m.discards.Add(1)
	return m.Device.Discard(off, n)
}

// Pending reports whether a write, a flush or a discard is under way. While number stays the same, none has ended.
// Calls of WriteThrough do not count.
func (m *Metered) Pending() (yes bool, number uint64) {
	return m.pending.Load() > 0, uint64(m.writes.ops.Load() + m.flushes.ops.Load() + m.discards.Load())
}

// Reading is Pending for reads.
func (m *Metered) Reading() (yes bool, number uint64) {
	return m.reading.Load() > 0, uint64(m.reads.ops.Load())
}

// Readers is the number of reads under way.
func (m *Metered) Readers() int { return int(m.reading.Load()) }

// Holes reports whether a part of [off, off+n) of a file was never written; false where that is not
// known.
func (m *Metered) Holes(off, n int64) bool {
	h, ok := m.Device.(interface{ Holes(off, n int64) bool })
	return ok && h.Holes(off, n)
}

// Usage reads the counters.
func (m *Metered) Usage() Usage {
	u := Usage{
		Reads: m.reads.ops.Load(), Writes: m.writes.ops.Load(), Flushes: m.flushes.ops.Load(),
		ReadLatency: time.Duration(m.reads.mean.Load()), WriteLatency: time.Duration(m.writes.mean.Load()),
		FlushLatency: time.Duration(m.flushes.mean.Load()),
		ReadErrors:   m.reads.errors.Load(), WriteErrors: m.writes.errors.Load(), FlushErrors: m.flushes.errors.Load(),
		WriteWait: time.Duration(m.writes.wait.Load()), FlushWait: time.Duration(m.flushes.wait.Load()),
	}
	u.Errors = u.ReadErrors + u.WriteErrors + u.FlushErrors
	return u
}
