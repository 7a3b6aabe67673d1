package cluster

import (
	"context"
	"crypto/rand"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/vol"
)

// recordOf returns a volume from the newest state of the quorum.
func (c *Changes) recordOf(ctx context.Context, id vol.ID) (*Volume, error) {
	s, err := c.Sync(ctx)
	if err != nil {
		return nil, err
	}
	if v := s.Volume(id); v != nil && !v.Record.Deleted {
		return v, nil
	}
	return nil, errorf(ErrNotFound, "there is no volume %d", id)
}

// AddReplica records one more replica of a volume on a node; the owner then fills it. With replaces, the new replica
// takes the place of the one on that node. It returns the operation. Errors: ErrNotFound, ErrExists, ErrInvalid (a
// witness), ErrRefused (a limit, or a node that does not take replicas now), replication.ErrConflict (the volume is
// changing, try again), ErrNoQuorum.
func (c *Changes) AddReplica(ctx context.Context, id vol.ID, node, replaces replication.NodeID) (*Operation, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	v, err := c.recordOf(ctx, id)
	if err != nil {
		return nil, err
	}
	x := &state.AddReplica{Volume: id, Expect: v.Record.Epoch, Node: node, Replaces: replaces}
	rand.Read(x.ID[:])
	r, err := c.proposeSync(ctx, x)
	if err != nil {
		return nil, err
	}
	if o := c.State().Operation(r.ID); o != nil {
		return o, nil
	}
	return nil, errorf(ErrNotFound, "operation %d is gone already", r.ID)
}

// RemoveReplica removes the replica on a node from a volume; the node frees it. It is refused (ErrRefused) for the
// owner and for the last good copy, and unless all nodes of beside are in sync at that moment: the caller has seen
// their copies, and counts on them.
func (c *Changes) RemoveReplica(ctx context.Context, id vol.ID, node replication.NodeID,
	beside []replication.NodeID) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	v, err := c.recordOf(ctx, id)
	if err != nil {
		return err
	}
	for _, other := range beside {
		if !v.Record.Has(other) {
			s := c.State()
			return errorf(ErrRefused, "the copy of volume %s on %s stays, because %s has none in sync any more\n"+
				"  see: twinsan volume show %[1]s", v.Name, s.NodeName(node), s.NodeName(other))
		}
	}
	_, err = c.proposeSync(ctx, &state.RemoveReplica{Volume: id, Expect: v.Record.Epoch, Node: node})
	return err
}

// CancelOperation cancels a running operation and drops the replica that it was making.
func (c *Changes) CancelOperation(ctx context.Context, id uint64) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.CancelOperation{ID: id})
	return err
}

// SetMode sets the mode of a node. With force, a node enters maintenance even if volumes have no other good copy. to is
// the node that takes the replicas of an evacuated node (0: any).
func (c *Changes) SetMode(ctx context.Context, node replication.NodeID, mode NodeMode, force bool,
	to replication.NodeID) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.SetMode{Node: node, Mode: mode, Force: force, To: to})
	return err
}

// SetBalance sets whether volumes move by themselves to the nodes that should own them, and how long nodes and replicas
// must have been unchanged before that (0: the default).
func (c *Changes) SetBalance(ctx context.Context, on bool, after time.Duration) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if after < 0 || after > state.MaxBalanceAfter {
		return errorf(ErrInvalid, "want at most %s before volumes move back", state.MaxBalanceAfter)
	}
	_, err := c.proposeSync(ctx, &state.SetSettings{Balance: true,
		Settings: Settings{BalanceOff: !on, BalanceAfter: uint32(after / time.Second)}})
	return err
}

// SetRebuild sets whether the replicas of a lost node are rebuilt on other nodes, and how long the node must be away
// before that (0: the default).
func (c *Changes) SetRebuild(ctx context.Context, on bool, after time.Duration) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if after < 0 || after > state.MaxRebuildAfter {
		return errorf(ErrInvalid, "want at most %s before copies of a lost node are replaced", state.MaxRebuildAfter)
	}
	_, err := c.proposeSync(ctx, &state.SetSettings{Rebuild: true,
		Settings: Settings{RebuildOff: !on, RebuildAfter: uint32(after / time.Second)}})
	return err
}

