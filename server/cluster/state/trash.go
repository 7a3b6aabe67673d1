package state

import (
	"cmp"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

const (
	// DefaultTrash is how long a deleted volume can be restored, unless the settings say otherwise.
	DefaultTrash = 24 * time.Hour
	// MaxTrash bounds Settings.TrashFor.
	MaxTrash = 30 * 24 * time.Hour
	// maxTrash is how many volumes can be restored at a time. One more destroys the oldest.
	maxTrash = 256
)

// Trashed is a deleted volume that can be restored. Its replicas live on: the volume has an owner, and replicas that
// come back are resynced. No host sees it, and its name and LUN are free. Questions and commands about volumes do not
// find it.
//
//	volume --TrashVolume--> trashed --RestoreVolume--> volume
//	                        trashed --PurgeVolume----> volume with Record.Deleted --every replica freed--> (no record)
type Trashed struct {
	Volume    *Volume
	Snapshots []*Snapshot // in the order of ids
	Deleted   time.Time
	Until     time.Time // the leader destroys it then
}

func (t *Trashed) walk(c *codec) {
	if c.decoding {
		t.Volume = new(Volume)
	}
	t.Volume.walk(c)
	c.pointers(&t.Snapshots)
	c.time(&t.Deleted)
	c.time(&t.Until)
}

// Trashed returns the deleted volume with this id if it can be restored, or nil.
func (s *State) Trashed(id vol.ID) *Trashed {
	for _, t := range s.Trash {
		if t.Volume.ID == id {
			return t
		}
	}
	return nil
}

// TrashedNamed returns the deleted volume with this UUID, or the one of this name that was deleted last; nil: none can
// be restored.
func (s *State) TrashedNamed(name string) *Trashed {
	for _, t := range slices.Backward(s.Trash) {
		if t.Volume.Name == name || t.Volume.UUID.String() == name {
			return t
		}
	}
	return nil
}

// Replicated returns a volume by its id, also one that can be restored; nil: there is none.
func (s *State) Replicated(id vol.ID) *Volume {
	if t := s.Trashed(id); t != nil {
		return t.Volume
	}
	return s.Volume(id)
}

// TrashTime is how long a volume that is deleted now can be restored; 0: not at all.
func (s *State) TrashTime() time.Duration {
	switch {
	case s.Cluster.FeatureLevel < levelTrash || s.Settings.TrashOff:
		return 0
	case s.Settings.TrashFor == 0:
		return DefaultTrash
	}
	return time.Duration(s.Settings.TrashFor) * time.Second
}

// locked returns whether a snapshot of the volume must stay.
func (t *Trashed) locked(now time.Time) bool {
	return slices.ContainsFunc(t.Snapshots, func(s *Snapshot) bool { return s.Locked(now) })
}

// OldestTrashedOn returns the volume that was deleted first of those that have a replica on a node and may be
// destroyed; nil: there is none.
func (s *State) OldestTrashedOn(n replication.NodeID, now time.Time) *Trashed {
	for _, t := range s.Trash {
		if replicaOn(&t.Volume.Record, n) >= 0 && !t.locked(now) {
			return t
		}
	}
	return nil
}

// inOrder inserts items into a list that is ordered by id, and returns the new list.
func inOrder[T any](list []T, id func(T) vol.ID, items ...T) []T {
	list = append(slices.Clone(list), items...)
	slices.SortFunc(list, func(a, b T) int { return cmp.Compare(id(a), id(b)) })
	return list
}
