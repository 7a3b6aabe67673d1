package sim

import (
	"context"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// Scenarios of resync and of clones (rules Y and C4).

func timeout(d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), d)
}

// replicasTail: the owner is cut off with writes that only it has, in chunks to which its successor
// writes nothing.
func (w *world) replicasTail() {
	c := w.clients[0]
	c.pinned(1, c.regs[1][0], time.Minute)
	heal := w.cutOff(1, 2)
	w.post(c, 1)
	w.await("node 2 owns", func() bool { return w.serves(2) })
	w.mend(heal)
}

// restartedAlone: an owner that is alone restarts between two writes that the other node misses.
func (w *world) restartedAlone(dark bool) {
	c := w.clients[0]
	w.killReplica()
	c.pinned(1, c.regs[1][0], time.Minute)
	w.procs[1].kill(dark)
	w.revive(1)
	w.await("node 1 owns", func() bool { return w.serves(1) })
	c.pinned(1, c.regs[1][1], time.Minute)
	w.revive(2)
	w.mend(func() {})
}

// notesLost: an owner that is alone loses its notes in a restart. Its new list begins after writes that the other node
// missed, and has another block of the same chunk.
func (w *world) notesLost() {
	w.missLongAgo()
	w.clients[0].pinned(1, w.clients[0].regs[1][0], time.Minute)
	w.revive(2)
	w.mend(func() {})
}

// missLongAgo has node 2 miss writes to the first chunk. Then node 1 starts anew, with a list that begins after them.
func (w *world) missLongAgo() {
	const recentOps = 4096 // a list without notes begins so many operations before the process
	c := w.clients[0]
	early, elsewhere := c.regs[1][1:runBlocks], c.regs[1][runBlocks]
	c.pinned(1, elsewhere, time.Minute)
	w.killReplica()
	for _, reg := range early { // several, because a host may write zeros
		c.pinned(1, reg, time.Minute)
	}
	for range recentOps {
		c.pinned(1, elsewhere, time.Minute)
	}
	w.procs[1].kill(false)
	w.books[1].lose()
	w.revive(1)
	w.await("node 1 owns", func() bool { return w.serves(1) })
}

// refill kills node 2, has a host write to all its blocks, and starts node 2 again.
func (w *world) refill(c *client) {
	w.killReplica()
	for _, reg := range c.regs[1] {
		c.pinned(1, reg, time.Minute)
	}
	w.setSlow(2, 100*time.Millisecond)
	w.revive(2)
}

// killedWhileFilled: a replica dies when it has taken the owner's number, and before it has the
// operations below it.
func (w *world) killedWhileFilled() {
	c := w.clients[0]
	c.pinned(1, c.regs[1][0], time.Minute)
	w.refill(c)
	stands := w.meta(1, 1).Durable.Seq
	w.soon("the stream is open", func() bool { return w.meta(2, 1).Durable.Seq >= stands })
	w.procs[2].kill(false)
	w.setSlow(2, 0)
	w.revive(2)
	w.mend(func() {})
}

// brokenOff: the link to a replica breaks when the replica has a part of a resync, and that part is
// written again.
func (w *world) brokenOff() {
	c := w.clients[0]
	c.pinned(1, c.regs[1][0], time.Minute)
	w.refill(c)
	w.soon("a chunk is equal", func() bool { return w.equalChunks() > 0 })
	heal := w.cutOff(2, 1)
	w.await("the resync has ended", func() bool { return !w.status(1).Replicas[1].Linked })
	for _, reg := range c.regs[1] {
		c.pinned(1, reg, time.Minute)
	}
	w.setSlow(2, 0)
	w.mend(heal)
}

// brokenEarly: the link to a replica breaks when a resync knows its work, and has done none of it.
func (w *world) brokenEarly() {
	c := w.clients[0]
	c.pinned(1, c.regs[1][0], time.Minute)
	w.setDelay(60 * time.Millisecond)
	w.refill(c)
	begun := w.resyncs.Load()
	w.soon("the resync begins", func() bool { return w.resyncs.Load() > begun })
	w.breakLinks()
	w.setSlow(2, 0)
	w.mend(func() {})
}

