package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// SetBackupTarget adds a target, or changes where an existing one is. Its secret comes sealed.
type SetBackupTarget struct {
	Target BackupTarget
	New    bool
}

func (*SetBackupTarget) Kind() kind { return kindSetBackupTarget }
func (x *SetBackupTarget) walk(c *codec) {
	x.Target.walk(c)
	c.flag(&x.New)
}

func (x *SetBackupTarget) apply(e *edit) Result {
	t, old := x.Target, e.s.BackupTarget(x.Target.Name)
	switch {
	case !ValidName(t.Name):
		return refuse(CodeInvalid, "%q is not a name for a target of backups: %s", t.Name, NameRule)
	case (t.Directory == "") == (t.Bucket == "") || len(t.Secret) == 0:
		return refuse(CodeInvalid, "the target %s has a directory or a bucket, and a key", t.Name)
	case x.New && old != nil:
		return refuse(CodeExists, "there is a target %s already\n  to change it: twinsan backup target set "+
			"%[1]s", t.Name)
	case !x.New && old == nil:
		return refuse(CodeNotFound, "there is no target %s", t.Name)
	case x.New && len(e.s.BackupTargets) >= maxBackupTargets:
		return refuse(CodeRefused, "there are %d targets, the most that is supported", maxBackupTargets)
	}
	if r := e.freshly(t.Secret); r.Code != CodeOK {
		return r
	}
	t.Trouble, t.Since = "", time.Time{}
	if t.Created, t.By = e.env.Now, e.env.Caller; old != nil {
		t.Created, t.By = old.Created, old.By
	}
	e.s.BackupTargets = replace(e.s.BackupTargets, &t, func(o *BackupTarget) bool { return o.Name == t.Name })
	slices.SortFunc(e.s.BackupTargets, func(a, b *BackupTarget) int { return strings.Compare(a.Name, b.Name) })
	what := "added"
	if !x.New {
		what = "changed"
		// Jobs that have failed there may work now.
		e.eachJob(func(j *BackupJob) bool { return j.Target == t.Name }, func(j *BackupJob) { j.Retry = time.Time{} })
	}
	e.event(Info, "backup-target-"+what, "the target %s for backups was %s: %s", t.Name, what,
		cmp.Or(t.Directory, t.Endpoint+"/"+t.Bucket))
	return Result{}
}

// CheckedBackupTarget records what a check of the backups at a target has found; see BackupTarget.Trouble.
type CheckedBackupTarget struct{ Name, Trouble string }

func (*CheckedBackupTarget) Kind() kind { return kindCheckedBackupTarget }
func (x *CheckedBackupTarget) walk(c *codec) {
	c.text(&x.Name)
	c.text(&x.Trouble)
}

func (x *CheckedBackupTarget) apply(e *edit) Result {
	old := e.s.BackupTarget(x.Name)
	if old == nil || old.Trouble == x.Trouble {
		return Result{}
	}
	t := *old
	if t.Trouble, t.Since = x.Trouble, e.env.Now; x.Trouble == "" {
		t.Since = time.Time{}
		e.event(Info, "backup-regained", "the backups at %s are whole again", t.Name)
	} else {
		e.event(Warning, "backup-lost", "at %s %s", t.Name, x.Trouble)
	}
	e.s.BackupTargets = replace(e.s.BackupTargets, &t, func(o *BackupTarget) bool { return o == old })
	return Result{}
}

// RemoveBackupTarget forgets a target. The backups stay there.
type RemoveBackupTarget struct{ Name string }

func (*RemoveBackupTarget) Kind() kind      { return kindRemoveBackupTarget }
func (x *RemoveBackupTarget) walk(c *codec) { c.text(&x.Name) }

func (x *RemoveBackupTarget) apply(e *edit) Result {
	if e.s.BackupTarget(x.Name) == nil {
		return refuse(CodeNotFound, "there is no target %s", x.Name)
	}
	for _, j := range e.s.BackupJobs {
		if j.Target == x.Name && j.Snapshot == 0 {
			return refuse(CodeRefused, "volume %s is being restored from %s\n  wait for its end, or cancel it: "+
				"twinsan op cancel %d", e.volumeName(j.Volume), x.Name, j.ID)
		}
	}
	for _, v := range e.s.Volumes {
		if target, _, is := v.RestoredFrom(); is && target == x.Name && v.Arriving() {
			return refuse(CodeRefused, "volume %s still gets its content from %s\n  how far it is: twinsan op list",
				v.Name, x.Name)
		}
	}
	for _, t := range e.s.Trash {
		if target, _, is := t.Volume.RestoredFrom(); is && target == x.Name && t.Volume.Arriving() {
			return refuse(CodeRefused, "the deleted volume %s can be restored, and lacks content that is at %s\n  to "+
				"destroy it: twinsan volume delete %s --now", t.Volume.Name, x.Name, t.Volume.UUID)
		}
	}
	e.s.BackupTargets = without(e.s.BackupTargets, func(t *BackupTarget) bool { return t.Name == x.Name })
	e.s.BackupSchedules = without(e.s.BackupSchedules, func(s *BackupSchedule) bool { return s.Target == x.Name })
	e.dropJobs(func(j *BackupJob) bool { return j.Target == x.Name }, OperationCancelled, "the target was removed")
	e.dropSaved(func(v *SavedVolume) bool { return v.Target == x.Name })
	e.event(Warning, "backup-target-removed", "the target %s was removed; the backups there stay", x.Name)
	return Result{}
}

