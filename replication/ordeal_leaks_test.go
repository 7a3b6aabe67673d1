//go:build simruntime

package replication

import (
	"maps"
	"time"
)

// awaitRelease waits until no node keeps anything for requests, resyncs or snapshots. All copies are in sync, and all
// that can be deleted is. A node runs for years, so a little that stays after each fault would use up a bound.
func (o *ordeal) awaitRelease() {
	for _, p := range o.running() {
		if !o.within(5*time.Minute, func() bool { return len(p.leftovers()) == 0 || !p.alive() || !o.healthy() }) {
			o.failf("node %d keeps %v", p.self, p.leftovers())
		}
	}
}

// leftovers counts what an idle node must not have, by kind.
func (p *process) leftovers() map[string]int {
	left := map[string]int{
		"bytes of operations":  int(p.works.used.Load()),
		"bytes of long writes": int(p.works.flood.bytes.Load() + p.forwards.flood.bytes.Load()),
		"listed chunks":        missedRoom - int(p.missedRoom.Load()),
		"resyncs":              int(p.resyncs.active.Load() + p.resyncs.lone.Load()),
		"chunks under way":     int(p.resyncs.scheduled.flying + p.resyncs.unscheduled.flying),
		"waiting resyncs":      len(p.resyncs.waiting),
		"forwarded requests":   len(p.forwards.open) + len(p.forwards.wanted),
		"snapshots":            len(p.store.Snapshots(0)) + len(p.store.Forgeries(0)),
		"copies":               len(p.store.Volumes()),
	}
	for _, v := range p.Volumes() {
		if v.policy.placedOn(p.self) {
			left["copies"]--
		}
		v.mu.Lock()
		left["locked ranges"] += v.locks.alone + v.locks.postponed + int(v.locks.wide.Load())
		for i := range v.locks.filter {
			left["locked ranges"] += int(v.locks.filter[i].Load())
		}
		if v.locks.others.head != nil || v.locks.waiters.head != nil {
			left["locked ranges"]++
		}
		left["passed edges"] += len(v.locks.passed)
		left["operations"] += v.open + v.owner.flight.len() + len(v.owner.refused) + len(v.copy.blocked)
		left["held requests"] += len(v.door.held)
		left["loans"] += len(v.owner.loans)
		left["absences"] += len(v.missed.away) + len(v.owner.syncing) + len(v.owner.unfinished)
		left["mirrors"] += int(v.policy.mirrors.Load())
		v.mu.Unlock()
	}
	maps.DeleteFunc(left, func(_ string, n int) bool { return n == 0 })
	return left
}
