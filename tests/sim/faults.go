package sim

import (
	"context"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// fault is one kind of fault: it strikes, and returns the function that heals it (nil: it heals by
// itself).
type fault struct {
	name   string
	weight int
	strike func(w *world) (heal func(), after time.Duration)
}

// kinds are all faults. A seed turns a random subset on.
var kinds = []fault{
	{"kill", 4, func(w *world) (func(), time.Duration) { return w.faultKill(w.anyNode(), false) }},
	{"power", 2, func(w *world) (func(), time.Duration) { return w.faultKill(w.anyNode(), true) }},
	{"kill-all", 1, func(w *world) (func(), time.Duration) {
		for id := 1; id <= w.nodes; id++ {
			heal, after := w.faultKill(replication.NodeID(id), w.faultRandom.chance(0.5))
			w.later(heal, after)
		}
		return nil, 0
	}},
	{"blackout", 4, (*world).faultBlackout},
	{"pause", 4, func(w *world) (func(), time.Duration) {
		p, _ := w.processAt(w.anyNode())
		if p == nil || !p.pause() {
			return nil, 0
		}
		d := w.span(20 * time.Second)
		w.note("pause", uint64(p.id), uint64(d))
		w.court.disturb()
		return func() { w.note("resume", uint64(p.id)); p.unpause(); w.touch(time.Now(), p.id); w.stir() }, d
	}},
	{"cut-data", 3, func(w *world) (func(), time.Duration) { return w.faultCut(w.anyPair(true, false)) }},
	{"cut-one-way", 3, func(w *world) (func(), time.Duration) { return w.faultCut(w.anyPair(false, false)) }},
	{"cut-control", 2, func(w *world) (func(), time.Duration) {
		return w.faultCut(w.anyPair(w.faultRandom.chance(0.5), true))
	}},
	{"isolate", 2, func(w *world) (func(), time.Duration) {
		id := w.anyNode()
		var data, control []cutLink
		for other := replication.NodeID(1); other <= witness; other++ {
			if other != id && (int(other) <= w.nodes || other == witness) {
				if other != witness {
					data = append(data, cutLink{id, other, false}, cutLink{other, id, false})
				}
				control = append(control, cutLink{id, other, true}, cutLink{other, id, true})
			}
		}
		if w.apart {
			w.strikeBy(w.faultCut(control))
			return w.faultCut(data)
		}
		return w.faultCut(append(data, control...))
	}},
	{"cut-everything", 1, func(w *world) (func(), time.Duration) { // any subset of directed links of both networks
		var list []cutLink
		for a := replication.NodeID(1); a <= witness; a++ {
			for b := replication.NodeID(1); b <= witness; b++ {
				exists := a != b && (int(a) <= w.nodes || a == witness) && (int(b) <= w.nodes || b == witness)
				if exists && a != witness && b != witness && w.faultRandom.chance(0.4) {
					list = append(list, cutLink{a, b, false})
				}
				if exists && w.faultRandom.chance(0.4) {
					list = append(list, cutLink{a, b, true})
				}
			}
		}
		return w.faultCut(list)
	}},
	{"cut-host", 2, func(w *world) (func(), time.Duration) {
		c, id := w.clients[w.faultRandom.n(len(w.clients))], w.anyNode()
		w.note("cut-host", uint64(c.id), uint64(id))
		w.mu.Lock()
		w.hostCut[c.id][id]++
		w.mu.Unlock()
		return func() {
			w.mu.Lock()
			w.hostCut[c.id][id]--
			w.mu.Unlock()
		}, w.span(20 * time.Second)
	}},
	{"witness", 2, func(w *world) (func(), time.Duration) {
		set := func(up bool) {
			w.court.mu.Lock()
			w.court.witnessUp = up
			w.court.mu.Unlock()
			w.court.disturb()
		}
		w.note("witness-down")
		set(false)
		return func() { set(true) }, w.span(30 * time.Second)
	}},
	{"stall", 3, func(w *world) (func(), time.Duration) {
		w.net.stall(w.faultRandom, w.span(8*time.Second))
		return nil, 0
	}},
	{"reset", 3, func(w *world) (func(), time.Duration) {
		link := w.anyPair(false, false)[0]
		w.note("reset", uint64(link.from), uint64(link.to))
		w.net.reset(link.from, link.to)
		return nil, 0
	}},
	{"firewall", 3, (*world).anyWalls},
	{"slow-disk", 2, func(w *world) (func(), time.Duration) {
		id, by := w.anyNode(), w.faultRandom.between(20*time.Millisecond, 3*time.Second)
		w.note("slow-disk", uint64(id), uint64(by))
		return w.slowDown(id, by), w.span(10 * time.Second)
	}},
	{"slow-reads", 3, func(w *world) (func(), time.Duration) { // the disk with the maps, not the one with the log
		id, by := w.anyNode(), w.faultRandom.between(20*time.Millisecond, 2*time.Second)
		w.note("slow-reads", uint64(id), uint64(by))
		return w.drag(id, by), w.span(10 * time.Second)
	}},
	{"poison", 1, func(w *world) (func(), time.Duration) {
		if p, _ := w.processAt(w.anyNode()); p != nil {
			w.note("poison", uint64(p.id))
			p.poison.Store(true)
		}
		return nil, 0
	}},
	{"full", 3, (*world).crowd},
	{"answers", 2, func(w *world) (func(), time.Duration) {
		by := 0.2 + 0.6*float64(w.faultRandom.n(2))
		set := func(x float64) {
			w.court.mu.Lock()
			w.court.lossy += x
			w.court.mu.Unlock()
		}
		w.note("answers-lost", uint64(by*100))
		set(by)
		return func() {
			set(-by)
			w.touch(time.Now(), 1, 2, 3)
		}, w.span(15 * time.Second)
	}},
	{"move", 4, func(w *world) (func(), time.Duration) {
		vol := vol.ID(1 + w.faultRandom.n(w.volumes()))
		rec := w.court.record(vol)
		to := rec.InSync[w.faultRandom.n(len(rec.InSync))]
		p, _ := w.processAt(rec.Owner)
		if p == nil || to == rec.Owner {
			return nil, 0
		}
		if n, ok := p.isServing(); ok {
			if v := n.Volume(vol); v != nil {
				limit := w.span(5 * time.Second)
				w.note("move", uint64(vol), uint64(to))
				p.group.Go(func() {
					ctx, cancel := context.WithTimeout(context.Background(), limit)
					defer cancel()
					go func() {
						select {
						case <-p.ended:
							cancel()
						case <-ctx.Done():
						}
					}()
					if err := v.MoveTo(ctx, to); err != nil {
						w.logf("node %d does not move volume %d: %v", p.id, vol, err)
					}
				})
			}
		}
		return nil, 0
	}},
	{"rot", 2, func(w *world) (func(), time.Duration) {
		if !w.rot {
			return nil, 0
		}
		// Only one node's copies rot, so that an intact copy exists somewhere, or did when the
		// block was written. The locks' block is spared: no host could write it again.
		d := w.disks[w.rotten]
		d.mu.Lock()
		defer d.mu.Unlock()
		ids := make([]lsfs.BID, 0, len(d.byID))
		for id := range d.byID {
			ids = append(ids, id)
		}
		slices.Sort(ids)
		for range min(len(ids), 3) {
			if c := d.byID[ids[w.faultRandom.n(len(ids))]]; c.refs > 0 && !d.holdsLock(c) {
				c.rotten = true
				w.note("rot", uint64(w.rotten), uint64(c.id))
			}
		}
		return nil, 0
	}},
	// The last two erase a disk's memory (replaced.go).
	{"wipe", 1, func(w *world) (func(), time.Duration) { return w.faultDisk(false) }},
	{"amnesia", 1, func(w *world) (func(), time.Duration) { return w.faultDisk(true) }},
}

func (w *world) anyNode() replication.NodeID {
	if w.faultRandom.chance(0.5) { // the owner of something
		return w.court.record(vol.ID(1 + w.faultRandom.n(w.volumes()))).Owner
	}
	return replication.NodeID(1 + w.faultRandom.n(w.nodes))
}

// span is a duration: often short, sometimes up to limit.
func (w *world) span(limit time.Duration) time.Duration {
	switch w.faultRandom.n(4) {
	case 0:
		return w.faultRandom.between(limit/1000, limit/20)
	case 1, 2:
		return w.faultRandom.between(limit/20, limit/4)
	}
	return w.faultRandom.between(limit/4, limit)
}

// strikeBy notes an open fault, and heals it after a time.
func (w *world) strikeBy(heal func(), after time.Duration) {
	if heal != nil {
		w.faulty.Add(1)
		w.later(func() { heal(); w.faulty.Add(-1) }, after)
	}
}

// later heals a fault after a time, or when all heal.
func (w *world) later(heal func(), after time.Duration) {
	if heal == nil {
		return
	}
	w.open.Go(func() { w.healed(heal, after) })
}

func (w *world) healed(heal func(), after time.Duration) {
	select {
	case <-time.After(after):
	case <-w.healing:
	}
	heal()
}

func (w *world) faultKill(id replication.NodeID, hostDown bool) (func(), time.Duration) {
	p, _ := w.processAt(id)
	if p == nil {
		return nil, 0
	}
	p.kill(hostDown)
	down := w.span(30 * time.Second)
	if hostDown {
		down += 2 * time.Second
	}
	return func() { w.revive(id) }, down
}

// faultBlackout cuts the power of all nodes at one moment, or kills their processes, while hosts
// write and disks differ in speed, and starts them again at about the same time: then the logs do
// not end with the same operation.
func (w *world) faultBlackout() (func(), time.Duration) {
	if !w.healthy() { // else one owner is alone, and no log is compared with its own
		return nil, 0
	}
	w.note("blackout")
	for id := 1; id <= w.nodes; id++ {
		if w.faultRandom.chance(0.5) {
			w.strikeBy(w.slowDown(replication.NodeID(id),
				w.faultRandom.between(5*time.Millisecond, 300*time.Millisecond)), 500*time.Millisecond)
		}
	}
	w.stir()
	time.Sleep(w.faultRandom.between(5*time.Millisecond, 500*time.Millisecond))
	if w.faultRandom.chance(0.4) { // the switch goes first
		heal, _ := w.faultCut(w.dataLinks())
		w.strikeBy(heal, time.Second)
		time.Sleep(w.faultRandom.between(time.Millisecond, 500*time.Millisecond))
	}
	power, down := w.faultRandom.chance(0.5), w.span(10*time.Second)
	for id := 1; id <= w.nodes; id++ {
		if heal, _ := w.faultKill(replication.NodeID(id), power); heal != nil {
			w.strikeBy(heal, down+w.faultRandom.between(0, time.Second))
		}
	}
	if w.faultRandom.chance(0.5) { // a node has to read its maps again
		w.strikeBy(w.drag(w.anyNode(), w.faultRandom.between(5*time.Millisecond, time.Second)),
			down+w.span(10*time.Second))
	}
	if w.faultRandom.chance(0.7) {
		w.open.Go(w.faultAgain)
	}
	return nil, 0
}

// faultAgain kills a node soon after the copies in sync have begun to be made equal.
func (w *world) faultAgain() {
	select {
	case <-w.levels: // an earlier one
	default:
	}
	var vol vol.ID
	select {
	case vol = <-w.levels:
	case <-time.After(30 * time.Second):
		return
	case <-w.healing:
		return
	case <-w.stop:
		return
	}
	time.Sleep(w.moment())
	id := w.court.record(vol).Owner
	if w.faultRandom.chance(0.3) {
		id = w.anyNode()
	}
	if !w.isHealing() {
		w.strikeBy(w.faultKill(id, w.faultRandom.chance(0.3)))
	}
}

// revive starts a node unless it runs.
func (w *world) revive(id replication.NodeID) {
	if p, _ := w.processAt(id); p == nil && !w.over() {
		w.start(id)
	}
}

// failed ends a process whose store failed; its supervisor starts it again.
func (w *world) failed(p *process) {
	if p.lingers(); p.isDead() {
		return
	}
	p.kill(false)
	after := w.span(10 * time.Second)
	w.group.Go(func() { w.healed(func() { w.revive(p.id) }, after) }) // it may fail late
}

// drag makes reads on a node slower, also those of maps and fingerprints.
func (w *world) drag(id replication.NodeID, by time.Duration) (heal func()) {
	add := func(by time.Duration) {
		w.mu.Lock()
		w.drags[id] += by
		w.mu.Unlock()
	}
	add(by)
	return func() {
		add(-by)
		w.touch(time.Now(), id)
	}
}

// dragged reports whether a node's reads are slowed.
func (w *world) dragged(id replication.NodeID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.drags[id] > 0
}

// slowDown makes the disk of a node slower.
func (w *world) slowDown(id replication.NodeID, by time.Duration) (heal func()) {
	add := func(by time.Duration) {
		w.mu.Lock()
		w.slow[id] += by
		w.mu.Unlock()
	}
	add(by)
	return func() {
		add(-by)
		w.touch(time.Now(), id)
	}
}

type cutLink struct {
	from, to replication.NodeID
	control  bool
}

// anyPair returns links between two nodes: of data, or of raft's messages; where both use one
// network, of both.
func (w *world) anyPair(bothWays, control bool) (list []cutLink) {
	a := replication.NodeID(1 + w.faultRandom.n(w.nodes))
	b := a
	for b == a {
		b = replication.NodeID(1 + w.faultRandom.n(w.nodes))
	}
	if control && w.faultRandom.chance(0.5) {
		b = witness
		if !bothWays && w.faultRandom.chance(0.5) {
			a, b = b, a
		}
	}
	list = append(list, cutLink{a, b, control})
	if bothWays {
		list = append(list, cutLink{b, a, control})
	}
	return list
}

// dataLinks are all links between nodes, one per direction.
func (w *world) dataLinks() (list []cutLink) {
	for a := replication.NodeID(1); int(a) <= w.nodes; a++ {
		for b := replication.NodeID(1); int(b) <= w.nodes; b++ {
			if a != b {
				list = append(list, cutLink{a, b, false})
			}
		}
	}
	return list
}

func (w *world) faultCut(list []cutLink) (func(), time.Duration) {
	each := func(by int) {
		for _, l := range list {
			if l.control || w.oneNetwork {
				w.court.cut(l.from, l.to, by)
			}
			if l.from != witness && l.to != witness && (!l.control || w.oneNetwork) {
				if by > 0 {
					w.net.block(l.from, l.to)
				} else {
					w.net.heal(l.from, l.to)
				}
			}
		}
	}
	for _, l := range list {
		w.note("cut", uint64(l.from), uint64(l.to), b2u(l.control))
	}
	each(1)
	return func() {
		w.note("heal", uint64(len(list)))
		each(-1)
		for _, l := range list {
			w.touch(time.Now(), l.from, l.to)
		}
		w.stir()
	}, w.span(25 * time.Second)
}

// strike runs faults until their time is over.
func (w *world) strike(until time.Time) {
	var on []fault
	total := 0
	for _, k := range kinds {
		if w.enabled[k.name] {
			on = append(on, k)
			total += k.weight
		}
	}
	for total > 0 && !w.over() {
		gap := w.faultRandom.exp(w.gap)
		if time.Now().Add(gap).After(until) {
			return
		}
		if w.lull(gap); w.over() {
			return
		}
		pick := w.faultRandom.n(total)
		for _, k := range on {
			if pick -= k.weight; pick < 0 {
				before := w.trace()
				heal, after := k.strike(w)
				if w.trace() != before { // else the fault had no target
					w.struck++
				}
				w.strikeBy(heal, after)
				break
			}
		}
	}
}