func (e *edit) volumeName(id vol.ID) string {
	if v := e.s.Volume(id); v != nil {
		return v.Name
	}
	return fmt.Sprint(id)
}

// SetBackupSchedule gives volumes a schedule at a target, which replaces earlier ones. Without Every they have none.
type SetBackupSchedule struct{ Schedule BackupSchedule }

func (*SetBackupSchedule) Kind() kind      { return kindSetBackupSchedule }
func (x *SetBackupSchedule) walk(c *codec) { x.Schedule.walk(c) }

func (x *SetBackupSchedule) apply(e *edit) Result {
	n := x.Schedule
	switch k := n.Keep; {
	case e.s.BackupTarget(n.Target) == nil:
		return refuse(CodeNotFound, "there is no target %s\n  see: twinsan backup target list", n.Target)
	case len(n.Volumes) == 0 || len(n.Volumes) > MaxSnapshotGroup:
		return refuse(CodeInvalid, "a schedule has 1 to %d volumes", MaxSnapshotGroup)
	case n.Every != 0 && (n.Every < MinBackupEvery || n.Every > MaxScheduleEvery):
		return refuse(CodeInvalid, "backups run every %s to %d days, in whole seconds", MinBackupEvery,
			MaxScheduleEvery/(24*time.Hour))
	case n.Every != 0 && k == BackupKeep{}, max(k.Hourly, k.Daily, k.Weekly, k.Monthly) > maxBackupKeep:
		return refuse(CodeInvalid, "a schedule keeps 1 to %d backups of each kind", maxBackupKeep)
	case len(e.s.BackupSchedules) >= maxBackupSchedules:
		return refuse(CodeRefused, "there are %d schedules, the most that is supported", maxBackupSchedules)
	}
	var names []string
	for i, id := range n.Volumes {
		v, r := e.volume(id)
		if v == nil {
			return r
		}
		if i > 0 && id <= n.Volumes[i-1] {
			return refuse(CodeInvalid, "volume %s is named twice", v.Name)
		}
		names = append(names, v.Name)
	}
	e.unschedule(func(target string, v vol.ID) bool { return target == n.Target && slices.Contains(n.Volumes, v) })
	if n.Every == 0 {
		e.event(Info, "backup-schedule-removed", "%s is not saved at %s any more", strings.Join(names, ", "), n.Target)
		return Result{}
	}
	n.Created, n.Last, n.Trouble, n.Since = e.env.Now, time.Time{}, "", time.Time{}
	e.s.BackupSchedules = append(slices.Clone(e.s.BackupSchedules), &n)
	e.event(Info, "backup-schedule-set", "%s is saved at %s every %s", strings.Join(names, ", "), n.Target, n.Every)
	return Result{}
}

// BackupScheduleTrouble records why the volumes of a schedule are not saved; see BackupSchedule.Trouble.
type BackupScheduleTrouble struct {
	Target  string
	Volume  vol.ID // one of the schedule
	Trouble string
}

func (*BackupScheduleTrouble) Kind() kind { return kindBackupScheduleTrouble }
func (x *BackupScheduleTrouble) walk(c *codec) {
	c.text(&x.Target)
	c.u64(&x.Volume)
	c.text(&x.Trouble)
}

func (x *BackupScheduleTrouble) apply(e *edit) Result {
	old := e.s.BackupSchedule(x.Target, x.Volume)
	if old == nil || old.Trouble == x.Trouble {
		return Result{}
	}
	s := *old
	switch s.Trouble = x.Trouble; {
	case x.Trouble == "":
		s.Since = time.Time{}
		e.event(Info, "backup-regained", "all volumes of the schedule of %s at %s are saved again",
			e.volumeName(x.Volume), x.Target)
	case old.Trouble == "":
		s.Since = e.env.Now
		e.event(Warning, "backup-failed", "not all volumes of the schedule of %s at %s are saved: %s",
			e.volumeName(x.Volume), x.Target, x.Trouble)
	}
	e.s.BackupSchedules = replace(e.s.BackupSchedules, &s, func(o *BackupSchedule) bool { return o == old })
	return Result{}
}

