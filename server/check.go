package server

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// CheckVolume compares the replicas of a volume, on its owner.
func (vs *Volumes) CheckVolume(ctx context.Context, name string, ownerOnly bool) ([]status.Digest, bool, error) {
	state, v, err := vs.find.volumeNamed(ctx, name)
	if err != nil {
		return nil, false, err
	}
	parts, err := vs.route.owned(state, v, ownerOnly)
	if err != nil {
		return nil, false, err
	}
	return vs.checkHere(ctx, parts, state, v)
}

func (vs *Volumes) checkHere(ctx context.Context, parts *serving, state *cluster.State,
	v *cluster.Volume) ([]status.Digest, bool, error) {
	volume := parts.replication.Volume(v.ID)
	if volume == nil {
		return nil, false, fmt.Errorf("volume %q: %w", v.Name, ErrNotFound)
	}
	r, err := volume.Check(ctx, nil)
	if errors.Is(err, replication.ErrNotOwner) {
		return nil, false, fmt.Errorf("volume %s is changing its owner: %w", v.Name, ErrNotReady)
	}
	if err != nil {
		return nil, false, err
	}
	digests, equal := []status.Digest{{Node: vs.route.name, Sum: r.Digest[:]}}, true
	for _, x := range r.Replicas {
		d := status.Digest{Node: state.NodeName(x.Node), Different: x.Different, State: x.State}
		for _, id := range x.Snapshots {
			name := fmt.Sprintf("snapshot %d, which no record names", id)
			if s := state.Snapshot(id); s != nil {
				name = s.Name
			}
			d.Snapshots = append(d.Snapshots, name)
		}
		switch {
		case x.Err != nil:
			d.Error, equal = x.Err.Error(), false
		case !x.Equal:
			equal = false
		default:
			d.Sum = r.Digest[:]
		}
		digests = append(digests, d)
	}
	for _, x := range v.Record.Replicas {
		name := state.NodeName(x.Node)
		if !slices.ContainsFunc(digests, func(d status.Digest) bool { return d.Node == name }) {
			digests, equal = append(digests, status.Digest{Node: name, Error: "out of sync, so not compared"}), false
		}
	}
	return digests, equal, nil
}
