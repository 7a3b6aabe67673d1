package state

import (
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// TrashVolume deletes a volume so that it can be restored for a while.
type TrashVolume struct {
	Volume    vol.ID
	Snapshots bool // its snapshots are deleted with it; if false, a volume with snapshots is refused
}

func (*TrashVolume) Kind() kind { return kindTrashVolume }
func (x *TrashVolume) walk(c *codec) {
	c.u64(&x.Volume)
	c.flag(&x.Snapshots)
}

func (x *TrashVolume) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	keep := e.s.TrashTime()
	if keep == 0 || v.Record.Epoch == 1 { // no owner has begun to serve it: there is nothing to restore
		return (&DeleteVolume{Volume: x.Volume, Snapshots: x.Snapshots}).apply(e)
	}
	if r := e.unrelated(v); r.Code != CodeOK {
		return r
	}
	mine := e.s.SnapshotsOf(v.ID)
	if r := e.mayDropAll(v, mine, x.Snapshots); r.Code != CodeOK {
		return r
	}
	// Snapshots for backups are not kept: if the volume were restored, nothing would delete them.
	mine = without(mine, func(s *Snapshot) bool { return e.s.ForBackup(s) && s.LockedUntil.IsZero() })
	if len(e.s.Trash) >= maxTrash {
		oldest := max(0, slices.IndexFunc(e.s.Trash, func(t *Trashed) bool { return !t.locked(e.env.Now) }))
		why := fmt.Sprintf("%d deleted volumes are kept at most", maxTrash)
		if r := e.purge(e.s.Trash[oldest], why); r.Code != CodeOK {
			return r
		}
	}
	e.dropSnapshots(func(s *Snapshot) bool { return s.Volume == v.ID })
	e.dropSchedule(v.ID)
	e.dropBackups(v.ID)
	e.endOperations(func(o *Operation) bool { return o.Volume == v.ID }, OperationFailed, "the volume was deleted")
	w := *v
	w.Hosts, w.ReadOnly, w.AnyHost, w.Reserved = nil, nil, false, false
	e.s.Volumes = without(e.s.Volumes, func(u *Volume) bool { return u.ID == v.ID })
	t := &Trashed{Volume: &w, Snapshots: mine, Deleted: e.env.Now, Until: e.env.Now.Add(keep)}
	for _, s := range mine {
		if s.LockedUntil.After(t.Until) {
			t.Until = s.LockedUntil
		}
	}
	e.s.Trash = append(slices.Clone(e.s.Trash), t)
	e.event(Warning, "volume-deleted", "volume %s (%s) was deleted; it can be restored until %s", v.Name, v.UUID,
		t.Until.UTC().Format(time.RFC3339))
	return Result{ID: uint64(v.ID)}
}

// RestoreVolume brings a deleted volume back, with its snapshots. It has another LUN, and no host sees it.
type RestoreVolume struct {
	Volume vol.ID
	Name   string
}

func (*RestoreVolume) Kind() kind { return kindRestoreVolume }
func (x *RestoreVolume) walk(c *codec) {
	c.u64(&x.Volume)
	c.text(&x.Name)
}

func (x *RestoreVolume) apply(e *edit) Result {
	t := e.s.Trashed(x.Volume)
	switch {
	case t == nil:
		return refuse(CodeNotFound, "there is no deleted volume %d to restore", x.Volume)
	case !ValidName(x.Name):
		return refuse(CodeInvalid, "%q is not a volume name: %s", x.Name, NameRule)
	case e.s.VolumeNamed(x.Name) != nil:
		return refuse(CodeExists, "there is a volume %s already\n  restore this one under another name: "+
			"twinsan volume restore %s --as NEWNAME", x.Name, t.Volume.UUID)
	case len(e.s.Volumes) >= maxVolumes:
		return refuse(CodeRefused, "there are %d volumes, the most that is supported", len(e.s.Volumes))
	case len(e.s.Snapshots)+len(t.Snapshots) > MaxSnapshots:
		return refuse(CodeRefused, "with those of the volume there would be more than %d snapshots: delete some first",
			MaxSnapshots)
	}
	v := *t.Volume
	v.Name, v.LUN = x.Name, e.newLUN()
	if e.s.Node(v.Preferred) == nil {
		v.Preferred = 0
	}
	e.s.Trash = without(e.s.Trash, func(u *Trashed) bool { return u == t })
	e.s.Volumes = inOrder(e.s.Volumes, func(v *Volume) vol.ID { return v.ID }, &v)
	e.s.Snapshots = inOrder(e.s.Snapshots, func(s *Snapshot) vol.ID { return s.ID }, t.Snapshots...)
	target, backup, _ := v.RestoredFrom()
	if v.Incomplete() && v.stage() != "" && e.s.BackupTarget(target) != nil {
		e.beginRestore(&v, &BeginRestore{Target: target, Backup: backup}) // the rest of it is still to come
	}
	e.event(Warning, "volume-restored", "volume %s (%s), deleted as %s, was restored", v.Name, v.UUID, t.Volume.Name)
	return Result{ID: uint64(v.ID)}
}

