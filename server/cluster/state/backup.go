package state

import (
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/vol"
)

// Limits of backups. A command that would exceed one is refused.
const (
	maxBackupTargets = 16
	// maxBackupSchedules is more than one for each volume at two targets.
	maxBackupSchedules = 2 * maxVolumes
	// MinBackupEvery is the shortest time between two runs of a schedule.
	MinBackupEvery = 5 * time.Minute
	maxBackupKeep  = 1000
)

// BackupTarget is a place for backups: a directory that every data node has, or a bucket.
type BackupTarget struct {
	Name      string
	Directory string // empty: a bucket
	Endpoint  string // URL of a bucket's server
	Region    string
	Bucket    string
	Prefix    string // of the names of all objects
	AccessKey string
	CA        []byte // PEM; trusted besides the CAs of the machine
	// Secret has the key that encrypts the backups, and the secret key of the bucket. Package backups has its format.
	Secret  seal.Secret
	Created time.Time
	By      string // the caller that added it; see cluster.WithCaller
	// Trouble says what is wrong with the backups there, as the last check has found it; empty: nothing.
	Trouble string
	Since   time.Time
}

func (t *BackupTarget) walk(c *codec) {
	c.text(&t.Name)
	c.text(&t.Directory)
	c.text(&t.Endpoint)
	c.text(&t.Region)
	c.text(&t.Bucket)
	c.text(&t.Prefix)
	c.text(&t.AccessKey)
	c.blob(&t.CA)
	c.blob(&t.Secret)
	c.time(&t.Created)
	c.text(&t.By)
	c.text(&t.Trouble)
	c.time(&t.Since)
}

// BackupSchedule says when volumes are saved, all as of one moment. A volume is in one schedule for each target.
type BackupSchedule struct {
	Target  string
	Volumes []vol.ID      // ascending
	Every   time.Duration // whole seconds; runs fall on multiples of it since 1970, UTC
	Keep    BackupKeep
	Created time.Time
	Last    time.Time // newest run that was begun; zero: none
	// Trouble says why volumes could not be saved when they should have been; empty: all are.
	Trouble string
	Since   time.Time
}

// BackupKeep says which backups of a volume stay: the newest one of each of the last hours, days, weeks and months that
// have one.
type BackupKeep struct{ Hourly, Daily, Weekly, Monthly uint32 }

func (s *BackupSchedule) walk(c *codec) {
	c.text(&s.Target)
	c.list(&s.Volumes, (*codec).u64)
	seconds := uint64(s.Every / time.Second)
	c.u64(&seconds)
	if c.decoding {
		if seconds > uint64(MaxScheduleEvery/time.Second) {
			c.fail("schedule of backups")
			return
		}
		s.Every = time.Duration(seconds) * time.Second
	}
	c.u32(&s.Keep.Hourly)
	c.u32(&s.Keep.Daily)
	c.u32(&s.Keep.Weekly)
	c.u32(&s.Keep.Monthly)
	c.time(&s.Created)
	c.time(&s.Last)
	c.text(&s.Trouble)
	c.time(&s.Since)
}

// Due returns whether a run should begin. Missed runs are not made up: the newest stands for all of them.
func (s *BackupSchedule) Due(now time.Time) bool {
	at := now.UTC().Truncate(s.Every)
	return follows(at, s.Created, now, s.Every) && follows(at, s.Last, now, s.Every) || s.Last.IsZero()
}

// Next returns the time of the first run after now.
func (s *BackupSchedule) Next(now time.Time) time.Time {
	return now.UTC().Truncate(s.Every).Add(s.Every)
}

// SavedVolume is the newest backup of a volume at a target. The next one holds only what differs from it.
type SavedVolume struct {
	Target   string
	Volume   vol.ID
	Backup   string    // its id at the target
	Snapshot vol.ID    // what it holds; the snapshot stays until the next backup is complete
	Taken    time.Time // when the snapshot was taken
	Ended    time.Time // when the backup was complete
	New      uint64    // bytes that it added at the target
}

func (v *SavedVolume) walk(c *codec) {
	c.text(&v.Target)
	c.u64(&v.Volume)
	c.text(&v.Backup)
	c.u64(&v.Snapshot)
	c.time(&v.Taken)
	c.time(&v.Ended)
	c.u64(&v.New)
}

// BackupJob is a backup that is being made, or restored. One node at a time works on it:
//
//	waiting --WorkOnBackup--> a node works --EndBackupJob--> (over, or waiting for another attempt)
//	                          |          ^
//	                          +-- beats -+   without beats another node takes it
type BackupJob struct {
	ID       uint64 // of its operation
	Target   string
	Volume   vol.ID
	Snapshot vol.ID // what is saved; 0: the volume is being filled from Backup
	Backup   string
	SkipLost bool // a restore goes on where content is lost at the target
	// Node works on it; 0: none. Beat rises with each sign of life. A node that has not heard a beat for long enough
	// may take the job; the number that it expects tells whether it is right (compare-and-set).
	Node replication.NodeID
	Beat uint64
	BackupProgress
	Failures uint32 // in a row
	Trouble  string // of the last failure
	Since    time.Time
	Retry    time.Time // no attempt before
}

