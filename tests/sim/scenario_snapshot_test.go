package sim

import (
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// Scenarios of snapshots and rollbacks (rules C6, C7 and Y7).

// takeSnapshot takes a snapshot at a node.
func (w *world) takeSnapshot(at replication.NodeID, id vol.ID) error {
	p, _ := w.processAt(at)
	n, _ := p.isServing()
	ctx, cancel := timeout(time.Second)
	defer cancel()
	return n.Volume(1).TakeSnapshot(ctx, id)
}

// snapshotsWhileFilled: one snapshot is taken while the replica is away, and more when it
// is filled.
func (w *world) snapshotsWhileFilled() {
	c := w.clients[0]
	for _, reg := range c.regs[1] {
		c.pinned(1, reg, time.Minute)
	}
	w.killReplica()
	for i, reg := range c.regs[1] {
		if i == runBlocks {
			if err := w.takeSnapshot(1, 1000); err != nil {
				w.fail("a snapshot of a lone owner ends with: %v", err)
			}
		}
		c.pinned(1, reg, time.Minute)
	}
	w.setSlow(2, 250*time.Millisecond)
	stands := w.meta(1, 1).Durable.Seq
	w.revive(2)
	w.soon("the stream is open", func() bool { return w.meta(2, 1).Durable.Seq >= stands })
	for id := vol.ID(1001); id < 1010; id++ {
		_ = w.takeSnapshot(1, id)
		time.Sleep(30 * time.Millisecond)
	}
	w.await("both in sync", w.healthy)
	w.setSlow(2, 0)
	w.mend(func() {})
}

// snapshotOfDeposed: an owner that is cut off gives a number to a snapshot of which no other node
// ever hears.
func (w *world) snapshotOfDeposed() {
	c := w.clients[0]
	c.pinned(1, c.regs[1][0], time.Minute)
	if err := w.takeSnapshot(1, 1000); err != nil {
		w.fail("a snapshot ends with: %v", err)
	}
	heal := w.cutOff(1, 2)
	if err := w.takeSnapshot(1, 1001); err == nil {
		w.fail("a snapshot of an owner that is cut off is good")
	}
	w.await("node 2 owns", func() bool { return w.serves(2) })
	w.mend(heal)
}

// snapshotDeleted: a snapshot is deleted while a replica is away, and another one was never
// recorded: neither stays anywhere.
func (w *world) snapshotDeleted() {
	c := w.clients[0]
	for _, reg := range c.regs[1][:3] {
		c.pinned(1, reg, time.Minute)
		w.take(1)
	}
	w.killReplica()
	ready := w.court.listed(true)
	if len(ready) != 3 {
		w.fail("%s: three snapshots", wrongScenario)
		return
	}
	w.court.taken(ready[1], false)
	id := w.court.pending(1)
	if err := w.takeSnapshot(1, id); err != nil {
		w.fail("a snapshot of a lone owner ends with: %v", err)
	}
	w.court.taken(id, false)
	c.pinned(1, c.regs[1][4], time.Minute)
	w.revive(2)
	w.await("both in sync", w.healthy)
	if !w.eventually(time.Now().Add(20*time.Second), w.recorded) {
		w.fail("C6: nodes have other snapshots than are recorded")
	}
	w.mend(func() {})
}

// rollbackMissed: a replica misses a rollback that undoes writes which it has. Then it misses writes in other chunks,
// and a rollback that keeps these.
func (w *world) rollbackMissed() {
	c := w.clients[0]
	write := func(regs []*register) {
		for _, reg := range regs { // several, because a host may write zeros
			c.pinned(1, reg, time.Minute)
		}
	}
	newest := func() vol.ID { return slices.Max(w.court.listed(true)) }
	w.take(1)
	write(c.regs[1][:runBlocks])
	w.killReplica()
	w.rollBack(newest())
	write(c.regs[1][runBlocks:])
	w.take(1)
	w.rollBack(newest())
	w.revive(2)
	w.mend(func() {})
}

// rollbackAfterRestart: a replica misses a rollback of an owner whose list lacks the first missed writes.
func (w *world) rollbackAfterRestart() {
	w.missLongAgo()
	w.take(1)
	w.rollBack(slices.Max(w.court.listed(true)))
	w.revive(2)
	w.mend(func() {})
}

// rolledBackUnder: a volume is rolled back while a command reads the rest of a block that it
// changes in part.
func (w *world) rolledBackUnder() {
	c, reg := w.clients[0], w.clients[0].regs[1][0]
	c.pinned(1, reg, time.Minute)
	first, _ := reg.content()
	w.take(1)
	c.pinned(1, reg, time.Minute)
	merged, _ := reg.content()
	merged = append([]byte(nil), merged...)
	sector := stamp(83, true)[:512]
	copy(merged, sector)
	w.setSlow(1, 4*time.Second) // one for a read
	i := reg.sent(merged)
	p, _ := w.processAt(1)
	p.submit(p.login(c), 1, &replication.Request{Op: replication.OpWriteSame, Off: off(reg), Len: 512, Data: sector},
		func(r *replication.Request) {
			if r.Err == nil {
				reg.good(i)
			}
		})
	time.Sleep(50 * time.Millisecond)
	w.setSlow(1, 0)
	v, _ := w.ownerOf(1)
	ready := w.court.listed(true)
	if v == nil || len(ready) != 1 {
		w.fail("%s: a snapshot", wrongScenario)
		return
	}
	rolled := reg.sent(first)
	ctx, cancel := timeout(10 * time.Second)
	defer cancel()
	if err := v.RollBack(ctx, ready[0], nil); err != nil {
		w.fail("C7: a rollback ends with: %v", err)
	}
	reg.good(rolled)
	time.Sleep(2 * time.Second)
	c.readAt(1, reg, 10*time.Second)
	w.mend(func() {})
}

// groupsOfWritten: two volumes are snapshot as a group again and again, while a host
// writes to one and then to the other.
func (w *world) groupsOfWritten() {
	w.think = 4 * time.Millisecond
	w.setSlow(2, 10*time.Millisecond)
	w.open.Go(w.chain)
	good := 0
	for range 60 {
		time.Sleep(w.clientRandom.between(10*time.Millisecond, 50*time.Millisecond))
		if w.failure() == "" && w.takeGroup() {
			good++
		}
	}
	if good < 40 {
		w.fail("%s: enough groups, only %d", wrongScenario, good)
	}
	w.setSlow(2, 0)
	w.mend(func() {})
}

// moveWhileFrozen: a volume is to be given away while it is frozen for a group. The move waits, because the old owner
// has yet to give the snapshot a number.
func (w *world) moveWhileFrozen() {
	v, _ := w.ownerOf(1)
	ctx, cancel := timeout(10 * time.Second)
	defer cancel()
	id := w.court.pending(1)
	if err := v.Freeze(ctx, id); err != nil {
		w.fail("%s: a frozen volume: %v", wrongScenario, err)
	}
	moved := make(chan error, 1)
	go func() { moved <- v.MoveTo(ctx, 2) }()
	time.Sleep(replication.FreezeMax / 2)
	err := v.TakeFrozen(ctx, id, id)
	w.court.taken(id, err == nil)
	if err != nil {
		w.fail("M6: a planned move ended a snapshot with: %v", err)
	}
	if err := <-moved; err != nil {
		w.fail("M6: a snapshot ended a planned move with: %v", err)
	}
	w.mend(func() {})
}

// snapshotGivenUp: the caller gives up a snapshot that a slow disk has not stored yet, and asks for the outcome. The
// answer holds for every copy, whichever of them is slow.
func (w *world) snapshotGivenUp() {
	for _, slow := range []replication.NodeID{2, 1} {
		id := w.court.pending(1)
		w.setSlow(slow, 2*time.Second)
		if err := w.takeSnapshot(1, id); err == nil {
			w.fail("%s: a snapshot that takes too long", wrongScenario)
		}
		w.askPending()
		if !slices.Contains(w.court.listed(true), id) {
			w.fail("C6: snapshot %d was under way, and the owner does not find it", id)
		} else if !w.recorded() {
			w.fail("C6: snapshot %d is ready, and node %d does not have it", id, slow)
		}
		w.setSlow(slow, 0)
	}
	w.mend(func() {})
}
