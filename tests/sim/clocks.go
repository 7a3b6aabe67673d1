package sim

import (
	"math"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// Clocks that run wild. Leases need clocks that run within 1 % of each other (L2). Strict reads
// (R3) do not: in some runs all volumes have them, and each node's clock runs at half to three
// times the speed of the world's and leaps ahead now and then. Then two nodes may both believe to
// own a volume (I3 is not checked), and hosts must read right data all the same.
//
// Commands that outlive their sessions are refused by their age, on one clock (Z1, Z3). These runs
// do not test that: their hosts notice the end of a session late.

const (
	slowest = 0.5
	fastest = 3.0
	// strayMax is the age up to which the slowest clock takes a forwarded command for fresh (Z3).
	strayMax = time.Duration(float64(1500*time.Millisecond) / slowest)
)

// unwind draws wild clocks for some seeds.
func (p *plan) unwind(r *random) {
	if !r.chance(0.12) {
		return
	}
	p.strict = true
	for i := range p.rates {
		p.rates[i] = slowest * math.Pow(fastest/slowest, float64(r.n(1001))/1000)
	}
}

// leap makes clocks leap until everything heals.
func (w *world) leap() {
	r := newRandom(w.seed, 14)
	for {
		select {
		case <-time.After(r.exp(10 * time.Second)):
		case <-w.healing:
			return
		case <-w.stop:
			return
		}
		w.leapBy(replication.NodeID(1+r.n(w.nodes)), r.between(100*time.Millisecond, 10*time.Second))
	}
}

func (w *world) leapBy(id replication.NodeID, d time.Duration) {
	w.note("clock-leaps", uint64(id), uint64(d))
	w.leapt[id].Add(int64(d))
}
