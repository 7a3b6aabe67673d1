package state

import (
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// The kinds of the commands for snapshots. Part of the raft log format, do not change.
const (
	kindTakeSnapshots   kind = 40
	kindSnapshotsTaken  kind = 41
	kindSnapshotsFailed kind = 42
	kindDeleteSnapshots kind = 43
	kindCloneVolume     kind = 44
	kindRollback        kind = 45
	kindSetSchedule     kind = 46
	kindRemoveSchedule  kind = 47
)

// TakeSnapshots records that snapshots of some volumes, one each, are about to
// be taken at one moment. The result is the id of the first; those of the others
// follow in the order of Volumes.
type TakeSnapshots struct {
	Name      string
	Volumes   []vol.ID // ascending
	Scheduled bool
	// Until is when the cluster deletes them, from version 11 on; zero: they stay.
	Until time.Time
	// Replicated: for the relation of the volumes, from version 11 on.
	Replicated bool
}

func (*TakeSnapshots) Kind() kind { return kindTakeSnapshots }
func (x *TakeSnapshots) walk(c *codec) {
	c.text(&x.Name)
	c.list(&x.Volumes, (*codec).u64)
	c.flag(&x.Scheduled)
	if c.version >= 11 {
		c.time(&x.Until)
		c.flag(&x.Replicated)
	}
}

func (x *TakeSnapshots) apply(e *edit) Result {
	s := e.s
	switch {
	case !ValidName(x.Name):
		return refuse(CodeInvalid, "%q is not a name of a snapshot: %s", x.Name, NameRule)
	case len(x.Volumes) == 0 || len(x.Volumes) > MaxSnapshotGroup:
		return refuse(CodeInvalid, "a snapshot is taken of 1 to %d volumes at a time", MaxSnapshotGroup)
	case len(s.Snapshots)+len(x.Volumes) > MaxSnapshots:
		return refuse(CodeRefused, "there are %d snapshots; the most that a cluster may have is %d: delete some first",
			len(s.Snapshots), MaxSnapshots)
	}
	for i, id := range x.Volumes {
		if i > 0 && id <= x.Volumes[i-1] {
			return refuse(CodeInvalid, "a volume is named twice")
		}
		v, r := e.volume(id)
		switch {
		case v == nil:
			return r
		case v.Restoring != 0:
			return refuse(CodeRefused, "volume %s is being rolled back; try again in a moment", v.Name)
		case v.Incomplete():
			return v.whole()
		case !x.Replicated && e.open(v).Code != CodeOK:
			return e.open(v)
		case x.Replicated && s.RelationOf(id) == nil:
			return refuse(CodeNotFound, "volume %s is not replicated any more", v.Name)
		case s.SnapshotNamed(id, x.Name) != nil:
			return s.SnapshotNamed(id, x.Name).exists(v)
		case x.Scheduled && s.Schedule(id) == nil:
			return refuse(CodeNotFound, "volume %s has no schedule", v.Name)
		}
		if n := len(s.SnapshotsOf(id)); n >= MaxVolumeSnapshots {
			return refuse(CodeRefused, "volume %s has %d snapshots, the most that a volume may have: delete some first",
				v.Name, n)
		}
	}
	first := s.nextVolume
	s.Snapshots = append(make([]*Snapshot, 0, len(s.Snapshots)+len(x.Volumes)), s.Snapshots...)
	for _, id := range x.Volumes {
		s.Snapshots = append(s.Snapshots, &Snapshot{
			ID: s.nextVolume, Volume: id, Name: x.Name, State: SnapshotPending,
			SizeBytes: s.Volume(id).Record.SizeBytes,
			Created:   e.env.Now, Group: first, Scheduled: x.Scheduled, Until: x.Until,
			Replicated: x.Replicated,
		})
		s.nextVolume++
		if x.Scheduled {
			run := *s.Schedule(id)
			run.Last = e.env.Now
			e.setSchedule(&run)
		}
	}
	return Result{ID: uint64(first)}
}

// exists refuses the name of a snapshot of v. Nobody may conclude that a pending one was taken.
func (s *Snapshot) exists(v *Volume) Result {
	if s.State == SnapshotPending {
		return refuse(CodeExists, "snapshot %s@%s is being taken, which may still fail\n  see whether it "+
			"becomes ready: twinsan snapshot list %[1]s", v.Name, s.Name)
	}
	return refuse(CodeExists, "there is a snapshot %s@%s already", v.Name, s.Name)
}

func (e *edit) setSchedule(x *Schedule) {
	e.s.Schedules = replace(e.s.Schedules, x, func(y *Schedule) bool { return y.Volume == x.Volume })
}

// dropSnapshots removes the records of snapshots.
func (e *edit) dropSnapshots(drop func(*Snapshot) bool) { e.s.Snapshots = without(e.s.Snapshots, drop) }

// groupNames lists the volumes of a group for a message, as VOLUME@NAME.
func (e *edit) groupNames(group []*Snapshot) string {
	var names []string
	for _, x := range group {
		names = append(names, e.snapshotName(x))
	}
	return strings.Join(names, ", ")
}

func (e *edit) snapshotName(x *Snapshot) string {
	if v := e.s.Volume(x.Volume); v != nil {
		return v.Name + "@" + x.Name
	}
	return x.Name
}

// SnapshotsTaken records that all snapshots of a group were taken.
type SnapshotsTaken struct{ Group vol.ID }

func (*SnapshotsTaken) Kind() kind      { return kindSnapshotsTaken }
func (x *SnapshotsTaken) walk(c *codec) { c.u64(&x.Group) }

func (x *SnapshotsTaken) apply(e *edit) Result {
	group := e.s.SnapshotGroup(x.Group)
	if len(group) == 0 {
		return refuse(CodeNotFound, "the snapshot was given up")
	}
	if group[0].State == SnapshotReady {
		return Result{ID: uint64(x.Group)}
	}
	e.s.Snapshots = slices.Clone(e.s.Snapshots)
	for i, s := range e.s.Snapshots {
		if s.Group == x.Group {
			ready := *s
			ready.State = SnapshotReady
			e.s.Snapshots[i] = &ready
		}
	}
	if !group[0].Replicated { // those would crowd out everything else
		e.event(Info, "snapshot-created", "snapshot %s was taken", e.groupNames(group))
	}
	return Result{ID: uint64(x.Group)}
}

// SnapshotsFailed gives up a group that is not ready, because some of its snapshots were not taken. The nodes delete
// the others, since no record names them any more.
type SnapshotsFailed struct {
	Group  vol.ID
	Reason string
}

func (*SnapshotsFailed) Kind() kind { return kindSnapshotsFailed }
func (x *SnapshotsFailed) walk(c *codec) {
	c.u64(&x.Group)
	c.text(&x.Reason)
}

func (x *SnapshotsFailed) apply(e *edit) Result {
	group := e.s.SnapshotGroup(x.Group)
	if len(group) == 0 {
		return Result{}
	}
	if group[0].State == SnapshotReady {
		return refuse(CodeRefused, "snapshot %s is ready", e.snapshotName(group[0]))
	}
	e.event(Warning, "snapshot-failed", "snapshot %s was not taken: %s", e.groupNames(group), x.Reason)
	e.dropSnapshots(func(s *Snapshot) bool { return s.Group == x.Group })
	return Result{}
}

// DeleteSnapshots deletes snapshots. It ignores ids that do not exist.
type DeleteSnapshots struct {
	IDs []vol.ID
	Why string // for the event; empty: an administrator deletes them
}

func (*DeleteSnapshots) Kind() kind { return kindDeleteSnapshots }
func (x *DeleteSnapshots) walk(c *codec) {
	c.list(&x.IDs, (*codec).u64)
	c.text(&x.Why)
}

func (x *DeleteSnapshots) apply(e *edit) Result {
	drop := make(map[vol.ID]bool, len(x.IDs))
	var gone []*Snapshot
	for _, id := range x.IDs {
		s := e.s.Snapshot(id)
		if s == nil || drop[id] {
			continue
		}
		if r := e.mayDrop(s); r.Code != CodeOK {
			return r
		}
		if j := found(e.s.BackupJobs, func(j *BackupJob) bool { return j.Snapshot == id }); j != nil {
			return refuse(CodeRefused, "snapshot %s is being saved at %s\n  wait for its end, or cancel it: twinsan "+
				"op cancel %d", e.snapshotName(s), j.Target, j.ID)
		}
		if v := e.s.Volume(s.Volume); v != nil {
			if r := e.unlocked(v.Name, []*Snapshot{s}); r.Code != CodeOK {
				return r
			}
		}
		drop[id] = true
		gone = append(gone, s)
	}
	if len(gone) == 0 {
		return Result{}
	}
	names := e.groupNames(gone[:min(len(gone), 8)])
	if len(gone) > 8 {
		names += " and more"
	}
	why := ""
	if x.Why != "" {
		why = ": " + x.Why
	}
	e.event(Info, "snapshot-deleted", "%d snapshots deleted: %s%s", len(gone), names, why)
	e.dropSnapshots(func(s *Snapshot) bool { return drop[s.ID] })
	return Result{}
}

// mayDrop refuses to delete a snapshot that is pending or in use.
func (e *edit) mayDrop(s *Snapshot) Result {
	if s.State == SnapshotPending {
		return refuse(CodeRefused, "snapshot %s is being taken; try again in a moment", e.snapshotName(s))
	}
	if r := e.s.RelationOf(s.Volume); s.Replicated && r != nil && r.names(s.Name) {
		return refuse(CodeRefused, "snapshot %s is needed to replicate the volume with cluster %s", e.snapshotName(s),
			e.s.OtherCluster(r))
	}
	if v, what := e.s.Using(s.ID); v != nil {
		return refuse(CodeRefused, "snapshot %s is needed: volume %s is being %s; try again in a moment",
			e.snapshotName(s), v.Name, what)
	}
	return Result{}
}

// mayDropAll refuses to delete a volume if one of its snapshots is pending or in use, or if there are snapshots and all
// is false.
func (e *edit) mayDropAll(v *Volume, mine []*Snapshot, all bool) Result {
	if own := len(without(mine, e.s.ForBackup)); own > 0 && !all {
		return refuse(CodeRefused, "volume %s has %d snapshots\n  delete them first, or with the volume: "+
			"--with-snapshots", v.Name, own)
	}
	for _, s := range mine {
		if r := e.mayDrop(s); r.Code != CodeOK {
			return r
		}
	}
	return Result{}
}

func (e *edit) dropSchedule(volume vol.ID) {
	if e.s.Schedule(volume) != nil {
		e.s.Schedules = without(e.s.Schedules, func(x *Schedule) bool { return x.Volume == volume })
	}
}

// dropVolumeSnapshots removes the snapshots and the schedule of a volume that is being deleted, or refuses.
func (e *edit) dropVolumeSnapshots(v *Volume, all bool) Result {
	mine := e.s.SnapshotsOf(v.ID)
	if r := e.mayDropAll(v, mine, all); r.Code != CodeOK {
		return r
	}
	if r := e.unlocked(v.Name, mine); r.Code != CodeOK {
		return r
	}
	if len(mine) > 0 {
		e.dropSnapshots(func(s *Snapshot) bool { return s.Volume == v.ID })
		e.event(Info, "snapshot-deleted", "%d snapshots of volume %s deleted with it", len(mine), v.Name)
	}
	e.dropSchedule(v.ID)
	e.dropBackups(v.ID)
	return Result{}
}

// CloneVolume makes a volume with the content of a snapshot. Its replicas are on the nodes of the snapshot's volume.
type CloneVolume struct {
	CreateVolume
	Snapshot vol.ID
}

func (*CloneVolume) Kind() kind { return kindCloneVolume }
func (x *CloneVolume) walk(c *codec) {
	x.CreateVolume.walk(c)
	c.u64(&x.Snapshot)
}

func (x *CloneVolume) apply(e *edit) Result {
	origin := e.s.Snapshot(x.Snapshot)
	if origin == nil {
		return refuse(CodeNotFound, "there is no snapshot %d", x.Snapshot)
	}
	v := e.s.Volume(origin.Volume)
	switch {
	case origin.State != SnapshotReady:
		return refuse(CodeRefused, "snapshot %s is being taken; try again in a moment", e.snapshotName(origin))
	case v == nil || v.Record.Deleted || v.Record.Owner == 0:
		return refuse(CodeRefused, "the volume of snapshot %s has no owner", e.snapshotName(origin))
	case x.SizeBytes < origin.SizeBytes:
		return refuse(CodeInvalid, "snapshot %s has %d bytes; a clone of %d would lose data", e.snapshotName(origin),
			origin.SizeBytes, x.SizeBytes)
	case x.BlockBytes != v.BlockBytes:
		return refuse(CodeInvalid, "volume %s has logical blocks of %d bytes; a clone has the same", v.Name,
			v.BlockBytes)
	}
	r := x.create(e, v.Single, func() replication.Record {
		rec := replication.Record{Owner: v.Record.Owner, InSync: []replication.NodeID{v.Record.Owner},
			Origin: origin.ID}
		for _, p := range v.Record.Replicas {
			rec.Replicas = append(rec.Replicas, replication.Replica{Node: p.Node, ID: replicaID(x.UUID, p.Node)})
		}
		return rec
	})
	if r.Code == CodeOK {
		e.event(Info, "volume-cloned", "volume %s begins as snapshot %s", x.Name, e.snapshotName(origin))
	}
	return r
}

// Rollback records the begin and the end of a volume's rollback to a snapshot. In between the snapshot cannot be
// deleted.
type Rollback struct {
	Volume   vol.ID
	Snapshot vol.ID
	// End: the rollback is over. Failure says why it was not done; empty: it was done.
	End     bool
	Failure string
}

func (*Rollback) Kind() kind { return kindRollback }
func (x *Rollback) walk(c *codec) {
	c.u64(&x.Volume)
	c.u64(&x.Snapshot)
	c.flag(&x.End)
	c.text(&x.Failure)
}

func (x *Rollback) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	s := e.s.Snapshot(x.Snapshot)
	w := *v
	if x.End {
		if v.Restoring != x.Snapshot || x.Snapshot == 0 {
			return Result{ID: uint64(v.ID)}
		}
		// Hosts are told to look again even if it is not known that the volume was rolled back.
		w.Restoring = 0
		w.Restored++
		e.setVolume(&w)
		name := "a snapshot"
		if s != nil {
			name = "snapshot " + s.Name
		}
		if x.Failure != "" {
			e.event(Warning, "rollback-failed", "the rollback of volume %s to %s has failed: %s", v.Name, name,
				x.Failure)
		} else {
			e.event(Warning, "volume-rolled-back", "volume %s was rolled back to %s", v.Name, name)
		}
		return Result{ID: uint64(v.ID)}
	}
	switch {
	case s == nil || s.Volume != v.ID:
		return refuse(CodeNotFound, "volume %s has no snapshot %d", v.Name, x.Snapshot)
	case s.State != SnapshotReady:
		return refuse(CodeRefused, "snapshot %s is being taken; try again in a moment", e.snapshotName(s))
	case v.Restoring != 0:
		return refuse(CodeRefused, "volume %s is being rolled back already; try again in a minute", v.Name)
	case e.open(v).Code != CodeOK:
		return e.open(v)
	}
	w.Restoring = s.ID
	e.setVolume(&w)
	return Result{ID: uint64(v.ID)}
}

