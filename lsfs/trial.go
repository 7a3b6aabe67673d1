package lsfs

import "slices"

// trial finds out whether commits of one size are faster in stripes than in the log alone. Stripes cost a second flush.
// They gain nothing where flushes are slow, or where the disks share a controller or are files of one disk, and only
// trying shows that. So now and then a commit takes the way that has lost: often at first and after the winner has
// changed, then more and more rarely.
type trial struct {
	log, stripes timings
	stripesWin   bool
	since, pause int // commits since the loser was tried, and until it is tried again
}

const (
	// trialsApart bounds the pause. A loser that takes four times as long then costs 1 % of the rate.
	trialsApart = 256
	// stripesPay is the part of the log's time below which stripes win: they take more processor time.
	stripesPay = 0.8
)

// striped says which way the next commit takes.
func (t *trial) striped() bool { return t.stripesWin != (t.since == t.pause) }

// note records the time for each byte of a commit that took this way. apart bounds the pause.
func (t *trial) note(cost float64, apart int) {
	if t.striped() {
		t.stripes.add(cost)
	} else {
		t.log.add(cost)
	}
	if t.since++; t.since > t.pause {
		t.since, t.pause = 0, min(2*t.pause+1, apart)
	}
	if win := t.stripes.median() < stripesPay*t.log.median(); win != t.stripesWin {
		t.stripesWin, t.since, t.pause = win, 0, 1
	}
}

// timings are the latest costs of one way. Their median ignores a commit or two that met a checkpoint. They begin as
// zeros, so a way does not lose before it was tried three times.
type timings [5]float64

func (c *timings) add(cost float64) {
	copy(c[1:], c[:])
	c[0] = cost
}

func (c *timings) median() float64 {
	sorted := *c
	slices.Sort(sorted[:])
	return sorted[len(sorted)/2]
}
