package sim

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// diskSnapshot is a snapshot on a disk: the blocks of its volume as they were.
type diskSnapshot struct {
	*diskVolume
	id, of vol.ID
	point  vol.OpID
	forged bool // a resync is making it
}

// snap keeps the present blocks of a volume, or of another snapshot.
func (d *disk) snap(id, of vol.ID, v *diskVolume) *diskSnapshot {
	x := &diskSnapshot{diskVolume: &diskVolume{blocks: v.blocks, at: maps.Clone(v.at),
		versions: maps.Clone(v.versions)}, id: id, of: of}
	for _, c := range x.at {
		c.refs++
	}
	d.snaps[id] = x
	return x
}

func (d *disk) forget(x *diskSnapshot) {
	for no := range x.at {
		d.set(x.diskVolume, no, nil)
	}
	delete(d.snaps, x.id)
}

// target returns the volume that an operation changes, or the snapshot that a resync is making.
func (d *disk) target(id vol.ID) *diskVolume {
	if x := d.snaps[id]; x != nil && x.forged {
		return x.diskVolume
	}
	return d.volumes[id]
}

// snapshotsOf returns the snapshots of a volume, or all for 0, in the order of their points.
func (d *disk) snapshotsOf(of vol.ID) []*diskSnapshot { return d.list(of, false) }

func (d *disk) list(of vol.ID, forged bool) (list []*diskSnapshot) {
	for _, x := range d.snaps {
		if x.forged == forged && (of == 0 || x.of == of) {
			list = append(list, x)
		}
	}
	slices.SortFunc(list, func(a, b *diskSnapshot) int {
		return cmp.Or(cmp.Compare(a.of, b.of), cmp.Compare(a.point.Seq, b.point.Seq), cmp.Compare(a.id, b.id))
	})
	return list
}

// sum is a digest of a snapshot's content.
func (x *diskSnapshot) sum() uint64 {
	h, b := fnv.New64a(), make([]byte, 0, 40)
	b = binary.LittleEndian.AppendUint64(b, uint64(x.of))
	b = binary.LittleEndian.AppendUint64(b, uint64(x.point.Epoch))
	h.Write(binary.LittleEndian.AppendUint64(b, uint64(x.point.Seq)))
	for _, no := range slices.Sorted(maps.Keys(x.at)) {
		h.Write(append(binary.LittleEndian.AppendUint64(b[:0], uint64(no)), x.at[no].fp[:]...))
	}
	return h.Sum64()
}

// frozen names a snapshot that has to be the same on every node.
type frozen struct {
	id    vol.ID
	point vol.OpID
}

// own reports whether a snapshot is one that a replica keeps for itself: its content before a
// resync (Y2).
func own(id vol.ID) bool { return id>>62 == 1 }

// sealed checks that a snapshot that is complete now on one node is the same as on the first node
// that had it (ORDERED). Called with mu.
func (s *store) sealed(x *diskSnapshot) {
	w, what, of := s.w, x.sum(), frozen{id: x.id}
	if own(x.id) {
		if v := s.disk.volumes[x.of]; v != nil && v.meta.SyncFrom != (vol.OpID{}) {
			// it was being made equal when the owner died, and has some chunks of what nobody had acknowledged (C5)
			return
		}
		of.point = x.point
	}
	w.mu.Lock()
	was, seen := w.frozen[of]
	if !seen {
		w.frozen[of] = what
	}
	w.mu.Unlock()
	if seen && was != what {
		w.fail("ORDERED: snapshot %d of volume %d, at %v, is another one on node %d than on the node that had it first",
			x.id, x.of, x.point, s.p.id)
	}
}

func (s *store) find(id vol.ID, forged bool) replication.SnapshotCopy {
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.disk.snaps[id]; x != nil && x.forged == forged {
		return &localSnapshot{localCopy{s, id}, x}
	}
	return nil
}

