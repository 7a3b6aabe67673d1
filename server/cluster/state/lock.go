package state

import (
	"slices"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// MaxLock is the longest time for which a snapshot can be locked: a lock cannot be taken back.
const MaxLock = 10 * 366 * 24 * time.Hour

// LockSnapshots locks snapshots until a time. A lock only ever gets longer.
type LockSnapshots struct {
	IDs   []vol.ID
	Until time.Time
}

func (*LockSnapshots) Kind() kind { return kindLockSnapshots }
func (x *LockSnapshots) walk(c *codec) {
	c.list(&x.IDs, (*codec).u64)
	c.time(&x.Until)
}

func (x *LockSnapshots) apply(e *edit) Result {
	if !x.Until.After(e.env.Now) || x.Until.Sub(e.env.Now) > MaxLock {
		return refuse(CodeInvalid, "a snapshot is locked for up to %d days from now", MaxLock/(24*time.Hour))
	}
	for _, id := range x.IDs {
		s := e.s.Snapshot(id)
		switch {
		case s == nil:
			return refuse(CodeNotFound, "there is no snapshot %d", id)
		case s.State != SnapshotReady:
			return refuse(CodeRefused, "snapshot %s is being taken; try again in a moment", e.snapshotName(s))
		case x.Until.Before(s.LockedUntil):
			return refuse(CodeRefused, "snapshot %s is locked until %s; nobody can make that shorter",
				e.snapshotName(s), stamp(s.LockedUntil))
		}
	}
	e.s.Snapshots = slices.Clone(e.s.Snapshots)
	for i, s := range e.s.Snapshots {
		if slices.Contains(x.IDs, s.ID) && !s.LockedUntil.Equal(x.Until) {
			locked := *s
			locked.LockedUntil = x.Until
			e.s.Snapshots[i] = &locked
			e.event(Info, "snapshot-locked", "snapshot %s is locked until %s", e.snapshotName(s), stamp(x.Until))
		}
	}
	return Result{}
}

// Locked returns whether a snapshot must stay.
func (s *Snapshot) Locked(now time.Time) bool { return now.Before(s.LockedUntil) }

// unlocked refuses to destroy snapshots of a volume while one of them is locked.
func (e *edit) unlocked(volume string, list []*Snapshot) Result {
	for _, s := range list {
		if s.Locked(e.env.Now) {
			return refuse(CodeRefused, "snapshot %s@%s is locked until %s: nobody can destroy it, or its volume, "+
				"before", volume, s.Name, stamp(s.LockedUntil))
		}
	}
	return Result{}
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }
