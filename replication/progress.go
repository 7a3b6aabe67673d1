package replication

import (
	"sync/atomic"
	"time"
)

// progress says how far a resync is, and how long the rest takes at the speed of the last seconds.
type progress struct {
	total, done atomic.Int64 // bytes of chunks to compare, and of missed blocks to send
	sent        atomic.Int64 // bytes of stored blocks
	sum         *progress    // of all resyncs of the node, which counts total and done too; nil: none does
	presumed    int64        // used by the resync's goroutine: what sum counts until the total is known

	// Volume.mu guards the rest, and resyncQueue.mu that of the sum.
	first Instant // when the first part was done; 0: not yet
	seen  int64   // done at the instant at
	at    Instant
	speed float64 // bytes a second; 0: not known yet
}

const (
	progressEvery = Instant(time.Second)
	// progressWarm is how long no speed is known. A resync begins slowly, beside a replica that has just started, and a
	// time from that speed would be several times too long.
	progressWarm = Instant(2500 * time.Millisecond)
	// The speed of a span ago counts for a third. The span is an eighth of the time so far, within these bounds: the
	// time left of a long resync should not jump with each burst of the hosts.
	progressSpanLeast, progressSpanMost = 2 * time.Second, time.Minute
	// A resync that stands still for a span, and for progressStill, has no known speed. Else its time left would grow
	// to weeks within a minute.
	progressStill = 5 * time.Second
)

// expect adds work, and advance records that some is done.
func (p *progress) expect(bytes int64) {
	for ; p != nil; p = p.sum {
		p.total.Add(bytes)
	}
}

func (p *progress) advance(bytes int64) {
	for ; p != nil; p = p.sum {
		p.done.Add(bytes)
	}
}

// presume has the sum count so many bytes beside the total.
func (p *progress) presume(bytes int64) {
	p.sum.expect(bytes - p.presumed)
	p.presumed = bytes
}

// abandon takes the work that is left out of the sum.
func (p *progress) abandon() { p.presume(p.done.Load() - p.total.Load()) }

// pause forgets the speed.
func (p *progress) pause() { p.first, p.speed, p.seen = 0, 0, p.done.Load() }

// measure updates the speed. It is called with each tick. The time before the first part is done does not count: many
// parts are under way then, and end together.
func (p *progress) measure(now Instant) {
	done := p.done.Load()
	if p.first == 0 {
		if done > p.seen {
			p.first, p.at, p.seen = now, now, done
		}
		return
	}
	span := min(max(time.Duration(now-p.first)/8, progressSpanLeast), progressSpanMost)
	if done == p.seen && time.Duration(now-p.at) >= max(span, progressStill) {
		p.pause()
	}
	if done == p.seen || now-p.at < progressEvery {
		return
	}
	took := time.Duration(now - p.at).Seconds()
	speed := float64(done-p.seen) / took
	switch {
	case p.speed > 0:
		p.speed += (speed - p.speed) * min(took/span.Seconds(), 1)
	case now-p.first >= progressWarm:
		p.speed = speed
	}
	p.at, p.seen = now, done
}

// left estimates how long the rest takes; 0: not known.
func (p *progress) left() time.Duration { return p.leftWith(0) }

// leftWith is left with more bytes to come.
func (p *progress) leftWith(more int64) time.Duration {
	rest := p.total.Load() - p.done.Load() + more
	if p.speed < 1 || rest <= 0 {
		return 0
	}
	return time.Duration(min(max(float64(rest)/p.speed, 1), (1000*time.Hour).Seconds()) * float64(time.Second))
}
