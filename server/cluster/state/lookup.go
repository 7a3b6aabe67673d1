package state

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/vol"
)

// Node returns a node by its id, or nil.
func (s *State) Node(id replication.NodeID) *Node {
	for _, n := range s.Nodes {
		if n.ID == id {
			return n
		}
	}
	return nil
}

// HandedOut says whether a node has, or has had, this id.
func (s *State) HandedOut(id replication.NodeID) bool { return id < s.nextNode }

// NodeNamed returns a node by its name, or nil.
func (s *State) NodeNamed(name string) *Node {
	for _, n := range s.Nodes {
		if n.Name == name {
			return n
		}
	}
	return nil
}

// NodeName returns the name of a node for messages; also of one that is gone.
func (s *State) NodeName(id replication.NodeID) string {
	if n := s.Node(id); n != nil {
		return n.Name
	}
	if id == 0 {
		return "none"
	}
	return fmt.Sprintf("node %d", id)
}

// DataNodes returns the ids of the nodes with data, in order.
func (s *State) DataNodes() []replication.NodeID {
	var ids []replication.NodeID
	for _, n := range s.Nodes {
		if n.Role == RoleData {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// Volume returns a volume by its id, a deleted one too, or nil.
func (s *State) Volume(id vol.ID) *Volume {
	i, ok := slices.BinarySearchFunc(s.Volumes, id, func(v *Volume, id vol.ID) int {
		switch {
		case v.ID < id:
			return -1
		case v.ID > id:
			return 1
		}
		return 0
	})
	if !ok {
		return nil
	}
	return s.Volumes[i]
}

// VolumeName returns the name of a volume for messages; also of one that is gone.
func (s *State) VolumeName(id vol.ID) string {
	if v := s.Volume(id); v != nil {
		return v.Name
	}
	return fmt.Sprintf("volume %d", id)
}

// VolumeNamed returns a volume by its name or UUID, or nil. Deleted ones are not found.
func (s *State) VolumeNamed(name string) *Volume {
	id, err := uuid.Parse(name)
	for _, v := range s.Volumes {
		if !v.Record.Deleted && (v.Name == name || err == nil && v.UUID == id) {
			return v
		}
	}
	return nil
}

// Records returns the records of all volumes, deleted ones too.
func (s *State) Records() []replication.Record {
	r := make([]replication.Record, len(s.Volumes), len(s.Volumes)+len(s.Trash))
	for i, v := range s.Volumes {
		r[i] = v.Record
	}
	return append(r, s.trashedRecords()...)
}

// Host returns a host by its name, or nil.
func (s *State) Host(name string) *Host {
	for _, h := range s.Hosts {
		if h.Name == name {
			return h
		}
	}
	return nil
}

// HostOf returns the host that has the initiator name, or nil.
func (s *State) HostOf(initiator string) *Host {
	initiator = strings.ToLower(initiator)
	for _, h := range s.Hosts {
		if slices.Contains(h.Initiators, initiator) {
			return h
		}
	}
	return nil
}

// Operation returns an operation by its number, or nil.
func (s *State) Operation(id uint64) *Operation {
	for _, o := range s.Operations {
		if o.ID == id {
			return o
		}
	}
	return nil
}

// Snapshot returns a snapshot by its id, or nil.
func (s *State) Snapshot(id vol.ID) *Snapshot {
	i, ok := slices.BinarySearchFunc(s.Snapshots, id, func(x *Snapshot, id vol.ID) int { return cmp.Compare(x.ID, id) })
	if !ok {
		return nil
	}
	return s.Snapshots[i]
}

// SnapshotsOf returns the snapshots of a volume, oldest first.
func (s *State) SnapshotsOf(volume vol.ID) []*Snapshot {
	var out []*Snapshot
	for _, x := range s.Snapshots {
		if x.Volume == volume {
			out = append(out, x)
		}
	}
	return out
}

// SnapshotCounts says how many snapshots each volume has.
func (s *State) SnapshotCounts() map[vol.ID]int {
	counts := map[vol.ID]int{}
	for _, x := range s.Snapshots {
		counts[x.Volume]++
	}
	return counts
}

// SnapshotNamed returns a snapshot of a volume by its name, or nil.
func (s *State) SnapshotNamed(volume vol.ID, name string) *Snapshot {
	for _, x := range s.Snapshots {
		if x.Volume == volume && x.Name == name {
			return x
		}
	}
	return nil
}

// SnapshotGroup returns the snapshots that were taken at one moment, in the order
// of their volumes.
func (s *State) SnapshotGroup(group vol.ID) []*Snapshot {
	var out []*Snapshot
	for _, x := range s.Snapshots {
		if x.Group == group {
			out = append(out, x)
		}
	}
	return out
}

// Schedule returns the schedule of a volume, or nil.
func (s *State) Schedule(volume vol.ID) *Schedule {
	for _, x := range s.Schedules {
		if x.Volume == volume {
			return x
		}
	}
	return nil
}

// Using returns a volume for which a snapshot must stay for now, and the reason: the volume is being made from the
// snapshot, or rolled back to it. Nil: none.
func (s *State) Using(snapshot vol.ID) (v *Volume, what string) {
	for _, v := range s.Volumes {
		switch {
		case v.Record.Deleted:
		case v.Restoring == snapshot:
			return v, "rolled back to it"
		case v.Record.Origin == snapshot && v.Record.Epoch == 1: // the owner has not started: it may have no copy yet
			return v, "made from it"
		}
	}
	return nil, ""
}

// KnownSnapshots tells replication which snapshots are recorded, so that it can find those of its own that are garbage.
func (s *State) KnownSnapshots() replication.KnownSnapshots {
	return replication.KnownSnapshots{Next: s.nextVolume, Of: func(id vol.ID) vol.ID {
		if x := s.Snapshot(id); x != nil {
			return x.Volume
		}
		for _, t := range s.Trash {
			if slices.ContainsFunc(t.Snapshots, func(x *Snapshot) bool { return x.ID == id }) {
				return t.Volume.ID
			}
		}
		return 0
	}}
}

// AlertReceiver returns a receiver by its name, or nil.
func (s *State) AlertReceiver(name string) *AlertReceiver {
	for _, r := range s.AlertReceivers {
		if r.Name == name {
			return r
		}
	}
	return nil
}

// CanReserve returns an error if the feature level of the cluster is too low for reserved volumes.
func (s *State) CanReserve() error {
	if s.Cluster.FeatureLevel < levelReserve {
		return Errorf(ErrRefused, "%s", TooLow(levelReserve, s.Cluster.FeatureLevel))
	}
	return nil
}

// ReservedOn lists the volumes for which a node keeps room, with their sizes in blocks.
func (s *State) ReservedOn(node replication.NodeID) map[vol.ID]uint64 {
	out := map[vol.ID]uint64{}
	for _, v := range s.Volumes {
		if !v.Reserved || v.Record.Deleted {
			continue
		}
		for _, r := range v.Record.Replicas {
			if r.Node == node {
				out[v.ID] = v.Record.SizeBytes / 4096
			}
		}
	}
	return out
}

// AccountIndex returns the index of an account in the list, or -1.
func (s *State) AccountIndex(token bool, name string) int {
	return slices.IndexFunc(s.Accounts, func(a Account) bool { return a.Token == token && a.Name == name })
}

// Admits returns nil if a valid administrator certificate is accepted, else the reason.
func (s *State) Admits(name string, key [32]byte, now time.Time) error {
	a := &s.Administrators
	switch {
	case s.Cluster.Name == "":
		return Errorf(ErrNotMember, "this node has not heard yet which administrators are admitted: ask another node")
	case s.Cluster.FeatureLevel < LevelTrust:
		return nil
	case slices.ContainsFunc(a.Admitted, func(x Administrator) bool { return x.Name == name && x.KeyPrint == key }):
		return nil
	case now.Before(a.UnlistedUntil) &&
		!slices.ContainsFunc(a.Withdrawn, func(x withdrawal) bool { return x.Name == name }):
		return nil
	}
	return Errorf(ErrNotMember, "the certificate of administrator %s was withdrawn or never admitted: "+
		"make one on a node with: twinsan cluster admin-cert", name)
}

// TrustedCAs returns the CAs whose certificates are accepted from members.
func (s *State) TrustedCAs() [][]byte {
	if s.Keys.Rotation.Stage == KeysRest {
		return [][]byte{s.Cluster.CA}
	}
	return [][]byte{s.Cluster.CA, s.Keys.Rotation.Other}
}

// KeyRotation returns the rotation that runs; Stage is KeysRest when there is none.
func (s *State) KeyRotation() KeyRotation {
	r := &s.Keys.Rotation
	out := KeyRotation{Stage: r.Stage, Begun: r.Begun, By: r.By}
	if r.Stage == KeysRest {
		return out
	}
	for _, n := range s.keyHolders() {
		switch {
		case slices.Contains(r.Done, n.ID):
		case slices.Contains(r.Without, n.ID):
			out.Without = append(out.Without, n.Name)
		default:
			out.Waiting = append(out.Waiting, n.Name)
		}
	}
	if r.Stage == KeysRenewing {
		out.Secrets = len(s.StaleSecrets())
	}
	return out
}

// keyHolders returns the members that take part in a rotation.
func (s *State) keyHolders() []*Node { return without(s.Nodes, func(n *Node) bool { return n.Lost }) }

// Secret returns a secret of the state, or nil.
func (s *State) Secret(n secretName) seal.Secret {
	h := s.Host(n.Host)
	switch {
	case n.Remote != "":
		if r := s.Remote(n.Remote); r != nil {
			return r.Token
		}
		return nil
	case n.Backup != "":
		if t := s.BackupTarget(n.Backup); t != nil {
			return t.Secret
		}
		return nil
	case n.Alert != "":
		if r := s.AlertReceiver(n.Alert); r != nil {
			return r.Secret
		}
		return nil
	case n.Host == "" && n.Mutual:
		return s.Discovery.MutualSecret
	case n.Host == "":
		return s.Discovery.Secret
	case h == nil:
		return nil
	case n.Mutual:
		return h.MutualSecret
	}
	return h.Secret
}

// StaleSecrets returns the secrets that are not sealed under the present seal key.
func (s *State) StaleSecrets() []secretName {
	names := []secretName{{}, {Mutual: true}}
	for _, h := range s.Hosts {
		names = append(names, secretName{Host: h.Name}, secretName{Host: h.Name, Mutual: true})
	}
	for _, r := range s.AlertReceivers {
		names = append(names, secretName{Alert: r.Name})
	}
	for _, r := range s.Remotes {
		names = append(names, secretName{Remote: r.Name})
	}
	for _, t := range s.BackupTargets {
		names = append(names, secretName{Backup: t.Name})
	}
	return without(names, func(n secretName) bool {
		secret := s.Secret(n)
		return len(secret) == 0 || secret.Under(s.Keys.Seal)
	})
}

// NewCA returns the digest of the CA that a rotation introduces.
func (s *State) NewCA() [32]byte {
	if s.Keys.Rotation.Stage == KeysSpreading {
		return sha256.Sum256(s.Keys.Rotation.Other)
	}
	return sha256.Sum256(s.Cluster.CA)
}

// ContentOf names the content of a snapshot. The name is the same in all clusters. It has the time: when the nodes are
// put back to an earlier state, they give the same ids to other snapshots.
func (s *State) ContentOf(x *Snapshot) string {
	if x.Content != "" {
		return x.Content
	}
	return fmt.Sprintf("%s/%d/%d", s.Cluster.UUID, x.ID, x.Created.UnixNano())
}