// SetTrash sets for how long volumes that are deleted from now on can be restored; 0: not at all.
func (c *Changes) SetTrash(ctx context.Context, keep time.Duration) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if keep < 0 || keep > state.MaxTrash || keep%time.Second != 0 {
		return errorf(ErrInvalid, "deleted volumes can be restored for up to %d days, in whole seconds; 0: not at all",
			state.MaxTrash/(24*time.Hour))
	}
	_, err := c.proposeSync(ctx, &state.SetSettings{Trash: true,
		Settings: Settings{TrashOff: keep == 0, TrashFor: uint32(keep / time.Second)}})
	return err
}

// SetResyncRate limits what all resyncs from one node may send together, in MiB per second; 0: no limit.
func (c *Changes) SetResyncRate(ctx context.Context, rate uint32) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.SetSettings{Resync: true, Settings: Settings{ResyncRate: rate}})
	return err
}

// SetResyncLatency sets how long reads and writes of hosts may take because of a resync while a volume has only one
// good copy; 0: the default.
func (c *Changes) SetResyncLatency(ctx context.Context, d time.Duration) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if d < 0 || d > state.MaxResyncWait || d%time.Millisecond != 0 {
		return errorf(ErrInvalid, "want 1ms to %s, in whole milliseconds, for reads and writes during a resync; 0: "+
			"the default", state.MaxResyncWait)
	}
	_, err := c.proposeSync(ctx, &state.SetSettings{Latency: true,
		Settings: Settings{ResyncLatency: uint32(d / time.Millisecond)}})
	return err
}

// SetQuorum sets which nodes vote; preferred is for QuorumPreferred. The leader then changes the raft group step by
// step, each step when it is safe.
func (c *Changes) SetQuorum(ctx context.Context, mode QuorumMode, preferred replication.NodeID) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.SetSettings{Quorum: true,
		Settings: Settings{Quorum: mode, Preferred: preferred}})
	return err
}

// Prefer names the node that should own a volume; 0: none.
func (c *Changes) Prefer(ctx context.Context, id vol.ID, node replication.NodeID) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.Prefer{Volume: id, Node: node})
	return err
}

// Promote makes the replica on a node the only good copy of a volume (B3), if the volume's epoch is still expect, as
// the caller has seen it. Data that only the other replicas have is lost. The event log keeps the text why.
func (c *Changes) Promote(ctx context.Context, id vol.ID, expect vol.Epoch, node replication.NodeID, why string) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	v, err := c.recordOf(ctx, id)
	if err != nil {
		return err
	}
	x := &state.Promote{Volume: id, Expect: expect, Node: node, Lineage: uuid.New(),
		Why: why[:min(len(why), state.MaxText/2)]}
	for _, p := range v.Record.Replicas {
		if p.Node != node {
			q := replication.Replica{Node: p.Node}
			rand.Read(q.ID[:])
			x.Others = append(x.Others, q)
		}
	}
	_, err = c.proposeSync(ctx, x)
	return err
}

// Leads says whether this node leads the quorum. It is a hint: two nodes may believe it at once, so an action that
// depends on it must be harmless on both.
func (c *Cluster) Leads() bool { return c.Leader() == c.id.Node }

// StepAside hands over leadership, if this node has it. A node does this before it stops, so that the others need no
// election while it leaves.
func (c *Cluster) StepAside(ctx context.Context) error {
	if !c.Leads() {
		return nil
	}
	changed := c.leaderChange.wait()
	if err := c.handOver(ctx); err != nil {
		return err
	}
	for c.Leads() || c.Leader() == 0 {
		select {
		case <-changed:
			changed = c.leaderChange.wait()
		case <-time.After(retryEvery):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
