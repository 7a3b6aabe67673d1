package sim

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// healthy reports whether every replica is in sync, every owner serves, and copies are exactly on
// the recorded nodes.
func (w *world) healthy() bool {
	for _, rec := range w.court.all() {
		if len(rec.InSync) != len(rec.Replicas) || w.placing && w.strays(&rec) {
			return false
		}
		p, _ := w.processAt(rec.Owner)
		if p == nil || p.isPaused() {
			return false
		}
		n, ok := p.isServing()
		if !ok {
			return false
		}
		if v := n.Volume(rec.Volume); v == nil || !v.Serving() {
			return false
		}
	}
	return true
}

func (w *world) waitHealthy(limit time.Duration) bool {
	return w.eventually(time.Now().Add(limit), w.healthy)
}

// quiet reports whether no node has an operation in flight. Forwarded writes that are postponed (L7) may go on for
// seconds after their hosts have ended.
func (w *world) quiet() bool {
	for id := replication.NodeID(1); int(id) <= w.nodes; id++ {
		if p, _ := w.processAt(id); p != nil {
			busy := func(v *replication.Volume) bool { return v.Status().InFlight > 0 }
			if n, ok := p.isServing(); ok && slices.ContainsFunc(n.Volumes(), busy) {
				return false
			}
		}
	}
	return true
}

// served reports whether every client has written to every volume since.
func (w *world) served(since time.Time) bool {
	for _, c := range w.clients {
		for v := 1; v <= w.volumes(); v++ {
			if c.done[v].Load() <= since.UnixNano() {
				return false
			}
		}
	}
	return true
}

// state describes the cluster for a message.
func (w *world) state(since time.Time) string {
	var b strings.Builder
	for _, rec := range w.court.all() {
		fmt.Fprintf(&b, "volume %d: epoch %d owner %d in sync %v;", rec.Volume, rec.Epoch, rec.Owner, rec.InSync)
		for id := replication.NodeID(1); int(id) <= w.nodes; id++ {
			if p, _ := w.processAt(id); p != nil {
				if n, ok := p.isServing(); ok {
					if v := n.Volume(rec.Volume); v != nil {
						s := v.Status()
						fmt.Fprintf(&b, " node %d %v epoch %d serving %v in flight %d held %d;", id, s.Role, s.Epoch,
							s.Serving, s.InFlight, s.Held)
					}
				}
			}
		}
	}
	for _, c := range w.clients {
		for v := 1; v <= w.volumes(); v++ {
			if c.done[v].Load() <= since.UnixNano() {
				fmt.Fprintf(&b, " client %d has not written to volume %d;", c.id, v)
			}
		}
	}
	return b.String()
}

// inspect looks at all nodes again and again.
func (w *world) inspect(done chan struct{}) {
	defer close(done)
	var begun [birthsMax + 1]vol.Epoch // by volume: of the record for which that was seen
	for !w.over() {
		time.Sleep(w.checkRandom.between(20*time.Millisecond, 80*time.Millisecond))
		for v := vol.ID(1); int(v) <= w.volumes(); v++ {
			serving := replication.NodeID(0)
			for id := replication.NodeID(1); int(id) <= w.nodes; id++ {
				p, _ := w.processAt(id)
				if p == nil || p.isPaused() {
					continue
				}
				n, ok := p.isServing()
				if !ok {
					continue
				}
				if x := n.Volume(v); x != nil && x.Serving() {
					if serving != 0 && !w.strict {
						w.fail("I3: nodes %d and %d both serve volume %d", serving, id, v)
					}
					serving = id
					if rec := w.court.record(v); rec.Epoch != begun[v] && w.begun(x, &rec) {
						begun[v] = rec.Epoch
					}
				}
			}
		}
	}
}

// begun checks that every replica in sync has the record of a reign on disk before its owner serves
// (M3). It returns false when there was nothing to check yet.
func (w *world) begun(v *replication.Volume, rec *replication.Record) bool {
	st := v.Status()
	if w.amnesia.Load() || !st.Serving || st.Epoch != rec.Epoch || st.Owner != rec.Owner {
		return false
	}
	w.court.mu.Lock()
	began := w.court.reigns[rec.Volume]
	w.court.mu.Unlock()
	for _, id := range rec.InSync {
		d := w.disks[id]
		d.mu.Lock()
		var log []vol.OpID
		if x := d.volumes[rec.Volume]; x != nil {
			log = x.meta.EpochLog
		}
		d.mu.Unlock()
		if len(log) > 0 && log[len(log)-1].Epoch >= began {
			w.whole(id, rec.Volume, began)
		} else {
			w.fail("M3: node %d serves volume %d, and node %d, in sync, does not have the record of epoch %d",
				rec.Owner, rec.Volume, id, began)
		}
	}
	return true
}

// compare checks all disks at the end, when nothing changes any more.
func (w *world) compare() {
	for _, rec := range w.court.all() {
		if len(rec.InSync) != len(rec.Replicas) {
			continue // a liveness failure was reported, or a replica left meanwhile
		}
		own := w.disks[rec.Owner]
		for id := replication.NodeID(1); int(id) <= w.nodes; id++ {
			d := w.disks[id]
			if id == rec.Owner || copyOn(&rec, id) < 0 {
				continue
			}
			a, b := own.volumes[rec.Volume], d.volumes[rec.Volume]
			if a == nil || b == nil {
				w.fail("I7: volume %d: node %d has no copy", rec.Volume, id)
				return
			}
			w.compareSnapshots(rec.Volume, own, d, rec.Owner, id)
			if !bytes.Equal(a.meta.State, b.meta.State) {
				w.fail("I7: volume %d: the ordered state of nodes %d and %d differs", rec.Volume, rec.Owner, id)
			}
			for no := range vol.BlockNo(volumeBlocks) {
				x, y := a.at[no], b.at[no]
				if (x == nil) != (y == nil) || x != nil && x.fp != y.fp {
					w.fail("I7: volume %d block %d differs between nodes %d and %d", rec.Volume, no, rec.Owner, id)
					return
				}
			}
		}
		hosts := slices.Clone(w.clients)
		for _, f := range w.floods {
			hosts = append(hosts, f.client)
		}
		for _, c := range hosts {
			for _, r := range c.regs[rec.Volume] {
				r.found(w, r.begin(), own.sum(rec.Volume, r.no), false, c.id)
			}
		}
	}
}