// PurgeVolume destroys a deleted volume that could still be restored. It ignores a volume that is gone, or restored.
type PurgeVolume struct {
	Volume vol.ID
	Why    string // for the event
}

func (*PurgeVolume) Kind() kind { return kindPurgeVolume }
func (x *PurgeVolume) walk(c *codec) {
	c.u64(&x.Volume)
	c.text(&x.Why)
}

func (x *PurgeVolume) apply(e *edit) Result {
	if t := e.s.Trashed(x.Volume); t != nil {
		return e.purge(t, x.Why)
	}
	return Result{}
}

// purge leaves a deleted volume to the nodes, which free its replicas. It refuses while a snapshot of it is locked.
func (e *edit) purge(t *Trashed, why string) Result {
	v := t.Volume
	if r := e.unlocked(v.Name, t.Snapshots); r.Code != CodeOK {
		return r
	}
	e.s.Trash = without(e.s.Trash, func(u *Trashed) bool { return u == t })
	if len(v.Record.Replicas) > 0 {
		e.s.Volumes = inOrder(e.s.Volumes, func(v *Volume) vol.ID { return v.ID }, deleted(v))
	}
	e.event(Warning, "volume-purged", "the data of the deleted volume %s (%s) is destroyed: %s", v.Name, v.UUID, why)
	return Result{}
}

// LastOn returns whether the only good copy of a deleted volume is on a node.
func (t *Trashed) LastOn(n replication.NodeID) bool {
	r := &t.Volume.Record
	return r.Has(n) && len(r.InSync) == 1
}

// leaveTrash removes the replicas that a node has of deleted volumes. A volume without another good copy is destroyed.
// leaveTrash refuses if such a volume has a locked snapshot, and while the node owns a volume that another node could
// go on with.
func (e *edit) leaveTrash(n *Node) Result {
	for _, t := range e.s.Trash {
		if t.Volume.Record.Owner == n.ID && !t.LastOn(n.ID) {
			return refuse(CodeRefused, "%s still owns the deleted volume %s, of which another node has a good copy\n"+
				"  let that node take over: twinsan node evacuate %s; or destroy the volume: twinsan volume delete %s "+
				"--now", n.Name, t.Volume.Name, n.Name, t.Volume.UUID)
		}
		if t.LastOn(n.ID) {
			if r := e.unlocked(t.Volume.Name, t.Snapshots); r.Code != CodeOK {
				r.Text += "\n  restore it, then let its copy leave the node: twinsan volume restore " +
					t.Volume.UUID.String()
				return r
			}
		}
	}
	for _, t := range e.s.Trash {
		r := &t.Volume.Record
		switch {
		case replicaOn(r, n.ID) < 0:
		case t.LastOn(n.ID):
			e.purge(t, fmt.Sprintf("node %s was removed", n.Name))
		default:
			e.takeOff(t.Volume, n.ID)
		}
	}
	return Result{}
}

// setTrashed replaces the volume of an entry of the trash, and returns whether there is one.
func (e *edit) setTrashed(v *Volume) bool {
	old := e.s.Trashed(v.ID)
	if old == nil {
		return false
	}
	t := *old
	t.Volume = v
	e.s.Trash = replace(e.s.Trash, &t, func(u *Trashed) bool { return u == old })
	return true
}

// trashedRecords are the records of deleted volumes whose replicas live on.
func (s *State) trashedRecords() []replication.Record {
	var out []replication.Record
	for _, t := range s.Trash {
		out = append(out, t.Volume.Record)
	}
	return out
}
