//go:build simruntime

package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// administrator gives the commands of an ordeal, one at a time. No other actor adds or removes areas of the model.
type administrator struct{ host }

func (a *administrator) run() {
	for a.sleep(a.r, a.command) && !a.calm.Load() {
		all, snapshots := a.someArea(false), a.model.snapshots()
		x := vol.ID(0)
		if len(snapshots) > 0 {
			x = snapshots[a.r.IntN(len(snapshots))]
		}
		switch k := a.r.IntN(20); {
		case k < 4 && len(snapshots) < 4:
			a.with(func() { a.snapshot(all) }, all)
		case k < 5 && x != 0:
			all = a.whole(area{vol: a.model.at(area{vol: x}).of})
			a.with(func() { a.rollBack(all, x) }, all)
		case k < 7 && x != 0:
			a.compareCopiesOf(area{vol: x})
			a.logf("snapshot %d is deleted", x)
			a.model.put(area{vol: x}, nil)
		case k < 8 && x != 0:
			a.branch(x)
		case k < 9:
			a.with(func() { a.grow(all) }, all)
		case k < 10:
			a.with(func() { a.destroy(all.vol) }, all, a.whole(area{all.vol, true}))
		case k < 11:
			a.place(all.vol)
		case k < 15:
			to := a.members[a.r.IntN(len(a.members))]
			_ = a.atOwner(all.vol, fmt.Sprint("move to node ", to), func(ctx context.Context, v *Volume) error {
				return v.MoveTo(ctx, to) // it is refused if that node is not in sync
			})
		case k < 16:
			a.setPolicy(all.vol)
		case k < 17 && a.steps.Load() > ordealSteps/4 && !a.raised.Swap(true):
			a.logf("the feature level is raised")
		default:
			if p := a.someMachine(a.r).process(); p != nil {
				p.use(func() { a.tend(p) })
			}
		}
	}
}

func (a *administrator) whole(x area) claim { return claim{x, 0, len(a.model.at(x).data)} }

// atOwner calls f at the owner of a volume.
func (a *administrator) atOwner(id vol.ID, what string, f func(context.Context, *Volume) error) error {
	p := a.serving(id)
	if p == nil {
		return ErrUnavailable
	}
	ctx, cancel := context.WithTimeout(a.ctx, 2*time.Minute)
	defer cancel()
	a.logf("volume %d: %s", id, what)
	err := f(ctx, p.Volume(id))
	a.logf("volume %d: %s: %v", id, what, err)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) && p.alive() {
		a.failf("volume %d: %s has no answer", id, what)
	}
	if !p.alive() || errors.Is(err, ErrNotOwner) || errors.Is(err, ErrBusy) || errors.Is(err, ErrUnavailable) {
		return errNoAnswer
	}
	return err
}

func (a *administrator) snapshot(all claim) {
	x := area{vol: a.model.announce(all.vol)}
	var taken *content
	if a.atOwner(all.vol, fmt.Sprint("snapshot ", x.vol), func(ctx context.Context, v *Volume) error {
		return v.TakeSnapshot(ctx, x.vol)
	}) == nil {
		taken = a.model.at(all.area).part(0, all.n)
	}
	a.model.put(x, taken)
}

func (a *administrator) rollBack(all claim, id vol.ID) {
	next := a.model.at(area{vol: id}).part(0, all.n)
	switch err := a.atOwner(all.vol, fmt.Sprint("rollback to ", id), func(ctx context.Context, v *Volume) error {
		return v.RollBack(ctx, id, nil)
	}); {
	case err == nil:
		a.model.at(all.area).set(0, next)
	case passing(err), errors.Is(err, ErrNoSpace) && a.mayLackRoom(area{}), a.mayLose():
		a.look(all, next)
	default:
		a.failf("rollback to %d: %v", id, err)
	}
}

// branch makes a volume of a snapshot (C8), on a sound node that has it.
func (a *administrator) branch(snapshot vol.ID) {
	x := a.model.at(area{vol: snapshot})
	owner := a.recordOf(x.of).Owner
	if a.rot && (owner != 1 || a.serving(x.of) == nil) || a.reserves || len(slices.Collect(a.model.volumes())) == 4 {
		return
	}
	id := a.model.announce(0)
	a.logf("volume %d is made of snapshot %d", id, snapshot)
	a.createVolume(id, len(x.data), owner, snapshot)
	if !a.within(5*time.Minute, func() bool { return a.serving(id) != nil }) {
		a.failf("volume %d, made of snapshot %d, is not served", id, snapshot)
	}
	begins := x.part(0, len(x.data))
	begins.of = id
	a.model.create(begins)
}