// unschedule takes volumes out of their schedules.
func (e *edit) unschedule(drop func(target string, v vol.ID) bool) {
	var next []*BackupSchedule
	for _, s := range e.s.BackupSchedules {
		left := without(s.Volumes, func(v vol.ID) bool { return drop(s.Target, v) })
		if len(left) < len(s.Volumes) {
			t := *s
			t.Volumes = left
			s = &t
		}
		if len(left) > 0 {
			next = append(next, s)
		}
	}
	e.s.BackupSchedules = next
}

// BeginBackups begins to save the snapshots of a group at a target. It leaves out volumes that are being saved there.
// The result is the id of the first job; the others follow.
type BeginBackups struct {
	Target    string
	Group     vol.ID
	Scheduled bool
}

func (*BeginBackups) Kind() kind { return kindBeginBackups }
func (x *BeginBackups) walk(c *codec) {
	c.text(&x.Target)
	c.u64(&x.Group)
	c.flag(&x.Scheduled)
}

func (x *BeginBackups) apply(e *edit) Result {
	group := e.s.SnapshotGroup(x.Group)
	switch {
	case e.s.BackupTarget(x.Target) == nil:
		return refuse(CodeNotFound, "there is no target %s\n  see: twinsan backup target list", x.Target)
	case len(group) == 0 || group[0].State != SnapshotReady:
		return refuse(CodeNotFound, "the snapshots for the backup were not taken")
	}
	first := uint64(0)
	for _, s := range group {
		if e.s.Saving(x.Target, s.Volume) != nil {
			continue // the snapshot is temporary and goes by itself
		}
		kept := *s
		kept.Until = time.Time{}
		e.s.Snapshots = replace(e.s.Snapshots, &kept, func(o *Snapshot) bool { return o.ID == s.ID })
		id := e.begin(Operation{Kind: OperationBackup, Volume: s.Volume, Target: x.Target})
		e.s.BackupJobs = append(slices.Clone(e.s.BackupJobs), &BackupJob{ID: id, Target: x.Target, Volume: s.Volume,
			Snapshot: s.ID, BackupProgress: BackupProgress{Total: s.SizeBytes}})
		if first == 0 {
			first = id
		}
		if plan := e.s.BackupSchedule(x.Target, s.Volume); x.Scheduled && plan != nil {
			run := *plan
			run.Last = e.env.Now
			e.s.BackupSchedules = replace(e.s.BackupSchedules, &run, func(o *BackupSchedule) bool { return o == plan })
		}
	}
	if first == 0 {
		return refuse(CodeExists, "volume %s is being saved at %s already: twinsan backup list",
			e.volumeName(group[0].Volume), x.Target)
	}
	return Result{ID: first}
}

// BeginRestore begins to fill a volume with a backup. The volume was made for that (Volume.Filling).
type BeginRestore struct {
	Target   string
	Backup   string
	Volume   vol.ID
	SkipLost bool // see BackupJob
}

func (*BeginRestore) Kind() kind { return kindBeginRestore }
func (x *BeginRestore) walk(c *codec) {
	c.text(&x.Target)
	c.text(&x.Backup)
	c.u64(&x.Volume)
	c.flag(&x.SkipLost)
}

func (x *BeginRestore) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	switch {
	case v == nil:
		return r
	case e.s.BackupTarget(x.Target) == nil:
		return refuse(CodeNotFound, "there is no target %s\n  see: twinsan backup target list", x.Target)
	}
	if t, b, is := v.RestoredFrom(); !is || t != x.Target || b != x.Backup || !v.Incomplete() {
		return refuse(CodeRefused, "volume %s was not made for this backup", v.Name)
	}
	return Result{ID: e.beginRestore(v, x)}
}

// beginRestore begins a job, or lets the one that there is skip what is lost as well.
func (e *edit) beginRestore(v *Volume, x *BeginRestore) uint64 {
	if j := e.s.restoring(v.ID); j != nil {
		if x.SkipLost && !j.SkipLost && v.stage() != "" {
			next := *j
			next.SkipLost, next.Retry = true, time.Time{}
			e.setJob(&next)
		}
		return j.ID
	}
	id := e.begin(Operation{Kind: OperationRestore, Volume: v.ID, Target: x.Target})
	e.s.BackupJobs = append(slices.Clone(e.s.BackupJobs), &BackupJob{ID: id, Target: x.Target, Volume: v.ID,
		Backup: x.Backup, SkipLost: x.SkipLost, BackupProgress: BackupProgress{Total: v.Record.SizeBytes}})
	return id
}

