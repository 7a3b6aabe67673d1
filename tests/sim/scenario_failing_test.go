package sim

import "time"

// failedOwner: the disk of the owner fails, and its process takes half a minute to end. The other node, whose
// copy is good, serves long before. Then the same happens to the replica: its owner does not wait for it.
func (w *world) failedOwner() {
	w.ending = func() time.Duration { return 30 * time.Second }
	c, reg := w.clients[0], w.clients[0].regs[1][0]
	c.pinned(1, reg, time.Minute)
	p, _ := w.processAt(1)
	p.poison.Store(true)
	w.open.Go(func() { c.pinned(1, reg, 500*time.Millisecond) })
	if !w.servesWithin(2, 5*time.Second) {
		w.fail("M10: nobody serves, and only one disk has failed: %s", w.state(time.Now()))
	}
	c.pinned(2, reg, 5*time.Second)
	w.await("node 1 is back", w.healthy)

	own := w.court.record(1).Owner
	p, _ = w.processAt(3 - own)
	p.poison.Store(true)
	began := time.Now()
	if c.pinned(own, reg, 10*time.Second) < 0 || time.Since(began) > time.Second {
		w.fail("M1: the owner waits %v for a replica whose disk has failed: %s", time.Since(began), w.state(time.Now()))
	}
	w.mend(func() {})
}