// darkWhenEqual: a replica loses power when it has a part of a resync, and has not flushed it.
func (w *world) darkWhenEqual() {
	c := w.clients[0]
	c.pinned(1, c.regs[1][0], time.Minute)
	w.unflushed = time.Minute
	w.refill(c)
	w.soon("a chunk is equal", func() bool { return w.equalChunks() > 0 })
	w.darkFor(2, func(n int) int { return n })
}

// equalChunks is the number of chunks that the resync of node 2 has made equal.
func (w *world) equalChunks() int64 {
	s := w.status(1)
	return s.Replicas[1].Done
}

// storedLate: the owner, whose disk is slow, has given a number to a write and does not
// have it on its disk when it begins to fill its replica.
func (w *world) storedLate() {
	c := w.clients[0]
	w.killReplica()
	w.setDelay(60 * time.Millisecond)
	w.setSlow(2, 100*time.Millisecond)
	w.revive(2)
	w.soon("the filling begins", func() bool { return w.meta(2, 1).Inconsistent })
	w.setSlow(1, 2*time.Second)
	w.post(c, 1)
	time.Sleep(3 * time.Second)
	w.setSlow(1, 0)
	w.setSlow(2, 0)
	w.mend(func() {})
}

// writesWhileFilled: a host writes to a chunk that is being copied. Its writes come to the
// replica at once, and to the owner's disk, which is slow, later.
func (w *world) writesWhileFilled() { w.writesDuringResync(false) }

// writesWhileCleared is the same for a chunk that the owner still sees as a hole.
func (w *world) writesWhileCleared() { w.writesDuringResync(true) }

func (w *world) writesDuringResync(unmapped bool) {
	c := w.clients[0]
	regs := c.regs[1][runBlocks:]
	w.killReplica()
	for _, reg := range regs {
		c.pinned(1, reg, time.Minute)
	}
	if unmapped {
		c.unmap(regs)
		defer w.drag(1, time.Millisecond)() // so the map is slow too
	}
	w.writesBeforeStored(len(regs), func(i int) { _ = w.put(c, 1, regs[i], stamp(uint64(200+i), true)) })
}

// writesBeforeStored revives the replica, and begins n writes when its stream is open. The owner stores them late.
func (w *world) writesBeforeStored(n int, write func(i int)) {
	stands := w.meta(1, 1).Durable.Seq
	w.setSlow(1, 800*time.Millisecond) // and 200 ms for a read
	w.revive(2)
	w.soon("the stream is open", func() bool { return w.meta(2, 1).Durable.Seq >= stands })
	for i := range n {
		w.open.Go(func() { write(i) })
		time.Sleep(20 * time.Millisecond)
	}
	w.await("both in sync", w.healthy)
	w.setSlow(1, 0)
	w.mend(func() {})
}

// cloneOfMissed: a replica misses writes, and then a clone of their chunk.
func (w *world) cloneOfMissed() {
	c := w.clients[0]
	w.killReplica()
	for _, reg := range c.regs[1][runBlocks:] {
		c.pinned(1, reg, time.Minute)
	}
	c.cloneToSpare(1, 1, 2)
	w.revive(2)
	w.mend(func() {})
}

// writesWhileRecloned: a host writes to a chunk whose clone the replica has missed. The write comes to the replica at
// once, and to the owner's disk when the owner has made the digest of the chunk.
func (w *world) writesWhileRecloned() {
	c := w.clients[0]
	w.fill(1, 512, 8) // else the clone is a hole
	w.killReplica()
	c.cloneToSpare(1, 1, 2)
	defer w.drag(1, time.Millisecond)() // so the map is slow too
	w.writesBeforeStored(runBlocks, func(i int) { c.writeSpare(1, i, stamp(uint64(200+i), true)) })
}