// RestoreFilling is the Volume.Filling of a volume that is restored from a backup.
func RestoreFilling(target, backup string) string { return restorePrefix + target + "/" + backup }

const restorePrefix = "backup "

// RestoredFrom is the inverse of RestoreFilling; false: the volume is filled with something else.
func (v *Volume) RestoredFrom() (target, backup string, is bool) {
	name, is := strings.CutPrefix(strings.TrimSuffix(v.Filling, v.stage()), restorePrefix)
	target, backup, cut := strings.Cut(name, "/")
	return target, backup, is && cut
}

// WorkOnBackup lets a node take a job, or go on with it.
type WorkOnBackup struct {
	Job      uint64
	Node     replication.NodeID
	Beat     uint64 // the last one that the node knows
	Progress BackupProgress
}

func (*WorkOnBackup) Kind() kind { return kindWorkOnBackup }
func (x *WorkOnBackup) walk(c *codec) {
	c.u64(&x.Job)
	c.u32(&x.Node)
	c.u64(&x.Beat)
	x.Progress.walk(c)
}

func (x *WorkOnBackup) apply(e *edit) Result {
	j, r := e.job(x.Job, x.Beat)
	if j == nil {
		return r
	}
	j.Node, j.Beat = x.Node, j.Beat+1
	if x.Progress.Total > 0 {
		j.BackupProgress = x.Progress
	}
	e.setJob(j)
	return Result{ID: j.Beat}
}

// job returns a copy of a job, if it is as the caller knows it.
func (e *edit) job(id, beat uint64) (*BackupJob, Result) {
	j := e.s.BackupJob(id)
	switch {
	case j == nil:
		return nil, refuse(CodeNotFound, "there is no backup job %d any more", id)
	case j.Beat != beat:
		return nil, refuse(CodeConflict, "another node works on backup job %d", id)
	}
	next := *j
	return &next, Result{}
}

func (e *edit) setJob(j *BackupJob) {
	e.s.BackupJobs = replace(e.s.BackupJobs, j, func(o *BackupJob) bool { return o.ID == j.ID })
}

func (e *edit) eachJob(is func(*BackupJob) bool, change func(*BackupJob)) {
	for _, j := range e.s.BackupJobs {
		if is(j) {
			next := *j
			change(&next)
			e.setJob(&next)
		}
	}
}

// EndBackupJob says what became of a job.
type EndBackupJob struct {
	Job  uint64
	Beat uint64
	// Failure says why it has failed; empty: it is done. Retry is when to try again; zero: never.
	Failure string
	Retry   time.Time
	// Backup and New describe what was saved; see SavedVolume.
	Backup string
	New    uint64
	// Lost says which parts of a restored volume are lost at the target; empty: none.
	Lost string
}

func (*EndBackupJob) Kind() kind { return kindEndBackupJob }
func (x *EndBackupJob) walk(c *codec) {
	c.u64(&x.Job)
	c.u64(&x.Beat)
	c.text(&x.Failure)
	c.time(&x.Retry)
	c.text(&x.Backup)
	c.u64(&x.New)
	c.text(&x.Lost)
}