// SetSchedule sets the schedule of a volume. It replaces an earlier one.
type SetSchedule struct{ Schedule Schedule }

func (*SetSchedule) Kind() kind      { return kindSetSchedule }
func (x *SetSchedule) walk(c *codec) { x.Schedule.walk(c) }

func (x *SetSchedule) apply(e *edit) Result {
	n := x.Schedule
	v, r := e.volume(n.Volume)
	switch {
	case v == nil:
		return r
	case n.Every < MinScheduleEvery || n.Every > MaxScheduleEvery || n.Every%time.Second != 0:
		return refuse(CodeInvalid, "a schedule runs every %s to %d days, in whole seconds", MinScheduleEvery,
			MaxScheduleEvery/(24*time.Hour))
	case n.Keep == 0 || n.Keep+n.KeepDaily > maxScheduleKeep || n.Keep > maxScheduleKeep ||
		n.KeepDaily > maxScheduleKeep:
		return refuse(CodeInvalid, "a schedule keeps 1 to %d snapshots", maxScheduleKeep)
	}
	n.Created, n.Last = e.env.Now, time.Time{}
	if old := e.s.Schedule(n.Volume); old != nil {
		n.Last = old.Last
	}
	e.setSchedule(&n)
	slices.SortFunc(e.s.Schedules, func(a, b *Schedule) int { return int(int64(a.Volume) - int64(b.Volume)) })
	e.event(Info, "schedule-set", "snapshots of volume %s every %s, %d kept, and one of each of %d days", v.Name,
		n.Every, n.Keep, n.KeepDaily)
	return Result{ID: uint64(n.Volume)}
}

// RemoveSchedule removes the schedule of a volume; its snapshots stay.
type RemoveSchedule struct{ Volume vol.ID }

func (*RemoveSchedule) Kind() kind      { return kindRemoveSchedule }
func (x *RemoveSchedule) walk(c *codec) { c.u64(&x.Volume) }

func (x *RemoveSchedule) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	if e.s.Schedule(x.Volume) == nil {
		return refuse(CodeNotFound, "volume %s has no schedule", v.Name)
	}
	e.s.Schedules = without(e.s.Schedules, func(s *Schedule) bool { return s.Volume == x.Volume })
	e.event(Info, "schedule-removed", "the schedule of volume %s was removed", v.Name)
	return Result{}
}
