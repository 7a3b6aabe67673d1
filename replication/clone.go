package replication

import (
	"errors"
	"slices"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// A clone makes a range of one volume equal to a range of another one (C4). Every copy clones by
// reference, from its own copy of the source. So every copy must find the same content there when it
// applies the clone:
//
//   - The owner of the destination also owns the source, or has borrowed its range
//     (loan.go). It locks the source range until every copy that counts has the clone.
//     So earlier writes to the range are durable at every node in sync, and there are no
//     later ones. Both streams of one owner use the same link, which keeps their order.
//   - A replica applies the clone only if its own copy of the source is consistent, has
//     everything that had committed, and has promised no epoch later than the one in which
//     the owner checked. Otherwise it refuses the stream and is filled again by fingerprint.
//
// Inside one volume the order of the stream ensures all this, except on a replica that is being filled:
// while there is one, clones are refused.

// clone executes an OpClone at the owner of its destination (C4).
func (v *Volume) clone(r *Request) error {
	src := v
	if r.Source != v.id {
		src = v.node.Volume(r.Source)
	}
	if src == nil || !inside(src.size.Load(), OpClone, r.SourceOff, r.Len) {
		return ErrNoClone
	}
	count := vol.BlockNo(r.Len / blockSize)
	start, from := vol.BlockNo(r.Off/blockSize), vol.BlockNo(r.SourceOff/blockSize)
	to := &hold{start: start, end: start + count, exclusive: true}
	read := &hold{start: from, end: from + count}
	var far *borrowed
	lockSource := func() (func(), error) {
		err := src.lock(read, nil, nil)
		if err == nil {
			return func() { src.unlockRange(read) }, nil
		}
		if !errors.Is(err, errElsewhere) {
			return nil, ErrNoClone
		}
		if far, err = src.borrow(from, uint32(count)); err != nil {
			return nil, err
		}
		return far.giveBack, nil
	}
	lock := func() (func(), error) { return func() { v.unlockRange(to) }, v.lock(to, r, nil) }
	locks := []func() (func(), error){lock, lockSource}
	switch {
	case src == v:
		to.from, to.to = read.start, read.end
		locks = locks[:1]
	case src.id < v.id: // ordered by id, so that two clones never deadlock
		slices.Reverse(locks)
	}
	for _, lock := range locks {
		unlock, err := lock()
		if err != nil {
			return err
		}
		defer unlock()
	}
	if src != v && far == nil && src.vouched(read.term) != nil {
		return ErrNoClone // R1, R3: a clone copies what a read would return
	}
	if !v.space.mayClone(start, src, from, uint32(count)) {
		return ErrNoClone // if there is really no room, the copy by data is refused, too
	}
	w := v.node.works.get(0)
	if w == nil {
		return ErrBusy
	}
	w.op.Kind, w.op.Start, w.op.Count = lsfs.OpClone, start, uint32(count)
	w.op.Source, w.op.SourceStart, w.op.Admitted = src.id, from, true

	lockBoth(v, src)
	var err error
	if far != nil {
		w.source = far.at
		err = far.servesAll(v, to)
	} else {
		w.source = vol.OpID{Epoch: src.g.Record().Epoch, Seq: src.owner.committed(src.next)}
		err = v.cloneable(src, to, read)
	}
	if err != nil {
		unlockBoth(v, src)
		v.node.works.put(w)
		return err
	}
	v.missed.noteClone(&w.op, &src.missed)
	wait := v.sequenceInside(w)
	unlockBoth(v, src)
	v.node.Kick()
	_, err = wait()
	return err
}

// cloneable returns nil if every copy of the destination can clone from its own copy of the source
// (C4). Called with the mutexes of both volumes.
func (v *Volume) cloneable(src *Volume, to, read *hold) error {
	if v.g.Role() != Active || v.gone != nil || v.term != to.term {
		return errElsewhere
	}
	if src != v && (src.g.Role() != Active || src.gone != nil || src.term != read.term) {
		return ErrNoClone
	}
	for _, f := range v.owner.followers {
		if f.link == nil && !v.g.NeedsAck(f.id) {
			continue
		}
		if !src.g.Record().Has(f.id) || f.mirror && !f.ready {
			return ErrNoClone
		}
		if src == v {
			continue
		}
		if g := src.owner.follower(f.id); g == nil || g.link == nil || g.link != f.link {
			return ErrNoClone
		}
	}
	return nil
}
