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

// finder finds what a request names in the newest state of the cluster, and what the nodes report about it. The rooms
// of a node share it; it has no state of its own.
type finder struct {
	synced
	observed
}

// synced is the cluster's member, as a finder needs it.
type synced interface {
	// Sync returns the state with every change that was decided before the call; without a quorum it fails.
	Sync(ctx context.Context) (*cluster.State, error)
}

// observed are the reports of all nodes; see status.Observer.
type observed interface {
	Status(ctx context.Context) (*status.Status, error)
	HostList(ctx context.Context) ([]status.Host, error)
	Sessions(ctx context.Context) ([]status.Session, []status.Unreachable, error)
	Runs(ctx context.Context, id replication.NodeID) bool
	SlowestClock(ctx context.Context) (clock time.Time, node string, err error)
	FastestClock(ctx context.Context) (clock time.Time, node string)
}

// newestMax bounds the wait for a quorum: longer than an election, and shorter than
// administrators wait for an answer.
const newestMax = 5 * time.Second

// newest returns the state of the cluster with every change that was decided before the call.
func newest(ctx context.Context, c synced) (*cluster.State, error) {
	ctx, cancel := context.WithTimeout(ctx, newestMax)
	defer cancel()
	return c.Sync(ctx)
}

func (f finder) newest(ctx context.Context) (*cluster.State, error) { return newest(ctx, f.synced) }

// volumeNamed finds a volume by name or uuid in the newest state of the cluster.
func (f finder) volumeNamed(ctx context.Context, name string) (*cluster.State, *cluster.Volume, error) {
	state, err := f.newest(ctx)
	if err != nil {
		return nil, nil, err
	}
	v, err := volumeIn(state, name)
	if err != nil {
		return nil, nil, err
	}
	return state, v, nil
}

// volumeIn finds a volume by name or uuid.
func volumeIn(state *cluster.State, name string) (*cluster.Volume, error) {
	if v := state.VolumeNamed(name); v != nil {
		return v, nil
	}
	for _, v := range state.Volumes {
		if v.UUID.String() == name && !v.Record.Deleted {
			return v, nil
		}
	}
	return nil, fmt.Errorf("volume %q: %w", name, ErrNotFound)
}

// described returns a volume with the nodes' reports about it, for the answer to a change.
func (f finder) described(ctx context.Context, id vol.ID) (*status.Volume, error) {
	s, err := f.Status(ctx)
	if err != nil {
		return nil, err
	}
	if v := s.VolumeByID(id); v != nil {
		return v, nil
	}
	return nil, fmt.Errorf("volume %d: %w", id, ErrNotFound)
}

// startMax is how long the answer to a change waits for the volume's new owner.
const startMax = 5 * time.Second

// served describes a volume once its new owner serves it, so that the next command of a script finds it ready. After
// startMax it describes the volume as starting.
func (f finder) served(ctx context.Context, id vol.ID) (*status.Volume, error) {
	end := time.Now().Add(startMax)
	for pause := 5 * time.Millisecond; ; pause *= 2 {
		v, err := f.described(ctx, id)
		if err != nil || v.State != status.VolumeStarting || time.Now().Add(pause).After(end) {
			return v, err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return v, nil
		}
	}
}

// member finds a node in a fresh status of the cluster.
func (f finder) member(ctx context.Context, name string) (*status.Member, error) {
	s, err := f.Status(ctx)
	if err != nil {
		return nil, err
	}
	if m := status.MemberNamed(s, name); m != nil {
		return m, nil
	}
	return nil, fmt.Errorf("node %q: %w", name, ErrNotFound)
}
