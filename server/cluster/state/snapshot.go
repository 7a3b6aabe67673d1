package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// Limits of snapshots. A command that would exceed one is refused.
const (
	// MaxVolumeSnapshots is how many snapshots one volume may have.
	MaxVolumeSnapshots = 4096
	// MaxSnapshots is how many snapshots all volumes together may have.
	MaxSnapshots = 1 << 16
	// MaxSnapshotGroup is how many volumes one consistent group may have: their
	// writes are held one volume after the other.
	MaxSnapshotGroup = 64
	// MinScheduleEvery is the shortest time between two runs of a schedule.
	MinScheduleEvery = time.Minute
	MaxScheduleEvery = 366 * 24 * time.Hour
	maxScheduleKeep  = MaxVolumeSnapshots - 96 // some are left for an administrator
)

// SnapshotState says how far a snapshot has come. Part of the log and snapshot
// formats, do not change.
//
//	pending --taken on every in-sync copy--> ready --deleted--> (no record)
//	pending --the owner says it has none---> (no record)
type SnapshotState uint8

const (
	// SnapshotPending: it may have been taken, or not. Nothing can be made from it.
	SnapshotPending SnapshotState = 1
	// SnapshotReady: every in-sync copy of the volume has it (W4).
	SnapshotReady SnapshotState = 2
)

// Snapshot is the content of a volume at one operation of its stream. A node deletes its copy of a snapshot that no
// record names.
type Snapshot struct {
	ID        vol.ID // from the same counter as volumes, never used again
	Volume    vol.ID
	Name      string // unique within the volume
	State     SnapshotState
	SizeBytes uint64 // of the volume at that time
	Created   time.Time
	// Group is the id of the first snapshot that was taken at the same moment.
	Group vol.ID
	// Scheduled: taken by the schedule of the volume, which also deletes it.
	Scheduled bool
	// LockedUntil: until then nobody can delete it. Zero: it was never locked.
	LockedUntil time.Time
	// Until is when the cluster deletes a temporary snapshot; zero: it stays.
	Until time.Time
	// Replicated: taken for the relation of the volume, which also deletes it.
	Replicated bool
	// Content names what the snapshot holds, if that has come from another cluster.
	Content string
}

func (s *Snapshot) walk(c *codec) {
	c.u64(&s.ID)
	c.u64(&s.Volume)
	c.text(&s.Name)
	c.u8(&s.State)
	c.u64(&s.SizeBytes)
	c.time(&s.Created)
	c.u64(&s.Group)
	c.flag(&s.Scheduled)
	if c.version >= 10 {
		c.time(&s.LockedUntil)
	}
	if c.version >= 11 {
		c.time(&s.Until)
		c.flag(&s.Replicated)
		c.text(&s.Content)
	}
}

// Schedule takes snapshots of a volume by the clock and deletes old ones.
type Schedule struct {
	Volume vol.ID
	Every  time.Duration // whole seconds; runs fall on multiples of it since 1970, UTC
	// Keep is how many of the schedule's newest snapshots stay. Of the older ones, only the newest of each day (UTC)
	// stays, for the last KeepDaily days that have a snapshot.
	Keep      uint32
	KeepDaily uint32
	Created   time.Time
	Last      time.Time // newest run that was begun; zero: none
}

func (s *Schedule) walk(c *codec) {
	c.u64(&s.Volume)
	seconds := uint64(s.Every / time.Second)
	c.u64(&seconds)
	if c.decoding {
		if seconds > uint64(MaxScheduleEvery/time.Second) {
			c.fail("schedule")
			return
		}
		s.Every = time.Duration(seconds) * time.Second
	}
	c.u32(&s.Keep)
	c.u32(&s.KeepDaily)
	c.time(&s.Created)
	c.time(&s.Last)
}

// Due returns the time of the newest run that has not begun, or false. Missed runs are not made up: the newest stands
// for all of them.
func (s *Schedule) Due(now time.Time) (time.Time, bool) {
	at := now.UTC().Truncate(s.Every)
	return at, follows(at, s.Created, now, s.Every) && follows(at, s.Last, now, s.Every)
}

// follows returns whether a run at a time comes after an earlier event of its schedule. An event that is further ahead
// of now than one run comes from a clock that was wrong: the schedule would rest until then.
func follows(at, event, now time.Time, every time.Duration) bool {
	return at.After(event) || event.Sub(now) > every
}

// Next returns the time of the first run after now.
func (s *Schedule) Next(now time.Time) time.Time { return now.UTC().Truncate(s.Every).Add(s.Every) }

// Expired returns the snapshots of a volume that the schedule no longer keeps, oldest first. Snapshots that an
// administrator took are never among them.
func (s *Schedule) Expired(all []*Snapshot) []*Snapshot {
	var mine []*Snapshot
	for _, x := range all {
		if x.Scheduled && x.State == SnapshotReady {
			mine = append(mine, x)
		}
	}
	// The newest first. Created may come from a clock that was wrong.
	slices.SortFunc(mine, func(a, b *Snapshot) int { return cmp.Compare(b.ID, a.ID) })
	var out []*Snapshot
	day, days := "", uint32(0)
	for i, x := range mine {
		this := x.Created.UTC().Format(time.DateOnly)
		newest := this != day // the newest of its day, even if Keep covers it anyway
		if newest {
			day = this
			days++
		}
		if i >= int(s.Keep) && (!newest || days > s.KeepDaily) {
			out = append(out, x)
		}
	}
	slices.Reverse(out)
	return out
}