// destroy deletes a volume that branch has made, with its snapshots.
func (a *administrator) destroy(id vol.ID) {
	if a.recordOf(id).Origin == 0 {
		return
	}
	a.logf("volume %d is deleted", id)
	for x, c := range a.model.images() {
		if c.of == id {
			a.model.put(x, nil)
		}
	}
	a.amendAs(id, func(r *Record) { r.Deleted = true })
}

func (a *administrator) grow(all claim) {
	if size := all.n + 2<<20; size <= 20<<20 && !(a.reserves && all.vol == reservedVolume) {
		a.logf("volume %d grows to %#x", all.vol, size)
		a.resizeAs(all.vol, a.lead+uint64(size))
		a.model.put(all.area, a.model.at(all.area).part(0, size))
	}
}

// setPolicy changes how a volume is reduced and read.
func (a *administrator) setPolicy(id vol.ID) {
	a.alter(id, func(r *Record) {
		r.Dedup, r.Compress, r.StrictReads = a.r.IntN(4) > 0, a.r.IntN(4) > 0, a.r.IntN(3) == 0
		a.logf("volume %d: dedup %v, compress %v, strict reads %v", id, r.Dedup, r.Compress, r.StrictReads)
	})
}

// place gives a volume a third copy, or takes that away (M8).
func (a *administrator) place(id vol.ID) {
	if len(a.members) < 3 || a.ram {
		return
	}
	third := func(r Replica) bool { return r.Node == 3 }
	a.amendAs(id, func(r *Record) {
		switch {
		case !slices.ContainsFunc(r.Replicas, third):
			r.Replicas = append(r.Replicas, Replica{Node: 3, ID: ReplicaID(pattern(a.r.Uint64(), len(ReplicaID{})))})
		case r.Owner != 3:
			r.Replicas = slices.DeleteFunc(r.Replicas, third)
			r.InSync = slices.DeleteFunc(r.InSync, func(n NodeID) bool { return n == 3 })
		}
		a.logf("volume %d has %d copies", id, len(r.Replicas))
	})
}

// tend has a node scrub its pool, or change its disks.
func (a *administrator) tend(p *process) {
	list := p.store.Devices()
	switch d, k := list[a.r.IntN(len(list))], a.r.IntN(5); {
	case k == 0 && d.State == disks.OK:
		a.machines[p.self].addDisk(a.ctx, p, d.Class, d.DiskBytes, d.ID)
	case k == 1 && !a.tight && len(list) < 3:
		a.machines[p.self].addDisk(a.ctx, p, disks.Flash, 32<<20, disks.ID{})
	case k == 2 && d.State == disks.OK && len(list) > 1:
		a.short.Store(true)
		a.logf("node %d drains %s: %v", p.self, d.Path, p.store.DrainDevice(a.ctx, d.ID))
	case k < 3 && d.State == disks.Drained:
		a.logf("node %d removes %s: %v", p.self, d.Path, p.store.RemoveDevice(a.ctx, d.ID))
	case k < 4 && (d.State == disks.Drained || d.State == disks.Draining):
		a.logf("node %d keeps %s: %v", p.self, d.Path, p.store.KeepDevice(a.ctx, d.ID))
	default:
		a.logf("node %d scrubs", p.self)
		p.store.StartScrub(true)
	}
}

// readAll compares all volumes and their annexes with the model.
func (a *administrator) readAll() {
	for id := range a.model.volumes() {
		a.compare(a.whole(area{id, false}))
		a.compare(a.whole(area{id, true}))
	}
}

// deleteAll deletes all snapshots and the volumes made of them, and unmaps all blocks.
func (a *administrator) deleteAll() {
	a.logf("everything is deleted")
	for _, id := range a.model.snapshots() {
		a.model.put(area{vol: id}, nil)
	}
	for id := range a.model.volumes() {
		a.destroy(id)
	}
	for x, m := range a.model.images() {
		c := a.whole(x)
		if err := a.persist(c, func() error {
			if err := a.send(c, &Request{Op: OpUnmap, Off: a.base(c.area), Len: uint64(c.n)}); err != ErrNoSpace {
				return err
			}
			return ErrBusy // until the snapshots are gone
		}); err != nil {
			a.giveUp(fmt.Sprintf("unmap of %v: %v", c, err))
		}
		m.set(0, newContent(0, c.n))
	}
}
