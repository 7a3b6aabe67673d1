package replication

import (
	"cmp"
	"time"
)

// foreground is the latency of one kind of command, in nanoseconds. throttle.mu guards it.
type foreground struct {
	now, usual float64 // usual: latency while no resync or export runs
	mirrored   float64 // the same, without the writes that went to one copy only; 0: not known
	heard      Instant
	fresh      bool // observed since the last judgement
	round      sampleRound
}

const (
	foreTimes   = 1.8
	mirrorTimes = 2                         // a second copy makes writes take at most so many times as long
	foreMin     = float64(time.Millisecond) // resyncs do not give way to latencies below this
	foreUnknown = float64(5 * time.Millisecond)
	foreQuiet   = Instant(time.Second) // no initiator is at work after this long without a command
)

// occasion is when a command was measured.
type occasion int

const (
	ordinary occasion = iota
	oneCopy           // the command was a write to a volume with one good copy
	copying           // a resync or an export was under way
)

// observe records the latency of one command.
func (f *foreground) observe(at Instant, took time.Duration, when occasion) {
	x := float64(took)
	if f.now == 0 || at-f.heard > foreQuiet {
		f.now = x
	}
	weight := f.round.add(at)
	f.now += (x - f.now) * weight / 4
	f.heard, f.fresh = at, true
	if when != copying {
		f.usual = slowMean(f.usual, x, weight)
	}
	if when == ordinary {
		f.mirrored = slowMean(f.mirrored, x, weight)
	}
}

// slowMean adds x to a moving average, which is 0 at first.
func slowMean(mean, x, weight float64) float64 {
	if mean == 0 {
		return x
	}
	return mean + (x-mean)*weight/64
}

// sampleRound counts the commands that are measured at about the same time: one of each busy volume with each tick.
// Together they weigh as much as one. Else the averages would forget within milliseconds beside many volumes, and one
// quick commit would let all resyncs hurry.
type sampleRound struct {
	began           Instant
	count, previous int // of this round so far, and of the round before
}

// roundLasts is half of the time between two ticks.
const roundLasts = Instant(50 * time.Millisecond)

// add counts a command, and returns its weight.
func (r *sampleRound) add(at Instant) float64 {
	if at-r.began >= roundLasts {
		*r = sampleRound{began: at, previous: r.count}
	}
	r.count++
	return 1 / float64(max(r.previous, r.count))
}

// strain is how a resync is felt by initiators. The greater of reads and writes counts.
type strain int

const (
	strainNone     strain = iota // no initiator is at work
	strainLight                  // commands take less than half of what they may
	strainBearable               // they take no more than they may, or none was measured since the last judgement
	strainTooMuch
)

// judge compares the latency with what commands may take. Latencies up to bearable are never too much.
func (f *foreground) judge(at Instant, bearable time.Duration) strain {
	fresh := f.fresh
	f.fresh = false
	most := max(f.unfeltMirrored(), float64(bearable))
	switch {
	case !f.working(at):
		return strainNone
	case f.now < most/2:
		return strainLight
	case f.now <= most || !fresh:
		return strainBearable
	}
	return strainTooMuch
}

// unfelt returns the longest latency that is not blamed on a resync.
func (f *foreground) unfelt() float64 { return max(foreTimes*cmp.Or(f.usual, foreUnknown), foreMin) }

// unfeltMirrored is unfelt with the cost of the second copy, which stays after the resync.
func (f *foreground) unfeltMirrored() float64 { return f.unfelt() * f.mirrorCost() }

// mirrorCost returns how many times as long as now commands will take when the resync is over. While a replica is away
// writes are faster, and no limit of the resync brings that speed back: the replica takes the live stream. The load may
// have changed since the last mirrored write, hence the bounds.
func (f *foreground) mirrorCost() float64 {
	switch {
	case f.usual == 0:
		return 1
	case f.mirrored == 0:
		return mirrorTimes
	}
	return min(max(f.mirrored/f.usual, 1), mirrorTimes)
}

func (f *foreground) working(at Instant) bool { return f.heard != 0 && at-f.heard < foreQuiet }

func (f *foreground) felt(at Instant) bool { return f.working(at) && f.now > f.unfelt() }