// BackupProgress is how far a job is. Done of Total bytes of the volume were looked at, Moved of them had to be read or
// written, Rate a second.
type BackupProgress struct{ Done, Total, Moved, Rate uint64 }

func (p *BackupProgress) walk(c *codec) {
	c.u64(&p.Done)
	c.u64(&p.Total)
	c.u64(&p.Moved)
	c.u64(&p.Rate)
}

func (j *BackupJob) walk(c *codec) {
	c.u64(&j.ID)
	c.text(&j.Target)
	c.u64(&j.Volume)
	c.u64(&j.Snapshot)
	c.text(&j.Backup)
	c.flag(&j.SkipLost)
	c.u32(&j.Node)
	c.u64(&j.Beat)
	j.BackupProgress.walk(c)
	c.u32(&j.Failures)
	c.text(&j.Trouble)
	c.time(&j.Since)
	c.time(&j.Retry)
}

// backups is everything that the cluster knows of backups. The lists are in the order of names, of their making, of
// targets and volumes, and of ids.
type backups struct {
	BackupTargets   []*BackupTarget
	BackupSchedules []*BackupSchedule
	SavedVolumes    []*SavedVolume
	BackupJobs      []*BackupJob
}

func (b *backups) walk(c *codec) {
	if c.version >= 11 {
		c.pointers(&b.BackupTargets)
		c.pointers(&b.BackupSchedules)
		c.pointers(&b.SavedVolumes)
		c.pointers(&b.BackupJobs)
	}
}

// CanBackUp returns an error if the feature level of the cluster is too low for backups.
func (s *State) CanBackUp() error {
	if s.Cluster.FeatureLevel < LevelFilling {
		return Errorf(ErrRefused, "%s", TooLow(LevelFilling, s.Cluster.FeatureLevel))
	}
	return nil
}

// BackupTarget returns a target by its name, or nil.
func (b *backups) BackupTarget(name string) *BackupTarget {
	return found(b.BackupTargets, func(t *BackupTarget) bool { return t.Name == name })
}

// BackupSchedule returns the schedule of a volume at a target, or nil.
func (b *backups) BackupSchedule(target string, volume vol.ID) *BackupSchedule {
	return found(b.BackupSchedules, func(s *BackupSchedule) bool {
		return s.Target == target && slices.Contains(s.Volumes, volume)
	})
}

// SavedVolume returns the newest backup of a volume at a target, or nil.
func (b *backups) SavedVolume(target string, volume vol.ID) *SavedVolume {
	return found(b.SavedVolumes, func(v *SavedVolume) bool { return v.Target == target && v.Volume == volume })
}

// BackupJob returns a job by its id, or nil.
func (b *backups) BackupJob(id uint64) *BackupJob {
	return found(b.BackupJobs, func(j *BackupJob) bool { return j.ID == id })
}

// Saving returns the job that saves a volume at a target, or nil.
func (b *backups) Saving(target string, volume vol.ID) *BackupJob {
	return found(b.BackupJobs, func(j *BackupJob) bool {
		return j.Target == target && j.Volume == volume && j.Snapshot != 0
	})
}

// restoring returns the job that restores a volume, or nil.
func (b *backups) restoring(volume vol.ID) *BackupJob {
	return found(b.BackupJobs, func(j *BackupJob) bool { return j.Volume == volume && j.Snapshot == 0 })
}

// RestoredWith returns a volume that is being restored from a backup, or nil. The backup must stay, also while the
// volume is deleted and can come back.
func (s *State) RestoredWith(target, backup string) *Volume {
	needs := func(v *Volume) bool {
		t, b, is := v.RestoredFrom()
		return is && !v.Record.Deleted && v.Incomplete() && t == target && b == backup
	}
	if t := found(s.Trash, func(t *Trashed) bool { return needs(t.Volume) }); t != nil {
		return t.Volume
	}
	return found(s.Volumes, needs)
}

// OwnSnapshots counts the snapshots of a volume that were not taken for backups.
func (s *State) OwnSnapshots(volume vol.ID) int {
	return len(without(s.SnapshotsOf(volume), s.ForBackup))
}

// ForBackup returns whether the cluster keeps a snapshot only for a backup.
func (s *State) ForBackup(x *Snapshot) bool {
	return slices.ContainsFunc(s.SavedVolumes, func(v *SavedVolume) bool { return v.Snapshot == x.ID }) ||
		slices.ContainsFunc(s.BackupJobs, func(j *BackupJob) bool { return j.Snapshot == x.ID })
}

// found returns the first item for which is returns true, or nil.
func found[T any](list []*T, is func(*T) bool) *T {
	if i := slices.IndexFunc(list, is); i >= 0 {
		return list[i]
	}
	return nil
}