func (s *store) Snapshot(id vol.ID) replication.SnapshotCopy { return s.find(id, false) }
func (s *store) Forged(id vol.ID) replication.SnapshotCopy   { return s.find(id, true) }

func (s *store) Snapshots(of vol.ID) []replication.SnapshotCopy { return s.list(of, false) }
func (s *store) Forgeries(of vol.ID) []replication.SnapshotCopy { return s.list(of, true) }

func (s *store) list(of vol.ID, forged bool) (list []replication.SnapshotCopy) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, x := range s.disk.list(of, forged) {
		list = append(list, &localSnapshot{localCopy{s, x.id}, x})
	}
	return list
}

func (s *store) remove(ctx context.Context, id vol.ID, forged bool) error {
	return s.do(ctx, func(d *disk) error {
		x := d.snaps[id]
		if x == nil || x.forged != forged {
			return lsfs.ErrNoVolume
		}
		d.forget(x)
		return nil
	})
}

func (s *store) DeleteSnapshot(ctx context.Context, id vol.ID) error {
	return s.remove(ctx, id, false)
}

func (s *store) AbandonSnapshot(ctx context.Context, id vol.ID) error {
	return s.remove(ctx, id, true)
}

func (s *store) SealSnapshot(ctx context.Context, id vol.ID, point vol.OpID) error {
	s.meddle()
	return s.do(ctx, func(d *disk) error {
		x := d.snaps[id]
		if x == nil || !x.forged {
			return lsfs.ErrNoVolume
		}
		x.point, x.forged = point, false
		s.sealed(x)
		return nil
	})
}

// Forgotten names no chunks: the model has no metadata that could be unreadable.
func (s *store) Forgotten(context.Context, vol.ID) (vol.Chunks, error) { return nil, nil }

// ChangedRanges ends early, so that callers have to go on.
func (s *store) ChangedRanges(_ context.Context, from, to vol.ID, start vol.BlockNo,
	dst []lsfs.Extent) ([]lsfs.Extent, vol.BlockNo, error) {
	s.look()
	s.meddle()
	s.mu.Lock()
	defer s.mu.Unlock()
	dst = dst[:0]
	a, b := s.disk.volumes[from], s.disk.snaps[to]
	if x := s.disk.snaps[from]; x != nil {
		a = x.diskVolume
	}
	if a == nil || b == nil {
		return dst, start, lsfs.ErrNoVolume
	}
	for end := min(vol.BlockNo(b.blocks), start+300); start < end; start++ {
		x, y := a.at[start], b.at[start]
		same := x == y || x != nil && y != nil && x.fp == y.fp
		if n := len(dst); n > 0 && dst[n-1].Same == same {
			dst[n-1].Blocks++
		} else if n < cap(dst) {
			dst = append(dst, lsfs.Extent{Blocks: 1, Same: same})
		} else {
			break
		}
	}
	return dst, start, nil
}

func (s *store) ForgeSnapshot(ctx context.Context, id, of, base vol.ID, blocks uint64) error {
	s.meddle()
	defer s.meddle()
	return s.do(ctx, func(d *disk) error {
		from := d.volumes[of]
		if base != 0 && base != of {
			from = nil
			if x := d.snaps[base]; x != nil && !x.forged {
				from = x.diskVolume
			}
		}
		switch {
		case from == nil:
			return lsfs.ErrNoVolume
		case d.snaps[id] != nil:
			return lsfs.ErrExists
		}
		x := d.snap(id, of, from)
		x.blocks, x.forged = blocks, true
		for no := range x.at {
			if no < lsfs.AnnexStart && uint64(no) >= blocks {
				d.set(x.diskVolume, no, nil)
			}
		}
		return nil
	})
}

// localSnapshot is a snapshot of a store; it is read as a copy is.
type localSnapshot struct {
	localCopy
	x *diskSnapshot
}

func (l *localSnapshot) ID() vol.ID     { return l.x.id }
func (l *localSnapshot) Volume() vol.ID { return l.x.of }

