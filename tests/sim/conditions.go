package sim

import (
	"errors"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// conditions are drawn from a random stream of their own. Each opens windows between steps that
// otherwise take no time, or lets a fault meet them.
type conditions struct {
	cold    bool          // maps and fingerprints are read from the disk
	inline  bool          // a small commit is made by the goroutine that asks for it, as in lsfs
	long    bool          // hosts write more than one operation of the log holds; reducing it takes time
	growing bool          // volumes grow
	ambush  bool          // faults come just after a change
	busy    bool          // some hosts have many commands in flight
	apart   bool          // the two networks of a node heal one after the other
	wavers  *random       // volumes are rolled back often, to smaller snapshots too; nil: they are not
	meddles *random       // the administrator acts in the middle of resyncs (meddle.go); nil: only by chance
	catchUp time.Duration // how much later a node hears of records after it was cut off or stood still

	merciless bool          // faults go on while a replaced disk is filled (replaced.go)
	unwatched bool          // the watcher of a process ends with it: no report of its end
	lateWord  time.Duration // delay of such a report
}

// harden draws the conditions.
func (p *plan) harden(r *random) {
	p.cold, p.inline, p.long, p.growing, p.ambush = r.chance(0.5), r.chance(0.3) && deterministic, r.chance(0.4),
		r.chance(0.3), r.chance(0.5)
	resets := r.chance(0.4)
	p.busy = r.chance(0.25) && !p.rot && !p.rollbacks
	p.causes = !p.strict
	p.apart = r.chance(0.5)
	p.unwatched, p.lateWord = r.chance(0.3), []time.Duration{0, 0, 0, time.Second}[r.n(4)]
	p.catchUp = []time.Duration{0, 100 * time.Millisecond, time.Second}[r.n(3)]
	drags, blackouts := r.chance(0.3), r.chance(0.3)
	if r.chance(0.3) && p.opt.Only == nil { // few kinds, so that the cluster is well when one strikes
		for _, k := range kinds {
			p.enabled[k.name] = p.enabled[k.name] && r.chance(0.3)
		}
		blackouts = true
	}
	if p.opt.Hard {
		p.cold, p.long, p.ambush, resets = true, true, true, true
		p.busy = !p.rot && !p.rollbacks
	}
	if p.opt.Only == nil {
		// a lock is held over I/O when an attempt to fill a replica gives way to the next one
		p.enabled["reset"], p.enabled["slow-reads"], p.enabled["blackout"] = resets, drags, blackouts && deterministic
	}
}

// waver makes some seeds roll volumes back again and again while they grow. Copies take time to get
// their new size, and faults meet that.
func (p *plan) waver(r *random) {
	if !r.chance(0.1) {
		return
	}
	p.wavers, p.snapshots, p.rollbacks, p.growing = r, true, true, true
	p.locks, p.rot, p.busy, p.enabled["rot"] = false, false, false, false
}

// regrows takes the time of freeing blocks before a copy grows over them.
func (s *store) regrows() {
	if r := s.w.wavers; r != nil && s.p.watches.Load() && r.chance(0.5) {
		time.Sleep(r.exp(300 * time.Millisecond))
		s.p.gate()
	}
}

// lull waits for the next fault. With ambush that is often just after a volume has begun another
// epoch: copies are made equal then, promises are asked for, and not every node has heard of it.
func (w *world) lull(gap time.Duration) {
	wait := time.After(gap)
	if w.ambush && w.faultRandom.chance(0.6) {
		soon := w.moment()
		select {
		case <-w.turn: // an earlier one
		default:
		}
		select {
		case <-w.turn:
			wait = time.After(soon)
		case <-wait:
			return
		case <-w.stop:
		}
	}
	select {
	case <-wait:
	case <-w.stop:
	}
}

// moment is the time from a change to the fault that meets its effects.
func (w *world) moment() time.Duration {
	return w.faultRandom.exp([]time.Duration{5 * time.Millisecond, 50 * time.Millisecond,
		500 * time.Millisecond}[w.faultRandom.n(3)])
}

// look takes the time of reading a part of the maps that is not in RAM.
func (s *store) look() {
	if !deterministic {
		return // an attempt to fill a replica waits under a lock, and no time would pass
	}
	if s.w.dragged(s.p.id) || s.w.cold && s.w.storeRandom.chance(0.3) {
		s.ioWait()
	}
}

// longBlocks is the length of a long write: two operations of the log.
const longBlocks = 128

// Kept is called between the reduction of a write and its turn, and for short unmaps. A goroutine of its own reduces a
// full operation, and may have to wait for a processor.
func (c *localCopy) Kept(_ vol.BlockNo, count uint32) bool {
	if w := c.s.w; w.long && count >= longBlocks/2 && w.storeRandom.chance(0.5) {
		time.Sleep(w.storeRandom.exp(time.Second))
		c.s.p.gate()
	}
	return false
}

// writeLong writes a run together with zeros, if the blocks beside it belong to nobody else.
func (c *client) writeLong(v int) {
	regs := c.regs[v][:runBlocks]
	first, at := regs[0].no+runBlocks-longBlocks, longBlocks-runBlocks
	switch {
	case c.id == clientCount-1 && c.w.grown(v):
		regs = c.regs[v][runBlocks:]
		first, at = regs[0].no, 0
	case c.id != 0:
		c.write(v)
		return
	}
	contents := make([][]byte, runBlocks)
	data := make([]byte, longBlocks*blockBytes)
	for i := range contents {
		contents[i] = data[(at+i)*blockBytes:][:blockBytes:blockBytes]
		c.invent(contents[i])
	}
	atomic := c.r.chance(0.3)
	c.change(regs, contents, func() *replication.Request {
		return &replication.Request{Op: replication.OpWrite, Off: uint64(first) * blockBytes, Len: uint64(len(data)),
			Data: data, Atomic: atomic}
	})
}

// smallBlocks is the size of a volume that will grow: without the second run of each host.
const smallBlocks = volumeBlocks / 2

// grown reports whether a volume has its full size.
func (w *world) grown(v int) bool { return !w.small[v].Load() }

// grow gives each volume its full size at some time. Each node learns of it at its own time, and
// hosts use it as soon as one of them does.
func (w *world) grow() {
	r := newRandom(w.seed, 16)
	for v := range w.small {
		if w.grown(v) {
			continue
		}
		select {
		case <-time.After(r.between(0, w.opt.Length/2)):
		case <-w.healing:
		case <-w.stop:
			return
		}
		w.awaitStep(w.opt.Length / 8)
		w.hosts.enter() // not while it is rolled back
		c := w.court
		c.mu.Lock()
		rec := *c.records[vol.ID(v)]
		rec.SizeBytes = volumeBlocks * blockBytes
		c.records[rec.Volume] = &rec
		c.publish()
		w.small[v].Store(false)
		c.mu.Unlock()
		w.note("grown", uint64(v))
		w.hosts.leave()
	}
}

// beyond ends a request behind the end of the volume as this node knows it. Where no node knows a
// larger size there is nothing to read.
func (p *process) beyond(v *replication.Volume, r *replication.Request) bool {
	if r.Off >= replication.AnnexOff || r.Off+r.Len <= v.SizeBytes() {
		return false
	}
	if r.Op == replication.OpRead && !p.w.grown(int(v.ID())) {
		clear(r.Data)
	} else {
		r.Err = replication.ErrBusy
	}
	return true
}

// withdrawn checks why a node's store failed: only its disk may be the reason.
func (p *process) withdrawn(err error) {
	if !errors.Is(err, lsfs.ErrPoisoned) && !errors.Is(err, lsfs.ErrClosed) && !p.isDead() {
		p.w.fail("DURABLE: node %d withdraws, and its disk is well: %v", p.id, err)
	}
}

// reset ends the connections between two nodes with an error.
func (n *network) reset(a, b replication.NodeID) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		if c.ends[0].joins(a, b) {
			for _, e := range c.ends {
				e.timeOut()
			}
		}
	}
}
