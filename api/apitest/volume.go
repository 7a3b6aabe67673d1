// Package apitest has a cluster in memory that stands behind the API in tests of
// its clients: [Backend] implements api.Backend without a store or a network.
package apitest

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/status"
)

// CreateVolume adds a volume, once for each request.
func (b *Backend) CreateVolume(_ context.Context, spec server.VolumeSpec) (*status.Volume, error) {
	if err := b.begin(fmt.Sprintf("CreateVolume %s %d", spec.Name, spec.Size)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	if name, ok := b.requests[spec.RequestID]; ok && spec.RequestID != "" {
		v, err := b.volume(name)
		return copied(v), err
	}
	if _, err := b.volume(spec.Name); err == nil {
		return nil, fmt.Errorf("volume %q: %w", spec.Name, server.ErrExists)
	}
	for _, h := range spec.Hosts {
		if !slices.ContainsFunc(b.HostList, func(x status.Host) bool { return x.Name == h }) {
			return nil, fmt.Errorf("host %q: %w", h, server.ErrNotFound)
		}
	}
	b.requests[spec.RequestID] = spec.Name
	v := *b.add(spec)
	return &v, nil
}

// DeleteVolume refuses a volume of a host with sessions unless d.InUse.
func (b *Backend) DeleteVolume(_ context.Context, d server.Deletion) (*status.Volume, []status.Session, error) {
	if err := b.begin(fmt.Sprintf("DeleteVolume %s dry=%v", d.Name, d.DryRun)); err != nil {
		return nil, nil, err
	}
	defer b.Mu.Unlock()
	v, err := b.volume(d.Name)
	at := slices.IndexFunc(b.deleted, func(v status.Volume) bool { return v.UUID == d.Name })
	if err != nil && d.Now && at >= 0 {
		gone := b.deleted[at]
		if !d.DryRun {
			b.deleted = slices.Delete(b.deleted, at, at+1)
		}
		return &gone, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	var using []status.Session
	for _, s := range b.SessionList {
		if v.AnyHost || slices.Contains(v.Hosts, s.Host) {
			using = append(using, s)
		}
	}
	if len(using) > 0 && !d.InUse {
		return nil, nil, fmt.Errorf("%w: volume %s is in use by %s", server.ErrRefused, v.Name, using[0].Initiator)
	}
	if v.Snapshots > 0 && !d.WithSnapshots {
		return nil, nil, fmt.Errorf("%w: volume %s has %d snapshots: delete them first, or with the volume: "+
			"--with-snapshots", server.ErrRefused, v.Name, v.Snapshots)
	}
	gone := *v
	if !d.DryRun {
		b.State.Volumes = slices.DeleteFunc(b.State.Volumes, func(x status.Volume) bool { return x.UUID == gone.UUID })
		if b.Trash > 0 && !d.Now {
			b.deleted = append(b.deleted, gone)
		}
	}
	return &gone, using, nil
}

// DeletedVolumes lists what DeleteVolume has left.
func (b *Backend) DeletedVolumes(context.Context) (list []server.DeletedVolume, err error) {
	if err := b.begin("DeletedVolumes"); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	for _, v := range b.deleted {
		list = append(list, server.DeletedVolume{Name: v.Name, UUID: v.UUID, Size: v.Size, Mapped: v.Mapped,
			Snapshots: v.Snapshots, Deleted: Epoch, Until: Epoch.Add(b.Trash)})
	}
	return list, nil
}

// RestoreVolume finds a deleted volume by its name only.
func (b *Backend) RestoreVolume(_ context.Context, name, as string) (*status.Volume, error) {
	if err := b.begin(fmt.Sprintf("RestoreVolume %s as=%s", name, as)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	at := slices.IndexFunc(b.deleted, func(v status.Volume) bool { return v.Name == name })
	if at < 0 {
		return nil, fmt.Errorf("deleted volume %q: %w", name, server.ErrNotFound)
	}
	v := b.deleted[at]
	v.Name, v.Hosts, v.AnyHost = cmp.Or(as, v.Name), nil, false
	if b.State.Volume(v.Name) != nil {
		return nil, fmt.Errorf("volume %s: %w", v.Name, server.ErrExists)
	}
	b.deleted = slices.Delete(b.deleted, at, at+1)
	b.State.Volumes = append(b.State.Volumes, v)
	return &v, nil
}

func policyOf(mirroredRAM bool) status.WritePolicy {
	if mirroredRAM {
		return status.MirroredRAM
	}
	return status.Durable
}

// SetWritePolicy changes the write policy of a volume.
func (b *Backend) SetWritePolicy(_ context.Context, name string, p status.WritePolicy) (*status.Volume, error) {
	if err := b.begin(fmt.Sprintf("SetWritePolicy %s %s", name, p)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	v, err := b.volume(name)
	if err != nil {
		return nil, err
	}
	v.WritePolicy = p
	return copied(v), nil
}

// SetStrictReads changes whether reads of a volume are confirmed.
func (b *Backend) SetStrictReads(_ context.Context, name string, strict bool) (*status.Volume, error) {
	if err := b.begin(fmt.Sprintf("SetStrictReads %s %t", name, strict)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	v, err := b.volume(name)
	if err != nil {
		return nil, err
	}
	v.StrictReads = strict
	return copied(v), nil
}

// SetReserved changes whether room is kept for all of a volume.
func (b *Backend) SetReserved(_ context.Context, name string, reserve bool) (*status.Volume, error) {
	if err := b.begin(fmt.Sprintf("SetReserved %s %t", name, reserve)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	v, err := b.volume(name)
	if err != nil {
		return nil, err
	}
	v.Reserved = reserve
	return copied(v), nil
}

// ResizeVolume grows a volume.
func (b *Backend) ResizeVolume(_ context.Context, name string, size uint64) (*status.Volume, error) {
	if err := b.begin(fmt.Sprintf("ResizeVolume %s %d", name, size)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	v, err := b.volume(name)
	if err != nil {
		return nil, err
	}
	if size < v.Size {
		return nil, fmt.Errorf("%w: volume %s cannot shrink", server.ErrRefused, v.Name)
	}
	v.Size = size
	out := *v
	return &out, nil
}

// CheckVolume finds the replicas equal while they are in sync.
func (b *Backend) CheckVolume(_ context.Context, name string, _ bool) ([]status.Digest, bool, error) {
	if err := b.begin("CheckVolume " + name); err != nil {
		return nil, false, err
	}
	defer b.Mu.Unlock()
	v, err := b.volume(name)
	if err != nil {
		return nil, false, err
	}
	equal := true
	var out []status.Digest
	for _, r := range v.Replicas {
		sum := sha256.Sum256([]byte(v.UUID))
		d := status.Digest{Node: r.Node, Sum: sum[:]}
		switch r.State {
		case status.ReplicaInSync:
			if r.Node == b.OtherState {
				d.Sum, d.State, equal = nil, true, false
			}
		case status.ReplicaDown:
			d, equal = status.Digest{Node: r.Node, Error: "does not answer"}, false
		default:
			d.Sum, d.Different, equal = nil, []uint32{7}, false
		}
		out = append(out, d)
	}
	return out, equal, nil
}

// Counts are what hosts did with a volume: ATS wins and loses, UNMAP is used, and
// one WRITE SAME found the pool full.
func Counts() []status.ClassCount {
	return []status.ClassCount{
		{Class: "read", Commands: 1000, Good: 1000, Bytes: 1 << 30, Nanoseconds: 200e6},
		{Class: "write", Commands: 500, Good: 497, Bytes: 1 << 29, Nanoseconds: 250e6, Refused: []status.Refusal{
			{Status: 2, Key: 7, ASC: 0x27, ASCQ: 7, Count: 2}, {Status: 0x18, Count: 1}}},
		{Class: "caw", Commands: 9, Good: 7, Bytes: 7 << 10, Nanoseconds: 9e6,
			Refused: []status.Refusal{{Status: 2, Key: 0xe, ASC: 0x1d, Count: 2}}},
		{Class: "unmap", Commands: 3, Good: 3, Bytes: 3 << 20, Nanoseconds: 3e6},
		{Class: "xcopy", Commands: 1, Nanoseconds: 1e6,
			Refused: []status.Refusal{{Status: 2, Key: 0xa, ASC: 0x0d, ASCQ: 2, Count: 1}}},
	}
}

// Reserved is a volume that host hv1 has reserved through both nodes.
func Reserved() *status.Reservations {
	name := "iqn.1991-05.com.microsoft:hv1.corp.local"
	return &status.Reservations{Generation: 4, Persist: true, Type: "write exclusive, registrants only",
		Registrations: []status.Registration{
			{Host: "hv1", Initiator: name, ISID: [6]byte{0x80, 1, 2, 3, 4, 5}, Node: "a", Key: 0x1234abcd,
				Holder: true},
			{Host: "hv1", Initiator: name, ISID: [6]byte{0x80, 1, 2, 3, 4, 6}, Node: "b", Key: 0x1234abcd},
		}}
}

// MoveVolume makes another node with a copy in sync the owner.
func (b *Backend) MoveVolume(_ context.Context, name, to string, _ bool) (*status.Volume, error) {
	if err := b.begin(fmt.Sprintf("MoveVolume %s %s", name, to)); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	v, err := b.volume(name)
	if err != nil {
		return nil, err
	}
	at := slices.IndexFunc(v.Replicas, func(r status.Replica) bool { return r.Node == to })
	switch {
	case at < 0:
		return nil, fmt.Errorf("node %q: %w", to, server.ErrNotFound)
	case v.Replicas[at].State != status.ReplicaInSync:
		return nil, fmt.Errorf("%w: the copy of volume %s on node %s is not in sync", server.ErrRefused, v.Name, to)
	}
	v.Owner = to
	v.Replicas = slices.Clone(v.Replicas)
	for i := range v.Replicas {
		v.Replicas[i].Owner = v.Replicas[i].Node == to
	}
	v.Paths = slices.Clone(v.Paths)
	for i := range v.Paths {
		v.Paths[i].State = status.PathNonOptimized
		if v.Paths[i].Node == to {
			v.Paths[i].State = status.PathOptimized
		}
	}
	for i := range b.State.Nodes {
		b.State.Nodes[i].Owns = 0
		for _, x := range b.State.Volumes {
			if x.Owner == b.State.Nodes[i].Name {
				b.State.Nodes[i].Owns++
			}
		}
	}
	out := *v
	return &out, nil
}

// ClearReservations drops the reservations.
func (b *Backend) ClearReservations(_ context.Context, name string, dryRun,
	_ bool) (*status.Volume, *status.Reservations, error) {
	if err := b.begin(fmt.Sprintf("ClearReservations %s dry=%v", name, dryRun)); err != nil {
		return nil, nil, err
	}
	defer b.Mu.Unlock()
	v, err := b.volume(name)
	if err != nil {
		return nil, nil, err
	}
	was := v.Reservations
	if !dryRun {
		v.Reservations = nil
	}
	out := *v
	return &out, was, nil
}
