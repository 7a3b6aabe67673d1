package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

const (
	// retireMax bounds the work that a node does for the others before it stops.
	retireMax = 8 * time.Second
	// leaveMax bounds taking one copy out of its in-sync set, which does not succeed without a quorum.
	leaveMax = 2 * time.Second
	// retireAt volumes move at the same time.
	retireAt = 8
	// giveAwayAgain is the pause between two attempts to give away a volume that has just come to this node.
	giveAwayAgain = 10 * time.Millisecond
)

// Retire prepares this node to be stopped, so that the others go on without a pause: it gives leadership and its
// volumes away, and takes its copies out of the in-sync sets. If the time does not suffice, the others take over as
// after a crash. Close follows.
func (n *Node) Retire(ctx context.Context) {
	n.retiring.Store(true)
	parts := n.serving.Load()
	if n.store == nil || parts == nil || !n.ready.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, retireMax)
	defer cancel()
	defer context.AfterFunc(n.ending.well, cancel)()
	start := time.Now()
	once, done := context.WithTimeout(ctx, 2*time.Second)
	if err := n.cluster.StepAside(once); err != nil {
		n.log.Info("leadership is left to an election", "err", err)
	}
	done()
	moved := n.forEachVolume(ctx, func(v *replication.Volume) bool {
		if v.Status().Owner != n.cluster.Self() {
			return false
		}
		err := n.giveAway(ctx, parts, v.ID())
		if err != nil && !errors.Is(err, ErrNotFound) {
			n.log.Warn("the volume was not given away", "volume", v.ID(), "err", err)
		}
		return err == nil
	})
	left := n.forEachVolume(ctx, func(v *replication.Volume) bool {
		err := n.leaveSet(ctx, parts, v)
		if err != nil && !errors.Is(err, errOnlyCopy) && !errors.Is(err, ErrNotFound) {
			n.log.Info("a copy is left in the in-sync set", "volume", v.ID(), "err", err)
		}
		return err == nil
	})
	n.log.Info("node has retired", "moved", moved, "left", left, "took", time.Since(start).Round(time.Millisecond))
}

// forEachVolume runs f for all volumes, retireAt at a time, and counts how often f returns true.
func (n *Node) forEachVolume(ctx context.Context, f func(*replication.Volume) bool) int {
	volumes := n.serving.Load().replication.Volumes()
	did := make(chan bool, len(volumes))
	g := new(errgroup.Group)
	g.SetLimit(retireAt)
	for _, v := range volumes {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error { did <- f(v); return nil })
	}
	_ = g.Wait() // f logs its own errors
	close(did)
	count := 0
	for yes := range did {
		if yes {
			count++
		}
	}
	return count
}

// errOnlyCopy: no other copy of a volume is in sync and in reach.
var errOnlyCopy = errors.New("no other node can take the volume over now")

// giveAway moves a volume that this node owns to another one.
func (n *Node) giveAway(ctx context.Context, parts *serving, id vol.ID) error {
	state := n.cluster.State()
	v := state.Replicated(id)
	if v == nil || v.Record.Deleted {
		return fmt.Errorf("volume %d: %w", id, ErrNotFound)
	}
	to := n.mover.destination(state, parts, v)
	if to == nil {
		return fmt.Errorf("volume %s: %w", v.Name, errOnlyCopy)
	}
	return n.mover.moveHere(ctx, parts, v, to)
}

// leaveSet takes this node's copy of a volume out of the in-sync set. Other nodes do not know that this node stops, so
// an overdrawn, drained or slow node may have moved the volume here. Then leaveSet gives the volume away first.
func (n *Node) leaveSet(ctx context.Context, parts *serving, v *replication.Volume) error {
	ctx, cancel := context.WithTimeout(ctx, leaveMax)
	defer cancel()
	self := n.cluster.Self()
	for {
		owner := v.Status().Owner
		if owner != self {
			if linked, _, _ := parts.replication.Peer(owner); !linked {
				return errOnlyCopy
			}
			if err := v.Leave(ctx); err != nil || v.Status().Owner != self {
				return err
			}
		}
		err := n.giveAway(ctx, parts, v.ID())
		if errors.Is(err, ErrNotReady) { // this node is still taking it over
			select {
			case <-time.After(giveAwayAgain):
			case <-ctx.Done():
				return err
			}
		} else if err != nil {
			return err
		}
	}
}

// Stopping returns what stopping this node now would cost, for the log: nil, or an error about volumes without another
// good copy.
func (n *Node) Stopping(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.ending.well, cancel)()
	s, err := n.Status(ctx)
	if err != nil {
		return err
	}
	if stuck := status.StuckVolumes(s, n.id.Name); len(stuck) > 0 && len(s.Nodes) > 1 {
		return fmt.Errorf("%d volumes have no other good copy: %s", len(stuck), stuck[0])
	}
	return nil
}
