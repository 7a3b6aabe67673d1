package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

func (v *Volume) stored() format.Volume {
	m := &v.meta
	return format.Volume{
		ID: uint64(v.id), Blocks: v.size.Load(), TailEnd: v.tailEnd, Mapped: v.mapped, Annex: v.annex,
		Deleting: v.deleting,
		Map:      format.Tree{Top: v.mapTree.Top, Height: v.mapTree.Height},
		Versions: format.Tree{Top: v.versions.Top, Height: v.versions.Height},
		Meta:     m.stored(),
		Floor:    uint64(v.floor), Old: storedLeads(v.old),
	}
}

func (m *Meta) stored() format.Meta {
	f := format.Meta{
		Replica: m.Replica, Promised: uint64(m.Promised),
		DurableEpoch: uint64(m.Durable.Epoch), DurableSeq: uint64(m.Durable.Seq),
		SyncEpoch: uint64(m.SyncFrom.Epoch), SyncSeq: uint64(m.SyncFrom.Seq),
		Inconsistent: m.Inconsistent, State: m.State,
	}
	for _, e := range m.EpochLog {
		f.EpochLog = append(f.EpochLog, format.EpochStart{Epoch: uint64(e.Epoch), Seq: uint64(e.Seq)})
	}
	return f
}

func volumeOf(f *format.Volume) *Volume {
	v := &Volume{
		id: vol.ID(f.ID), tailEnd: f.TailEnd, mapped: f.Mapped, annex: f.Annex, deleting: f.Deleting,
		mapTree:  pages.Tree{Top: f.Map.Top, Height: f.Map.Height},
		versions: pages.Tree{Top: f.Versions.Top, Height: f.Versions.Height},
		meta:     metaOf(&f.Meta), floor: vol.Seq(f.Floor), old: leadsOf(f.Old),
	}
	v.size.Store(f.Blocks)
	v.resumeNumbers()
	return v
}

func metaOf(f *format.Meta) Meta {
	m := Meta{
		Replica: f.Replica, Promised: vol.Epoch(f.Promised),
		Durable:  vol.OpID{Epoch: vol.Epoch(f.DurableEpoch), Seq: vol.Seq(f.DurableSeq)},
		SyncFrom: vol.OpID{Epoch: vol.Epoch(f.SyncEpoch), Seq: vol.Seq(f.SyncSeq)}, Inconsistent: f.Inconsistent,
		State: f.State,
	}
	for _, e := range f.EpochLog {
		m.EpochLog = append(m.EpochLog, vol.OpID{Epoch: vol.Epoch(e.Epoch), Seq: vol.Seq(e.Seq)})
	}
	return m
}

// resumeNumbers makes the next sequence follow the durable one.
func (v *Volume) resumeNumbers() { v.built = v.meta.Durable.Seq }

func (n *Snapshot) stored() format.Snapshot {
	c := &n.content
	return format.Snapshot{
		ID: uint64(c.id), Volume: uint64(n.of), Epoch: uint64(n.point.Epoch), Seq: uint64(n.point.Seq),
		Blocks: c.size.Load(), TailEnd: c.tailEnd, Mapped: c.mapped, Floor: uint64(c.floor), Deleting: c.deleting,
		Forging:  c.forging,
		Map:      format.Tree{Top: c.mapTree.Top, Height: c.mapTree.Height},
		Versions: format.Tree{Top: c.versions.Top, Height: c.versions.Height},
	}
}

func snapshotOf(f *format.Snapshot) *Snapshot {
	n := &Snapshot{of: vol.ID(f.Volume), point: vol.OpID{Epoch: vol.Epoch(f.Epoch), Seq: vol.Seq(f.Seq)},
		blocks: f.Blocks, content: Volume{
			id: vol.ID(f.ID), bare: true, tailEnd: f.TailEnd, mapped: f.Mapped, floor: vol.Seq(f.Floor),
			deleting: f.Deleting, forging: f.Forging,
			mapTree:  pages.Tree{Top: f.Map.Top, Height: f.Map.Height},
			versions: pages.Tree{Top: f.Versions.Top, Height: f.Versions.Height},
		}}
	n.content.size.Store(f.Blocks)
	return n
}

func storedLeads(list []lead) (f []format.Lead) {
	for _, l := range list {
		f = append(f, format.Lead{Versions: l.versions, Tree: format.Tree{Top: l.tree.Top, Height: l.tree.Height}})
	}
	return f
}

func leadsOf(f []format.Lead) (list []lead) {
	for _, l := range f {
		list = append(list, lead{versions: l.Versions, tree: pages.Tree{Top: l.Tree.Top, Height: l.Tree.Height}})
	}
	return list
}
