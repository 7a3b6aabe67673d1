package sim

import (
	"time"

	"github.com/twinsan/twinsan/replication"
)

// Disks that are replaced by an empty one, or by an older image of themselves (B4). That costs one of two copies, so it
// happens only while everything else is well. In merciless runs the other faults go on while the copies are filled
// again. They wait only for an image so new that nobody but a live owner can notice it.

// image is a copy of a node's disk.
func (w *world) image(id replication.NodeID) *disk {
	d := w.disks[id]
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.clone()
}

func (w *world) replaceDisk(id replication.NodeID, d *disk) {
	w.amnesia.Store(true)
	w.mu.Lock()
	w.disks[id] = d
	w.mu.Unlock()
}

// faultDisk replaces a node's disk: by an older image if old is true, else by an empty one.
func (w *world) faultDisk(old bool) (func(), time.Duration) {
	// A change that is on its way may still take the other copy out of the set.
	twoCopies := func() bool { return w.healthy() && w.court.late.Load() == 0 }
	well := func() bool { return w.faulty.Load() == 0 && twoCopies() }
	if w.merciless { // else few runs with many faults would get here
		w.eventually(time.Now().Add(15*time.Second), well)
	}
	if !well() {
		return nil, 0
	}
	w.amnesia.Store(true)
	id := replication.NodeID(1 + w.faultRandom.n(w.nodes))
	image := newDisk()
	if old {
		image = w.image(id)
		oldest := 20 * time.Second
		if w.merciless {
			oldest *= 2
		}
		time.Sleep(w.faultRandom.between(time.Second, oldest))
		if !twoCopies() {
			w.amnesia.Store(false)
			return nil, 0
		}
	}
	if p, _ := w.processAt(id); p != nil {
		p.kill(w.faultRandom.chance(0.3))
	}
	w.note("disk-replaced", uint64(id), b2u(old))
	had, noticed := w.image(id), w.recordNotices(image)
	w.replaceDisk(id, image)
	w.replaced.Store(uint32(id))
	down := w.span(10 * time.Second)
	comeBack := func() {
		w.revive(id)
		w.awaitFilled(id, had)
		w.replaced.Store(0)
		w.amnesia.Store(false)
	}
	if w.merciless && noticed {
		return comeBack, down
	}
	time.Sleep(down)
	comeBack()
	return nil, 0
}

// recordNotices reports whether the records alone show that all copies on an image are out of date.
func (w *world) recordNotices(image *disk) bool {
	for _, rec := range w.court.all() {
		if v := image.volumes[rec.Volume]; v != nil && !v.meta.Durable.Before(rec.Kept) {
			return false
		}
	}
	return true
}

// awaitFilled waits until the cluster is healthy, and a node's copies have all that they had on its earlier disk. It
// gives up two minutes after the faults have healed.
func (w *world) awaitFilled(id replication.NodeID, had *disk) {
	filled := func() bool {
		d := w.disks[id]
		d.mu.Lock()
		defer d.mu.Unlock()
		for no, was := range had.volumes {
			if v := d.volumes[no]; w.offers(id, no) && (v == nil || v.meta.Durable.Before(was.meta.Durable)) {
				return false
			}
		}
		return true
	}
	for last := false; !last && !w.over(); {
		last = !w.merciless || w.isHealing()
		if w.eventually(time.Now().Add(2*time.Minute), func() bool { return filled() && w.healthy() }) {
			return
		}
	}
}
