package server

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// SetReserved changes whether every pool with a copy of a volume keeps room for the whole volume. It is refused when
// one of the pools lacks that room.
func (vs *Volumes) SetReserved(ctx context.Context, name string, reserve bool) (*status.Volume, error) {
	state, v, err := vs.find.volumeNamed(ctx, name)
	if err != nil {
		return nil, err
	}
	if reserve && !v.Reserved {
		if err := state.CanReserve(); err != nil {
			return nil, err
		}
		if err := vs.mayReserve(ctx, state, v, copiesOf(v), v.Record.SizeBytes); err != nil {
			return nil, err
		}
	}
	if reserve != v.Reserved {
		if _, err := vs.cluster.SetReserved(ctx, v.ID, reserve); err != nil {
			return nil, err
		}
	}
	return vs.find.described(ctx, v.ID)
}

func copiesOf(v *cluster.Volume) (nodes []replication.NodeID) {
	for _, r := range v.Record.Replicas {
		nodes = append(nodes, r.Node)
	}
	return nodes
}

// mayReserve returns an error that names the nodes without room for size bytes of a volume, and how much each of them
// lacks. Room that is already kept for the volume counts. A node that does not answer is refused: nobody knows its
// pool.
func (vs *Volumes) mayReserve(ctx context.Context, state *cluster.State, v *cluster.Volume,
	nodes []replication.NodeID, size uint64) error {
	reports := vs.nodes.Reports(ctx, state)
	var lacks []string
	for _, id := range nodes {
		r, name := reports[id], state.NodeName(id)
		if r.Err != nil || r.Report == nil || r.Report.Pool == nil {
			lacks = append(lacks, fmt.Sprintf("node %s does not say how much room its pool has", name))
			continue
		}
		need := reserving(r.Report, v, size)
		p := r.Report.Pool
		room := p.Usable - min(p.Usable, p.Live+p.Kept)
		if need > room {
			lacks = append(lacks, fmt.Sprintf("the pool of node %s lacks %s: "+
				"it takes %s more, and there is room for %s",
				name, vol.Size(need-room), vol.Size(need), vol.Size(room)))
		}
	}
	if len(lacks) == 0 {
		return nil
	}
	return fmt.Errorf("%w: no room can be kept for all of volume %s: %s\n"+
		"  add a disk: twinsan device add; or see what takes the room: twinsan pool explain",
		ErrRefused, v.Name, strings.Join(lacks, "; "))
}

// reserving returns how many more bytes a node would keep for size bytes of a volume.
func reserving(r *status.Report, v *cluster.Volume, size uint64) uint64 {
	whole, has := lsfs.ReservedBytes(size/4096), slices.Contains(copiesOf(v), r.Node)
	switch at := slices.IndexFunc(r.Volumes, func(x status.VolumeReport) bool { return x.ID == v.ID }); {
	case has && v.Reserved:
		return whole - min(whole, lsfs.ReservedBytes(v.Record.SizeBytes/4096))
	case has && at >= 0 && r.Volumes[at].Reserving > 0:
		return r.Volumes[at].Reserving
	}
	return whole
}
