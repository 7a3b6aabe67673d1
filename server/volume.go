package server

import (
	"context"
	"errors"
	"fmt"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// Volumes manages the volumes.
type Volumes struct {
	find    finder
	nodes   *status.Observer
	route   *router
	mover   *mover
	cluster *cluster.Cluster
}

// VolumeSpec describes a volume to make.
type VolumeSpec struct {
	Name         string
	Size         uint64 // bytes, a multiple of 4096
	Hosts        []string
	AnyHost      bool
	Dedup        bool
	Compress     bool
	LogicalBlock uint32 // 512 or 4096 bytes; 0 is 512
	// PhysicalBlock is 512 or 4096 bytes, at least LogicalBlock; 0 is 4096.
	PhysicalBlock uint32
	MirroredRAM   bool   // write policy
	StrictReads   bool   // reads are confirmed by all copies in sync
	Reserve       bool   // every pool with a copy keeps room for the whole volume, or the call fails
	Copies        uint32 // number of data nodes with a copy, up to 3; 0 is 2, or 1 where there is one data node
	Thick         bool   // hosts are not offered UNMAP and provisioning
	Filling       string // the content with which WriteVolume is about to fill it; empty: none
	RequestID     string // a repeated call with it returns the first one's volume
}

// CreateVolume makes a volume.
func (vs *Volumes) CreateVolume(ctx context.Context, spec VolumeSpec) (*status.Volume, error) {
	if spec.Size == 0 || spec.Size%4096 != 0 {
		return nil, fmt.Errorf("%w: the size is %d bytes; want a multiple of 4 KiB above 0", ErrInvalid, spec.Size)
	}
	if spec.Reserve {
		if err := vs.cluster.State().CanReserve(); err != nil {
			return nil, err
		}
	}
	s, err := vs.find.Status(ctx)
	if err != nil {
		return nil, err
	}
	var away []replication.NodeID
	for _, m := range s.Nodes {
		if m.Role == status.Data && m.State != status.NodeUp {
			away = append(away, m.ID)
		}
	}
	own := uuid.New()
	v, err := vs.cluster.CreateVolume(ctx, cluster.VolumeSpec{
		Name: spec.Name, SizeBytes: spec.Size, BlockBytes: spec.LogicalBlock, Hosts: spec.Hosts, AnyHost: spec.AnyHost,
		NoDedup: !spec.Dedup, NoCompress: !spec.Compress, RequestID: spec.RequestID, UUID: own,
		PhysicalBytes: spec.PhysicalBlock, Thick: spec.Thick, MirroredRAM: spec.MirroredRAM,
		StrictReads: spec.StrictReads, Copies: int(min(spec.Copies, 255)), Away: away, Filling: spec.Filling,
	})
	if err == nil && spec.Reserve {
		_, err = vs.SetReserved(ctx, v.UUID.String(), true)
		if err != nil && v.UUID == own { // the volume of an earlier call of this request may have data
			err = errors.Join(err, vs.cluster.DeleteVolume(ctx, v.ID, false))
		}
	}
	if err != nil {
		return nil, err
	}
	return vs.find.served(ctx, v.ID)
}

// Deletion says which volume to delete, and how.
type Deletion struct {
	Name          string
	DryRun        bool // nothing changes
	InUse         bool // also if hosts that see the volume are logged in
	WithSnapshots bool // also if it has snapshots
	Now           bool // it cannot be restored; a volume that was deleted before is found too
}

// DeleteVolume deletes a volume. It can be restored for a while, unless the cluster keeps no deleted volumes.
func (vs *Volumes) DeleteVolume(ctx context.Context, d Deletion) (*status.Volume, []status.Session, error) {
	state, v, err := vs.find.volumeNamed(ctx, d.Name)
	if d.Now && errors.Is(err, ErrNotFound) {
		if out, err := vs.purge(ctx, d.Name, d.DryRun); !errors.Is(err, ErrNotFound) {
			return out, nil, err
		}
	}
	if err != nil {
		return nil, nil, err
	}
	out, err := vs.find.described(ctx, v.ID)
	if err != nil {
		return nil, nil, err
	}
	using, err := vs.find.using(ctx, state, v, d.InUse)
	if err != nil {
		return nil, nil, err
	}
	if len(using) > 0 && !d.InUse {
		return nil, nil, fmt.Errorf("%w: volume %s is in use: %s is logged in to node %s\n"+
			"  take it away from them first: %s; or delete it all the same: --in-use", ErrRefused, v.Name,
			using[0].Initiator, using[0].Node, takeAway(v, using))
	}
	if r := state.RelationOf(v.ID); r != nil { // before it asks for its snapshots to be given up
		return nil, nil, fmt.Errorf("%w: volume %s is replicated with cluster %s\n  end that first: twinsan replicate "+
			"remove %[2]s", ErrRefused, v.Name, state.OtherCluster(r))
	}
	out.Snapshots = state.OwnSnapshots(v.ID)
	if out.Snapshots > 0 && !d.WithSnapshots {
		return nil, nil, fmt.Errorf("%w: volume %s has %d snapshots\n  delete them first, or with the volume: "+
			"--with-snapshots", ErrRefused, v.Name, out.Snapshots)
	}
	if d.DryRun {
		return out, using, nil
	}
	remove := vs.cluster.TrashVolume
	if d.Now || state.TrashTime() == 0 {
		if err := vs.find.mayDestroy(ctx, v.Name, state.SnapshotsOf(v.ID)); err != nil {
			return nil, nil, err
		}
		remove = vs.cluster.DeleteVolume
	}
	if err := remove(ctx, v.ID, d.WithSnapshots); err != nil {
		return nil, nil, err
	}
	out.State = status.VolumeDeleting
	return out, using, nil
}

// ResizeVolume grows a volume.
func (vs *Volumes) ResizeVolume(ctx context.Context, name string, size uint64) (*status.Volume, error) {
	state, v, err := vs.find.volumeNamed(ctx, name)
	if err != nil {
		return nil, err
	}
	if size == 0 || size%4096 != 0 {
		return nil, fmt.Errorf("%w: the size is %d bytes; want a multiple of 4 KiB", ErrInvalid, size)
	}
	if v.Reserved && size > v.Record.SizeBytes {
		if err := vs.mayReserve(ctx, state, v, copiesOf(v), size); err != nil {
			return nil, err
		}
	}
	if _, err := vs.cluster.ResizeVolume(ctx, v.ID, size); err != nil {
		return nil, err
	}
	return vs.find.described(ctx, v.ID)
}

// SetWritePolicy changes when writes to a volume are answered. Writes that were answered earlier are still flushed
// within the nodes' interval.
func (vs *Volumes) SetWritePolicy(ctx context.Context, name string, p status.WritePolicy) (*status.Volume, error) {
	_, v, err := vs.find.volumeNamed(ctx, name)
	if err != nil {
		return nil, err
	}
	if _, err := vs.cluster.SetWritePolicy(ctx, v.ID, p == status.MirroredRAM); err != nil {
		return nil, err
	}
	return vs.find.described(ctx, v.ID)
}

// SetStrictReads changes whether reads of a volume are confirmed by all copies in sync.
func (vs *Volumes) SetStrictReads(ctx context.Context, name string, strict bool) (*status.Volume, error) {
	_, v, err := vs.find.volumeNamed(ctx, name)
	if err != nil {
		return nil, err
	}
	if _, err := vs.cluster.SetStrictReads(ctx, v.ID, strict); err != nil {
		return nil, err
	}
	return vs.find.described(ctx, v.ID)
}

// MoveVolume makes another node the owner of a volume. That node must have a copy in sync. If this node is not the
// owner, it asks the owner, unless ownerOnly. Moving a volume to its present owner is no error.
func (vs *Volumes) MoveVolume(ctx context.Context, name, to string, ownerOnly bool) (*status.Volume, error) {
	state, v, err := vs.find.volumeNamed(ctx, name)
	if err != nil {
		return nil, err
	}
	target := state.NodeNamed(to)
	if err := mayMove(state, v, target, to); err != nil {
		return nil, err
	}
	if err := vs.mover.move(ctx, state, v, target, ownerOnly); err != nil {
		return nil, err
	}
	if ownerOnly {
		return vs.find.described(ctx, v.ID)
	}
	if err := vs.mover.prefer(ctx, v.ID, target.ID); err != nil {
		return nil, err
	}
	return vs.find.served(ctx, v.ID)
}