func (x *EndBackupJob) apply(e *edit) Result {
	j, r := e.job(x.Job, x.Beat)
	if j == nil {
		return r
	}
	if v := e.s.Volume(j.Volume); x.Failure == "" && j.Snapshot == 0 && v != nil && v.Marking() {
		return refuse(CodeRefused, "volume %s has marks in the place of its content", v.Name)
	}
	name, what := e.volumeName(j.Volume), "save"
	if j.Snapshot == 0 {
		what = "restore"
	}
	mine := func(o *BackupJob) bool { return o.ID == j.ID }
	switch {
	case x.Failure != "" && !x.Retry.IsZero():
		if j.Failures == 0 {
			j.Since = e.env.Now
			e.event(Warning, "backup-failed", "the attempt to %s volume %s at %s has failed, and is repeated: %s", what,
				name, j.Target, x.Failure)
		}
		j.Failures, j.Trouble, j.Retry, j.Node, j.Beat = j.Failures+1, x.Failure, x.Retry, 0, j.Beat+1
		e.setJob(j)
		return Result{}
	case x.Failure != "":
		e.event(Warning, "backup-failed", "the attempt to %s volume %s at %s has failed: %s", what, name, j.Target,
			x.Failure)
		e.dropJobs(mine, OperationFailed, x.Failure)
		return Result{}
	case j.Failures > 0:
		e.event(Info, "backup-regained", "the attempt to %s volume %s at %s has succeeded", what, name, j.Target)
	}
	s := e.s.Snapshot(j.Snapshot)
	if s != nil {
		e.dropSaved(func(v *SavedVolume) bool { return v.Target == j.Target && v.Volume == j.Volume })
		e.s.SavedVolumes = append(slices.Clone(e.s.SavedVolumes), &SavedVolume{Target: j.Target, Volume: j.Volume,
			Backup: x.Backup, Snapshot: s.ID, Taken: s.Created, Ended: e.env.Now, New: x.New})
		slices.SortFunc(e.s.SavedVolumes, func(a, b *SavedVolume) int {
			return cmp.Or(strings.Compare(a.Target, b.Target), cmp.Compare(a.Volume, b.Volume))
		})
	}
	e.s.BackupJobs = without(e.s.BackupJobs, mine)
	// Only the node that has the job can say that the volume is whole: another one may still have been writing.
	if v := e.s.Volume(j.Volume); j.Snapshot == 0 && v != nil && v.Filling != "" {
		w := *v
		if w.Filling = ""; v.Arriving() {
			w = *v.enter(stageArrived)
		}
		e.setVolume(&w)
		e.event(Info, "volume-filled", "the content of volume %s is complete", v.Name)
		if x.Lost != "" {
			e.event(Error, "backup-lost", "volume %s was restored from %s in part: %s", v.Name, j.Target, x.Lost)
		}
	}
	e.endOperations(func(o *Operation) bool { return o.ID == j.ID }, OperationDone, x.Lost)
	return Result{}
}

// dropJobs gives up jobs, with the snapshots that were to be saved.
func (e *edit) dropJobs(drop func(*BackupJob) bool, as OperationState, why string) {
	for _, j := range e.s.BackupJobs {
		if drop(j) {
			e.endOperations(func(o *Operation) bool { return o.ID == j.ID }, as, why)
			e.dropBase(j.Snapshot)
		}
	}
	e.s.BackupJobs = without(e.s.BackupJobs, drop)
}

// dropSaved forgets the newest backups of volumes, with the snapshots that were kept for the next ones.
func (e *edit) dropSaved(drop func(*SavedVolume) bool) {
	for _, v := range e.s.SavedVolumes {
		if drop(v) {
			e.dropBase(v.Snapshot)
		}
	}
	e.s.SavedVolumes = without(e.s.SavedVolumes, drop)
}

// dropBase deletes a snapshot that was taken for backups. A snapshot that was ever locked, or is used for something
// else, stays as if an administrator had taken it: a clock that is ahead must not end a lock.
func (e *edit) dropBase(id vol.ID) {
	s := e.s.Snapshot(id)
	if s == nil || !s.LockedUntil.IsZero() || e.mayDrop(s).Code != CodeOK {
		return
	}
	e.dropSnapshots(func(o *Snapshot) bool { return o.ID == id })
}

// dropBackups forgets the backups of a volume that is being deleted. Those at the targets stay.
func (e *edit) dropBackups(v vol.ID) {
	e.unschedule(func(_ string, id vol.ID) bool { return id == v })
	e.dropJobs(func(j *BackupJob) bool { return j.Volume == v }, OperationFailed, "the volume was deleted")
	e.dropSaved(func(s *SavedVolume) bool { return s.Volume == v })
}

// cancelBackup ends the operation of a job. A volume that was being restored is deleted: it is half filled.
func (e *edit) cancelBackup(o *Operation) Result {
	j := e.s.BackupJob(o.ID)
	if j == nil {
		return refuse(CodeNotFound, "there is no backup job %d", o.ID)
	}
	v := e.s.Volume(j.Volume)
	if j.Snapshot == 0 && v != nil && v.Arriving() {
		return refuse(CodeRefused, "hosts may use volume %s already, and the rest of it would never come\n  if nobody "+
			"needs it: twinsan volume delete %[1]s", v.Name)
	}
	e.dropJobs(func(x *BackupJob) bool { return x.ID == j.ID }, OperationCancelled, "")
	if v != nil && j.Snapshot == 0 && v.Filling != "" {
		if r := (&DeleteVolume{Volume: v.ID, Snapshots: true}).apply(e); r.Code != CodeOK {
			return r
		}
	}
	e.event(Info, "operation-cancelled", "operation %d was cancelled", o.ID)
	return Result{ID: o.ID}
}