// Blocks returns the size, also of a deleted snapshot, as the store does.
func (l *localSnapshot) Blocks() uint64 { return l.x.blocks }

func (l *localSnapshot) Point() vol.OpID {
	l.s.mu.Lock()
	defer l.s.mu.Unlock()
	return l.x.point
}

// snapshotsMax is how many snapshots a run takes of a volume, about.
const snapshotsMax = 8

// keep takes snapshots of the volumes now and then, and, in some seeds, deletes some and
// rolls volumes back.
func (w *world) keep() {
	r := newRandom(w.seed, 9)
	for !w.over() {
		mean, back := w.opt.Length/snapshotsMax, 0.3
		if w.wavers != nil {
			mean, back = mean/4, 0.6
		}
		heals := w.healing
		if w.isHealing() {
			mean, heals = 2*time.Second, nil
		}
		select {
		case <-time.After(min(r.exp(mean), 4*mean)):
		case <-w.step:
		case <-heals: // soon after the last fault nothing is pending
		case <-w.stop:
			return
		}
		w.askPending()
		ready := w.court.listed(true)
		switch {
		case w.isHealing() || w.amnesia.Load() && !w.merciless:
		case w.births && w.born == nil && len(ready) > 0 && r.chance(0.5):
			w.bear(ready[r.n(len(ready))])
		case w.rollbacks && len(ready) > 0 && r.chance(back):
			w.rollBack(ready[r.n(len(ready))])
		case w.rollbacks && len(ready) > 0 && r.chance(0.3):
			if id := ready[r.n(len(ready))]; !w.begins(id) {
				w.note("delete", uint64(id))
				w.court.taken(id, false)
			}
		case w.groups && r.chance(0.5) && w.court.ids < w.volumes()*snapshotsMax:
			w.takeGroup()
		case w.court.ids < w.volumes()*snapshotsMax:
			w.take(vol.ID(1 + r.n(w.volumes())))
		}
	}
}

// take takes a snapshot. A successful one has of every block a version that a read of the same
// duration might have returned.
func (w *world) take(vol vol.ID) {
	v, p := w.ownerOf(vol)
	if v == nil {
		return
	}
	var begins []begin
	for _, c := range w.clients {
		for _, reg := range c.regs[vol] {
			begins = append(begins, reg.begin())
		}
	}
	id := w.court.pending(vol)
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	err := v.TakeSnapshot(ctx, id)
	cancel()
	w.note("snapshot", uint64(vol), uint64(id), b2u(err == nil))
	if err != nil {
		w.logf("no snapshot %d of volume %d: %v", id, vol, err)
		return // askPending finds out
	}
	s := p.store
	for _, c := range w.clients {
		for _, reg := range c.regs[vol] {
			s.mu.Lock()
			x, h := s.disk.snaps[id], uint64(0)
			if x != nil {
				h = x.diskVolume.sum(reg.no)
			}
			s.mu.Unlock()
			if x == nil && w.placing && !w.offers(p.id, vol) {
				return // its copy was taken off meanwhile; askPending finds out
			}
			if x == nil {
				w.fail("snapshot %d of volume %d was taken, and node %d does not have it", id, vol, p.id)
				return
			}
			reg.found(w, begins[0], h, false, clientCount)
			begins = begins[1:]
		}
	}
	w.court.taken(id, true)
}

// compareSnapshots checks that two disks have the same snapshots of a volume.
func (w *world) compareSnapshots(vol vol.ID, own, other *disk, a, b replication.NodeID) {
	x, y := own.snapshotsOf(vol), other.snapshotsOf(vol)
	if !slices.EqualFunc(x, y, func(x, y *diskSnapshot) bool { return x.id == y.id && x.sum() == y.sum() }) {
		w.fail("I7: volume %d: the snapshots of nodes %d and %d differ: %v and %v", vol, a, b, x, y)
	}
}

func (x *diskSnapshot) String() string { return fmt.Sprintf("%d at %v", x.id, x.point) }