// clone makes one run of a host equal to another one of it, by reference, and reports whether it
// did.
func (w *world) clone(c *client, dst, src []*register) bool {
	contents, ok := c.known(src)
	if !ok {
		return false
	}
	p, _ := w.processAt(1)
	var versions []int
	for i, reg := range dst {
		versions = append(versions, reg.sent(contents[i]))
	}
	r := &replication.Request{Op: replication.OpClone, Off: off(dst[0]), Len: uint64(len(dst)) * blockBytes,
		Source: src[0].vol, SourceOff: off(src[0])}
	if err := c.ask(p.login(c), dst[0].vol, r); err != nil {
		return false
	}
	for i, reg := range dst {
		if r.Err == nil {
			reg.good(versions[i])
		} else {
			reg.refused(versions[i])
		}
	}
	return r.Err == nil
}

// cloneWhileFilled: inside a volume, a chunk that the replica has is made equal to one that
// it lacks.
func (w *world) cloneWhileFilled() {
	c := w.clients[0]
	w.killReplica()
	for _, reg := range c.regs[1][:runBlocks] {
		c.pinned(1, reg, time.Minute)
	}
	w.fill(1, 72, 112)
	w.setSlow(1, 3*time.Second) // a quarter of it for each block that is read to be copied
	w.revive(2)
	stands := w.meta(1, 1).Durable.Seq
	w.soon("the stream is open", func() bool { return w.meta(2, 1).Durable.Seq >= stands })
	time.Sleep(500 * time.Millisecond)
	for !w.clone(c, c.regs[1][runBlocks:][:4], c.regs[1][:4]) && w.failure() == "" {
		time.Sleep(20 * time.Millisecond)
	}
	w.setSlow(1, 0)
	w.mend(func() {})
}

// fill writes to every second block of a part of a volume: much to copy for a resync.
func (w *world) fill(vol vol.ID, start, blocks vol.BlockNo) {
	p, _ := w.processAt(1)
	s := p.login(w.clients[2])
	for no := start; no < start+blocks; no += 2 {
		done := make(chan struct{})
		p.submit(s, vol, &replication.Request{Op: replication.OpWrite, Off: uint64(no) * blockBytes, Len: blockBytes,
			Data: stamp(uint64(no), true)}, func(*replication.Request) { close(done) })
		<-done
	}
}

// cloneFromFilled: one volume is in sync already, and is made equal to a part of another
// one that the replica lacks.
func (w *world) cloneFromFilled() {
	c := w.clients[0]
	src, dst := c.regs[2][runBlocks:][:4], c.regs[1][:4]
	c.pinned(1, dst[0], time.Minute)
	w.procs[2].kill(false)
	w.await("node 1 alone", func() bool { return len(w.court.record(1).InSync)+len(w.court.record(2).InSync) == 2 })
	for _, reg := range src {
		c.pinned(1, reg, time.Minute)
	}
	w.fill(2, 520, 160)
	w.setSlow(1, 200*time.Millisecond) // a quarter of it for each block that is read to be copied
	w.revive(2)
	w.soon("the volume of the clone is in sync", func() bool { return len(w.court.record(1).InSync) == 2 })
	if len(w.court.record(2).InSync) == 2 {
		w.fail("the scenario is wrong: the source is in sync first")
	}
	w.clone(c, dst, src)
	time.Sleep(time.Second)
	w.setSlow(1, 0)
	w.mend(func() {})
}

// cloneOfWritten: blocks are cloned into another volume while they are overwritten with
// contents of which a replica has to ask for one now and then.
func (w *world) cloneOfWritten() {
	c := w.clients[0]
	p, _ := w.processAt(1)
	s := p.login(c)
	do := func(vol vol.ID, r *replication.Request) chan struct{} {
		done := make(chan struct{})
		p.submit(s, vol, r, func(*replication.Request) { close(done) })
		return done
	}
	write := func(no int, data []byte) chan struct{} {
		return do(1, &replication.Request{Op: replication.OpWrite, Off: uint64(no) * blockBytes, Len: blockBytes,
			Data: data})
	}
	for i := range 4 {
		<-write(600+i, stamp(uint64(i), true))
	}
	for i := range 200 {
		a := write(500, stamp(uint64(i%4), true))
		b := do(2, &replication.Request{Op: replication.OpClone, Off: uint64(i) * blockBytes, Len: blockBytes,
			Source: 1, SourceOff: 500 * blockBytes})
		<-a
		<-b
	}
	w.mend(func() {})
}
