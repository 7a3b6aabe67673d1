package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// Striking a copy from the in-sync set costs a resync, and until then the volume has one copy less.
// So a copy is struck only for a fault of its own node or of the way there, and not for a fault of
// the node that strikes it (M1, M2).

// lingers is how long a healed fault may still be the reason: a connection may not have noticed
// yet, or an answer of raft comes late.
const lingers = 15 * time.Second

// unheard is how long after an election of the voters a node may still not know the owner of a
// volume: a candidate takes nothing of the stream until then.
const unheard = 5 * time.Second

// touch notes that a fault affects a node, now or until later.
func (w *world) touch(until time.Time, nodes ...replication.NodeID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, id := range nodes {
		if id <= maxNodes && w.touched[id].Before(until) {
			w.touched[id] = until
		}
	}
}

// ails reports whether a node or its links have a fault, or had one after since. Called with the court's mutex.
func (w *world) ails(id replication.NodeID, since time.Time) bool {
	if p, _ := w.processAt(id); p == nil || p.isPaused() || w.replaced.Load() == uint32(id) {
		return true
	}
	cut := func(l *links) bool {
		for other := replication.NodeID(1); other <= witness; other++ {
			if !l.both(id, other) {
				return true
			}
		}
		return false
	}
	w.net.mu.Lock()
	away := cut(&w.net.data) || w.net.walled(id) || time.Since(w.court.election) < unheard
	w.net.mu.Unlock()
	w.mu.Lock()
	defer w.mu.Unlock()
	return away || cut(&w.court.ctl) || w.court.lossy > 0 || w.slow[id] > 0 || w.drags[id] > 0 ||
		w.touched[id].After(since)
}

// proposal is a change, and when it was proposed first. A node repeats it until it knows the outcome (M7), perhaps long
// after its cause has healed.
type proposal struct {
	replication.Change
	first time.Time
}

// firstProposed returns when a change was proposed first; that is now for a new one. Called with the court's mutex.
func (c *court) firstProposed(ch *replication.Change) time.Time {
	for _, p := range c.proposed {
		if p.Volume == ch.Volume && p.Expect == ch.Expect && p.By == ch.By && slices.Equal(p.InSync, ch.InSync) {
			return p.first
		}
	}
	c.proposed = append(c.proposed, proposal{*ch, time.Now()})
	return time.Now()
}

// excusedSince returns from when on a fault of a node may be the cause of a change that strikes it. A resync between
// the two nodes shows that earlier faults are over. Called with the court's mutex.
func (c *court) excusedSince(ch *replication.Change, id replication.NodeID) time.Time {
	since, j := c.firstProposed(ch).Add(-lingers), c.joined[ch.Volume]
	if between := j.By == ch.By && j.Grow == id || j.By == id && j.Grow == ch.By; between && since.Before(j.first) {
		return j.first
	}
	return since
}

// struckFor checks a change that takes nodes out of the in-sync set. Called with the court's mutex.
func (w *world) struckFor(old *replication.Record, ch *replication.Change) {
	if ch.Grow != 0 {
		w.court.joined[ch.Volume] = proposal{*ch, w.court.firstProposed(ch)}
	}
	if !w.causes || !slices.ContainsFunc([]string{"silent", "no progress", "gone", "refuses"}, func(s string) bool {
		return strings.Contains(ch.Reason, s)
	}) {
		return
	}
	for _, id := range old.InSync {
		if !slices.Contains(ch.InSync, id) && !w.ails(id, w.court.excusedSince(ch, id)) {
			w.fail("M1, M2: node %d strikes node %d from the in-sync set of volume %d (%s), and nothing is the "+
				"matter with that or its links", ch.By, id, ch.Volume, ch.Reason)
		}
	}
}
