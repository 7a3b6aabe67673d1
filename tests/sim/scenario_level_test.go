package sim

import (
	"time"

	"github.com/twinsan/twinsan/replication"
)

// Scenarios of copies in sync that are made equal (M3), of an owner that is asked for its promise
// while hosts write, and of an owner whose own disk hangs.

// tailOfOwner writes two blocks, of different chunks, that only node 1 has when all nodes are killed,
// and starts them again. It returns when node 1 is about to make the others equal.
func (w *world) tailOfOwner() {
	c := w.clients[0]
	c.pinned(1, c.regs[1][0], time.Minute)
	heal, _ := w.faultCut(w.dataLinks())
	for _, reg := range []*register{c.regs[1][1], c.regs[1][runBlocks+1]} {
		w.open.Go(func() { _ = w.put(c, 1, reg, c.content()) })
		time.Sleep(20 * time.Millisecond)
	}
	epoch := w.court.record(1).Epoch
	for id := 1; id <= w.nodes; id++ {
		w.procs[id].kill(false)
	}
	heal()
	for id := 1; id <= w.nodes; id++ {
		w.revive(replication.NodeID(id))
	}
	w.soon("node 1 owns again", func() bool { rec := w.court.record(1); return rec.Epoch > epoch && rec.Owner == 1 })
}

// halfLevelled: the owner dies for good when the first of two other copies has a part of the writes
// that only the owner had. These two end with the same operation.
func (w *world) halfLevelled() {
	at := w.clients[0].regs[1][1].no
	holds := func() uint64 {
		d := w.disks[2]
		d.mu.Lock()
		defer d.mu.Unlock()
		return d.sum(1, at)
	}
	for range 4 {
		w.setSlow(2, 100*time.Millisecond)
		before := holds()
		w.tailOfOwner()
		w.soon("a chunk is levelled", func() bool { return holds() != before })
		w.procs[1].kill(false)
		w.setSlow(2, 0)
		w.await("another owner", func() bool { return w.serves(2) || w.serves(3) })
		w.again()
	}
	w.mend(func() {})
}

// noRoomForTail: the replica's pool is full for long, so it cannot be made equal to the owner, which has more writes.
func (w *world) noRoomForTail() {
	w.crowding.mu.Lock()
	w.crowding.tight = true
	w.crowding.mu.Unlock()
	w.tailOfOwner()
	free := w.exhaust(2)
	if !w.servesWithin(1, 20*time.Second) {
		w.fail("M3: node 1 waits for a replica that has no room; %s", w.state(time.Now()))
	}
	w.mend(free)
}

// rottenTail: the owner cannot read a block of the writes that only it has.
func (w *world) rottenTail() {
	w.tailOfOwner()
	w.spoil(1, w.clients[0].regs[1][1])
	if !w.servesWithin(2, 20*time.Second) {
		w.fail("M3: node 2 does not get the volume of an owner with a damaged copy; %s", w.state(time.Now()))
	}
	w.mend(func() {})
}

// again makes node 1 the owner again.
func (w *world) again() {
	if w.failure() != "" {
		return
	}
	w.revive(1)
	w.await("all is well", w.healthy)
	time.Sleep(time.Second) // the set does not change any more
	w.move(w.court.record(1).Owner, 1)
	w.await("node 1 owns", func() bool { return w.serves(1) })
}

// levelledAfter: the owner dies while it makes the other copy equal, whose node takes long to read
// its maps, and owns the volume next.
func (w *world) levelledAfter() {
	for after := 200 * time.Millisecond; after < 3*time.Second && w.failure() == ""; after += 400 * time.Millisecond {
		well := w.drag(2, 500*time.Millisecond)
		w.tailOfOwner()
		time.Sleep(after)
		w.procs[1].kill(false)
		w.await("node 2 owns", func() bool { return w.serves(2) })
		time.Sleep(3 * time.Second)
		well()
		w.again()
	}
	w.mend(func() {})
}

// askedWhileBusy: an owner is deposed and hears nothing of raft. The next one asks it for its promise,
// and hosts go on writing there.
func (w *world) askedWhileBusy() {
	w.clients[0].pinned(1, w.clients[0].regs[1][0], time.Minute)
	data, _ := w.faultCut([]cutLink{{1, 2, false}, {2, 1, false}})
	control := w.cutOff(1)
	w.await("node 2 owns", func() bool { return w.serves(2) })
	w.setSlow(1, 30*time.Millisecond) // less than the time between two writes
	data()
	for i := range 2 * runBlocks {
		for _, c := range w.clients {
			w.open.Go(func() { _ = w.put(c, 1, c.regs[1][i], stamp(uint64(c.id)<<8+uint64(i), true)) })
			time.Sleep(50 * time.Millisecond)
		}
	}
	w.setSlow(1, 0)
	w.mend(control)
}

// ownDiskHangs: the owner's disk hangs in the commit of a write that could begin when the replica had
// acknowledged the one before. The replica is well, and stays.
func (w *world) ownDiskHangs() {
	w.inline = true
	c := w.clients[0]
	c.pinned(1, c.regs[1][0], time.Minute)
	epoch := w.court.record(1).Epoch
	w.setSlow(2, 50*time.Millisecond)
	for i := range uint64(2) {
		w.open.Go(func() { _ = w.put(c, 1, c.regs[1][0], stamp(i, true)) })
		time.Sleep(5 * time.Millisecond)
	}
	time.Sleep(20 * time.Millisecond)
	w.setSlow(1, 4*time.Second)
	time.Sleep(5 * time.Second)
	w.setSlow(1, 0)
	w.setSlow(2, 0)
	if rec := w.court.record(1); rec.Epoch != epoch {
		w.fail("M1: the disk of node 1 hung, and in sync are %v", rec.InSync)
	}
	w.mend(func() {})
}
