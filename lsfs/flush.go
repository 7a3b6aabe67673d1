package lsfs

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
)

// flusher makes the log durable. A commit with only relaxed operations is written but not flushed, and so is a step of
// the trimmer or the cleaner. The next flush, for whatever reason, covers all commits before it. There is a flush for
//
//	commit of anything else    before it is reported
//	checkpoint                 before the superblocks name it (LIVE: no segment is reused because
//	                           of a commit that a power cut may take back)
//	loop                       FlushInterval after the first commit that is not flushed
//	commit that would be more than FlushBytes   at once
//
// A power cut leaves a prefix of the log, whatever else a device kept: replay ends at the first commit that is not
// whole. So the newest relaxed operations are lost, over all volumes together, and never one in between.
//
// Lock order: logWriter.turn, flusher.turn, flusher.mu.
type flusher struct {
	store    logStore
	stats    *counters
	interval time.Duration // Config.FlushInterval
	most     int64         // Config.FlushBytes

	// turn is held while devices flush. There is one flush at a time: a device reports an error only once, and the
	// second caller must see that the store has failed.
	turn device.IOLock
	long int // commits longer than shortCommit, modulo longCommits; guarded by logWriter.turn

	mu      sync.Mutex
	devices []device.Device // written to since their last flush; in a pool mostly one
	taken   []device.Device // scratch, guarded by turn
	bytes   int64           // length of the log for which no flush has begun
	written uint64          // sequence of the newest commit on the devices

	pending pending       // flush
	durable atomic.Uint64 // sequence of the newest commit that is flushed, and all before it
	gather  *gather       // learns how long flushes take
	wake    chan struct{} // something is written and not flushed
	full    chan struct{} // half of FlushBytes waits, or copyFlush
}

// copyFlush is the length of waiting log at which a flush begins beside a resync's next commits. So a durable
// operation behind them does not have to wait for a flush of much more than that.
const copyFlush = 8 << 20

// wrote records a commit that is on a device, and returns how many bytes wait for a flush.
func (f *flusher) wrote(d device.Device, seq uint64, n int) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	known := false
	for _, x := range f.devices {
		known = known || x == d
	}
	if !known {
		f.devices = append(f.devices, d)
	}
	f.bytes += int64(n)
	f.written = seq
	return f.bytes
}

// shortCommit is the length up to which the time of a durable write counts as that of a flush. Longer writes take most
// of their time for the transfer.
const shortCommit = 128 << 10

// Of the longer commits, one in longCommits is written and flushed in two steps, to measure how long a flush takes.
const longCommits = 64

// through writes a commit so that it is durable on return, in one operation of the device. That is possible only if
// all commits before it are durable, because no flush follows. Otherwise it does nothing and returns false. The caller
// has logWriter.turn, so no other commit is written meanwhile.
func (f *flusher) through(d device.Device, p []byte, off int64, seq uint64) (done bool, err error) {
	t, ok := d.(device.Through)
	if !ok {
		return false, nil
	}
	if shortCommit < len(p) {
		if f.long = (f.long + 1) % longCommits; f.long == 0 {
			return false, nil
		}
	}
	f.turn.Lock()
	defer f.turn.Unlock()
	if err := f.store.Failure(); err != nil {
		return false, err
	}
	f.mu.Lock()
	behind := len(f.devices) > 0
	f.mu.Unlock()
	if behind {
		return false, nil
	}
	start := time.Now()
	f.pending.begin(d)
	err = t.WriteThrough(p, off)
	f.pending.end()
	if err != nil {
		f.store.poison(fmt.Errorf("write commit %d: %w", seq, err))
		return false, f.store.Failure()
	}
	f.mu.Lock()
	f.written = seq
	f.mu.Unlock()
	if len(p) <= shortCommit {
		f.took(time.Since(start))
	}
	f.durable.Store(seq)
	return true, nil
}

// took records the time of a flush.
func (f *flusher) took(d time.Duration) {
	f.stats.flush.observe(d)
	f.gather.flushed(d)
}

// now makes all commits durable that were written before the call. DURABLE: only now and through make the log durable.
// An error is never retried.
func (f *flusher) now() error {
	f.turn.Lock()
	defer f.turn.Unlock()
	if err := f.store.Failure(); err != nil {
		return err
	}
	f.mu.Lock()
	f.taken = append(f.taken[:0], f.devices...)
	clear(f.devices)
	f.devices, f.bytes = f.devices[:0], 0
	seq := f.written
	f.mu.Unlock()
	defer clear(f.taken)
	for _, d := range f.taken {
		start := time.Now()
		f.pending.begin(d)
		err := d.Flush()
		f.pending.end()
		if err != nil {
			f.store.poison(fmt.Errorf("flush up to commit %d: %w", seq, err))
			return f.store.Failure()
		}
		f.took(time.Since(start))
	}
	f.durable.Store(seq)
	return nil
}

// later leaves a commit to the next flush, and asks for that flush. waiting is the result of wrote.
func (f *flusher) later(waiting int64, when haste) error {
	if f.most <= waiting {
		return f.now() // BOUNDED
	}
	select {
	case f.wake <- struct{}{}:
	default:
	}
	early := f.most / 2
	if when == copied {
		early = min(early, copyFlush)
	}
	if early <= waiting {
		select {
		case f.full <- struct{}{}:
		default:
		}
	}
	return nil
}

// loop flushes the log at most one interval after a relaxed commit was written.
func (f *flusher) loop(stop <-chan struct{}) {
	timer := time.NewTimer(f.interval)
	defer timer.Stop()
	for {
		select {
		case <-stop:
			return
		case <-f.wake:
		}
		timer.Reset(f.interval)
		select {
		case <-stop:
			return
		case <-f.full:
		case <-timer.C:
		}
		if f.now() != nil {
			return // the store is poisoned, which was reported
		}
	}
}

// waits is how many bytes of log are written and wait for their flush.
func (f *flusher) waits() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bytes
}
