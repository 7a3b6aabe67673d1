package server

import (
	"context"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// DeletedVolume is a deleted volume that can be restored.
type DeletedVolume struct {
	Name      string
	UUID      string
	Size      uint64
	Mapped    uint64 // bytes that it holds on each node with a copy, before reduction
	Snapshots int
	Deleted   time.Time
	Until     time.Time // it is destroyed then, or when a pool gets full
}

// DeletedVolumes lists the deleted volumes that can be restored, in the order of their deletion.
func (vs *Volumes) DeletedVolumes(ctx context.Context) ([]DeletedVolume, error) {
	state, err := vs.find.newest(ctx)
	if err != nil || len(state.Trash) == 0 {
		return nil, err
	}
	reports := vs.nodes.Reports(ctx, state)
	out := make([]DeletedVolume, 0, len(state.Trash))
	for _, t := range state.Trash {
		v := t.Volume
		x := DeletedVolume{Name: v.Name, UUID: v.UUID.String(), Size: v.Record.SizeBytes, Snapshots: len(t.Snapshots),
			Deleted: t.Deleted, Until: t.Until}
		for _, r := range reports {
			if r.Report == nil {
				continue
			}
			for i := range r.Report.Volumes {
				if r.Report.Volumes[i].ID == v.ID {
					x.Mapped = max(x.Mapped, r.Report.Volumes[i].Mapped)
				}
			}
		}
		out = append(out, x)
	}
	return out, nil
}

// trashedNamed finds a deleted volume in the newest state of the cluster, by its UUID or its former name.
func (vs *Volumes) trashedNamed(ctx context.Context, name string) (*cluster.State, *cluster.Trashed, error) {
	state, err := vs.find.newest(ctx)
	if err != nil {
		return nil, nil, err
	}
	if t := state.TrashedNamed(name); t != nil {
		return state, t, nil
	}
	return nil, nil, fmt.Errorf("deleted volume %q: %w\n  what can be restored: twinsan volume list --deleted", name,
		ErrNotFound)
}

// RestoreVolume brings a deleted volume back, under another name if that is not empty. Of several deleted volumes with
// one name, this is the one that was deleted last, unless name is a UUID.
func (vs *Volumes) RestoreVolume(ctx context.Context, name, as string) (*status.Volume, error) {
	_, t, err := vs.trashedNamed(ctx, name)
	if err != nil {
		return nil, err
	}
	if as == "" {
		as = t.Volume.Name
	}
	if err := vs.cluster.RestoreVolume(ctx, t.Volume.ID, as); err != nil {
		return nil, err
	}
	if err := vs.mirror(ctx, t.Volume.ID); err != nil {
		return nil, fmt.Errorf("volume %s is restored, but has a single copy: %w\n  when another node can take one: "+
			"twinsan volume replica add %s NODE", as, err, as)
	}
	return vs.find.served(ctx, t.Volume.ID)
}

// mirror gives a restored volume a second copy if it has one: while it was deleted, the node with the other copy may
// have been removed, or the second data node may have joined.
func (vs *Volumes) mirror(ctx context.Context, id vol.ID) error {
	return unlessConflict(ctx, func() error {
		state, err := vs.find.newest(ctx)
		if err != nil {
			return err
		}
		v := state.Volume(id)
		if v == nil || v.Single || len(v.Record.Replicas) != 1 || len(state.DataNodes()) == 1 {
			return nil
		}
		s, err := vs.find.Status(ctx)
		if err != nil {
			return err
		}
		to, why := status.Refuge(state, s, v, new(cluster.Node))
		if to == nil {
			return fmt.Errorf("%w: %s", ErrRefused, why)
		}
		_, err = vs.cluster.AddReplica(ctx, id, to.ID, 0)
		return err
	})
}

// purge destroys a deleted volume that could still be restored. Only its UUID names it: a script that repeats a delete
// must not destroy an older volume of the same name.
func (vs *Volumes) purge(ctx context.Context, id string, dryRun bool) (*status.Volume, error) {
	state, t, err := vs.trashedNamed(ctx, id)
	if err != nil {
		return nil, err
	}
	v := t.Volume
	if v.UUID.String() != id {
		return nil, fmt.Errorf("%w: there is only a deleted volume %s, which can be restored\n"+
			"  to destroy it: twinsan volume delete %s --now", ErrRefused, v.Name, v.UUID)
	}
	out := &status.Volume{ID: v.ID, Name: v.Name, UUID: v.UUID.String(), LUN: v.LUN, Size: v.Record.SizeBytes,
		Created: v.Created, State: status.VolumeDeleting, Snapshots: len(t.Snapshots)}
	for _, r := range v.Record.Replicas {
		out.Replicas = append(out.Replicas, status.Replica{Node: state.NodeName(r.Node), State: status.ReplicaStale})
	}
	if dryRun {
		return out, nil
	}
	if err := vs.find.mayDestroy(ctx, v.Name, t.Snapshots); err != nil {
		return nil, err
	}
	return out, vs.cluster.PurgeVolume(ctx, v.ID, "an administrator deleted it for good")
}

// deletedOn says in words which deleted volumes are destroyed when a node is removed. owned: the node owns some that
// other nodes can take over.
func deletedOn(state *cluster.State, node replication.NodeID) (destroyed []string, owned bool) {
	for _, t := range state.Trash {
		if t.LastOn(node) {
			destroyed = append(destroyed,
				fmt.Sprintf("the deleted volume %s is destroyed: no other node has a good copy", t.Volume.Name))
		} else if t.Volume.Record.Owner == node {
			owned = true
		}
	}
	return destroyed, owned
}
