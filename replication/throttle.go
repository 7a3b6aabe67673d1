package replication

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"
)

// Limits of what resyncs of one node send together, in bytes a second (Y6).
const (
	// ResyncFloor is the rate that resyncs always have: a replica that never gets in sync is the
	// greater danger.
	ResyncFloor = 10 << 20
	// chunkCost is charged for a chunk even if no contents are sent: fingerprints one way, a digest the
	// other, and reading the maps.
	chunkCost = 16 << 10
)

// throttle makes resyncs give way to initiators. While initiators work, the rate of resyncs shrinks when reads or
// writes take more than foreTimes times as long as without a resync. It grows fast while they are far below that, and
// in small steps near it. While a volume has only one good copy, redundancy comes first: the latency may rise to
// bearable. While no initiator works there is no limit but ceiling. A slow resync still makes progress under writes:
// the replica takes the live stream while it is filled (Y3), so no write makes a compared chunk different again.
//
// Wait for delay without a range locked, or initiators would wait as well.
type throttle struct {
	ceiling  atomic.Int64 // bytes a second; 0: no limit
	bearable atomic.Int64 // latency of commands that hosts bear while a volume has one good copy, in nanoseconds
	total    atomic.Int64 // bytes of contents sent since the start
	written  atomic.Int64 // bytes that hosts wrote since judged; counted only while resyncQueue.lone is not 0

	mu          sync.Mutex
	read, write foreground
	rate        float64 // bytes a second; 0: no limit
	tokens      float64 // may fall below zero: a chunk is charged as it is sent
	filled      Instant // when tokens were computed
	sent        float64 // bytes sent since judged
	judged      Instant
	mean        float64 // bytes a second of the last judgements: chunks leave in bursts
	exported    Instant // when an export has read last
}

const (
	judgeEvery = Instant(200 * time.Millisecond)
	waitAtMost = 100 * time.Millisecond
	// A step is a commit of its own, so shorter ones would spend most of their time on flushes.
	longestStep, shortestStep = 16 * time.Millisecond, 4 * time.Millisecond
)

// working returns true if initiators are at work.
func (t *throttle) working(at Instant) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.read.working(at) || t.write.working(at)
}

// placesBesideHosts returns how many chunks may be under way while initiators work: see chunkWait.
func (t *throttle) placesBesideHosts() int32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return int32(min(max(time.Duration(t.write.usual)/chunkWait, parallelChunks), sentChunks))
}

// step returns how many chunks one call may reclone or clear, up to most. A call of that length holds up the live
// stream for about longestStep. So beside writes it is halved until it takes no longer than they usually do.
func (t *throttle) step(at Instant, most uint32) uint32 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.write.working(at) || t.copyFirst() {
		return most
	}
	usual := time.Duration(cmp.Or(t.write.usual, foreUnknown))
	for took := longestStep; took > max(usual, shortestStep); took /= 2 {
		most /= 2
	}
	return most
}

// copyFirst returns true if the administrator has raised the bearable latency: the second copy comes before hosts.
func (t *throttle) copyFirst() bool { return t.bearable.Load() > int64(BearableLatency) }

// felt returns true if initiators are at work, and take much longer than without a resync. It never does if the second
// copy comes first.
func (t *throttle) felt(at Instant) bool {
	if t.copyFirst() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.read.felt(at) || t.write.felt(at)
}

// halved returns true if writes take nearly twice as long as they will after the resync, or longer.
func (t *throttle) halved() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.write.now > t.write.unfeltMirrored()
}

// yielded returns true if a resync has asked for its turn just now, or an export has read. Called with mu.
func (t *throttle) yielded(at Instant) bool {
	return t.filled != 0 && at-t.filled < foreQuiet || t.exported != 0 && at-t.exported < foreQuiet
}

// exporting notes that an export reads.
func (t *throttle) exporting(at Instant) {
	t.mu.Lock()
	t.exported = at
	t.mu.Unlock()
}

// judge adjusts the rate, five times a second. lone: a volume that is being copied has only one good copy.
func (t *throttle) judge(at Instant, lone bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if at-t.judged < judgeEvery {
		return
	}
	seconds := time.Duration(at - t.judged).Seconds()
	achieved, written := t.sent/seconds, float64(t.written.Swap(0))/seconds
	t.judged, t.sent = at, 0
	t.mean += (achieved - t.mean) / 3
	var bearable time.Duration
	if lone {
		bearable = time.Duration(t.bearable.Load())
	}
	floor := float64(ResyncFloor)
	if bearable >= BearableLatency {
		// Hosts that fill a link or a disk wait for each other, however slow the resync is. They keep half of it.
		floor = max(floor, written)
	}
	switch max(t.read.judge(at, bearable), t.write.judge(at, bearable)) {
	case strainNone:
		t.rate = 0
	case strainLight:
		t.raise(1.4, achieved)
	case strainBearable:
		t.raise(1.05, achieved)
	case strainTooMuch:
		// A resync that sends less than the floor is not the cause: a replica that has just started answers slowly.
		if t.rate > 0 || achieved > floor {
			t.rate = max(cmp.Or(t.rate, max(achieved, t.mean))*0.75, floor)
		}
	}
}

// rest takes the place of judge while no resync runs. It lifts the limit: busy hosts would keep that of the last resync
// at the floor, and the next one would begin there.
func (t *throttle) rest(at Instant) {
	t.mu.Lock()
	t.rate, t.judged, t.sent, t.mean = 0, at, 0, 0
	t.mu.Unlock()
}

// raise lets a limit grow, but not far beyond the rate in use: an unused allowance would be no limit when one is
// needed. Called with mu.
func (t *throttle) raise(times, achieved float64) {
	if t.rate > 0 {
		t.rate = min(t.rate*times+1<<20, max(2*achieved, ResyncFloor+1<<20, t.rate))
	}
}

// limit returns the limit in force, in bytes a second; 0: none. Called with mu.
func (t *throttle) limit() float64 {
	ceiling := float64(t.ceiling.Load())
	switch {
	case ceiling == 0:
		return t.rate
	case t.rate == 0:
		return ceiling
	}
	return min(t.rate, ceiling)
}

// delay returns how long the next chunk has to wait.
func (t *throttle) delay(at Instant) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	limit := t.limit()
	if limit == 0 {
		t.tokens, t.filled = 0, at
		return 0
	}
	t.tokens = min(t.tokens+limit*time.Duration(at-t.filled).Seconds(), limit/10)
	t.filled = at
	if t.tokens >= 0 {
		return 0
	}
	return min(time.Duration(-t.tokens/limit*1e9)+time.Millisecond, waitAtMost)
}

// charge subtracts sent bytes from the allowance.
func (t *throttle) charge(n int) {
	t.mu.Lock()
	t.tokens -= float64(n)
	t.sent += float64(n)
	t.mu.Unlock()
}
