package sim

import (
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// plan has everything that a seed decides before a run: the kinds of faults, the load, and the speed of disks, networks
// and clocks. Scenarios change it before they begin.
type plan struct {
	opt   Options
	nodes int
	first int           // volumes at the beginning
	delay time.Duration // of the network
	rate  int64         // of the network, bytes a second

	enabled     map[string]bool
	gap         time.Duration // mean time between faults
	think       time.Duration // of a client between commands
	flush       time.Duration // time of a disk's flush
	follow      time.Duration // delay after which nodes learn of records
	wander      float64       // chance that a client changes its path
	patience    time.Duration // of a host that waits for a command
	inspectAcks float64
	oneNetwork  bool
	calm        bool // voters elect at once
	burst       bool
	impatient   bool                 // standbys do not wait for the lease before they propose themselves
	dropDelay   time.Duration        // time for which sessions outlive the order to drop them
	ending      func() time.Duration // how long a process outlives its failed store; nil: it ends at once
	clones      bool
	locks       bool
	fences      bool
	snapshots   bool
	rollbacks   bool                // and snapshots are deleted
	groups      bool                // and of two volumes at one moment
	placing     bool                // copies come and go
	doors       bool                // nodes without a good copy forward requests of hosts, and know the ordered state
	lists       bool                // replicas that were away are sent the blocks that they missed (Y11)
	thin        bool                // hosts often unmap a whole run, so that chunks become holes (Y13)
	spare       bool                // hosts clone whole chunks into the spare chunk (Y17)
	flood       int                 // 0, or so few bytes that writes are often postponed (L7)
	births      bool                // a volume begins as a snapshot of another one
	ram         [birthsMax + 1]bool // by volume: mirrored-ram
	unflushed   time.Duration       // longest time from a relaxed write to its flush
	rot         bool
	rotten      replication.NodeID
	rates       [maxNodes + 1]float64
	strict      bool // reads of all volumes are strict, and clocks run wild

	conditions
	causes bool // a copy may be struck only for a fault of its own node
}

// draw makes the plan of a seed. Each topic draws from a random stream of its own, so that a new one changes no others.
func draw(opt Options) plan {
	seed := opt.Seed
	p := plan{opt: opt, enabled: map[string]bool{}}
	r := newRandom(seed, 7)
	p.nodes = 2
	p.first = 1 + r.n(2)
	if r.chance(0.35) {
		p.nodes = 3
	}
	pick := func(list ...time.Duration) time.Duration { return list[r.n(len(list))] }
	p.gap = pick(2*time.Second, 5*time.Second, 8*time.Second, 15*time.Second)
	p.think = pick(200*time.Millisecond, 500*time.Millisecond, 1200*time.Millisecond)
	p.flush = pick(50*time.Microsecond, 500*time.Microsecond, 5*time.Millisecond, 20*time.Millisecond)
	p.follow = pick(2*time.Millisecond, 20*time.Millisecond, 300*time.Millisecond)
	p.wander = []float64{0, 0.05, 0.5}[r.n(3)]
	p.patience = 30 * time.Second
	p.unflushed = 200 * time.Millisecond
	p.inspectAcks = 0.25
	p.oneNetwork, p.burst = r.chance(0.5), r.chance(0.3)
	p.clones, p.locks, p.fences = r.chance(0.5), r.chance(0.5), r.chance(0.5)
	p.rot, p.rotten = r.chance(0.15), replication.NodeID(1+r.n(p.nodes))
	for i := range p.rates {
		p.rates[i] = 1 + float64(r.n(201)-100)/10000 // within 1 % of each other
	}
	for _, k := range kinds {
		p.enabled[k.name] = k.name != "reset" && k.name != "full" && r.chance(0.4) // see harden, and below
	}
	p.enabled["rot"] = p.rot
	if p.enabled["wipe"] || p.enabled["amnesia"] {
		// These need health between them.
		p.enabled["wipe"], p.enabled["amnesia"] = r.chance(0.3), r.chance(0.3)
	}
	if opt.Hard {
		p.gap, p.think, p.inspectAcks = pick(time.Second, 2*time.Second, 4*time.Second),
			pick(30*time.Millisecond, 100*time.Millisecond), 1
		p.wander = []float64{0.02, 0.3}[r.n(2)]
		p.clones, p.locks, p.fences = r.chance(0.7), r.chance(0.7), r.chance(0.7)
	}
	if opt.Only != nil {
		for _, k := range kinds {
			p.enabled[k.name] = slices.Contains(opt.Only, k.name)
		}
		p.rot = p.enabled["rot"]
	}
	snaps := newRandom(seed, 8)
	p.snapshots = snaps.chance(0.5) && !p.rot // a block that only a snapshot has cannot be written again
	if p.snapshots && snaps.chance(0.5) {
		p.rollbacks, p.locks = true, false // a rollback would undo a lock, too
	}
	if r := newRandom(seed, 10); opt.Only == nil || len(opt.Only) > 0 { // no scenario
		if r.chance(0.15) && !p.rot {
			p.placing, p.nodes = true, 3
		}
		if r.chance(0.15) {
			p.ram = [birthsMax + 1]bool{1: r.chance(0.7), 2: r.chance(0.7)}
			if opt.Only == nil { // these faults are the point of such runs
				p.enabled["power"], p.enabled["kill-all"] = true, true
			}
			p.unflushed = []time.Duration{200 * time.Millisecond, 2 * time.Second, 10 * time.Second}[r.n(3)]
			p.clones = p.clones && !p.ram[1] && !p.ram[2] // the content to clone is not known for certain
		}
		if !opt.Plain {
			p.unwind(newRandom(seed, 13))
			p.harden(newRandom(seed, 15))
			p.doors = newRandom(seed, 19).chance(0.7)
			p.lists = newRandom(seed, 21).chance(0.7)
			p.thin = p.lists && newRandom(seed, 31).chance(0.2)
			p.spare = p.lists && !p.busy && newRandom(seed, 35).chance(0.25)
			p.flood = []int{0, 0, 0, 1, 16 << 10}[newRandom(seed, 33).n(5)]
			p.merciless = newRandom(seed, 30).chance(0.7)
			// see "blackout" in harden
			p.enabled["full"] = newRandom(seed, 23).chance(0.3) && opt.Only == nil && deterministic ||
				slices.Contains(opt.Only, "full")
		}
		p.linger(newRandom(seed, 19))
	}
	if opt.Only == nil && !opt.Plain && !opt.Hard {
		p.waver(newRandom(seed, 17))
	}
	if r := newRandom(seed, 34); opt.Only == nil && !opt.Plain && deterministic &&
		(p.wavers != nil || p.snapshots && r.chance(0.5)) {
		p.meddles = r
	}
	p.groups = p.snapshots && !p.rollbacks && p.first == 2 && p.ram == [birthsMax + 1]bool{} && snaps.chance(0.5)
	p.births = p.snapshots && !opt.Plain && newRandom(seed, 12).chance(0.5)
	p.delay = pick(50*time.Microsecond, 300*time.Microsecond, 3*time.Millisecond)
	p.rate = []int64{1 << 30, 100 << 20, 10 << 20}[r.n(3)]
	return p
}
