package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// PromoteSpec names the copy of a volume that is to become the only good one.
type PromoteSpec struct {
	Volume, Node string
	// Epoch is the volume's epoch when the administrator looked at it (Promotion.Epoch): a volume that has changed
	// since is not promoted. 0 with DryRun.
	Epoch uint64
	// Inconsistent accepts a copy that is a mixture, because a resync did not end and the content from before was not
	// kept, or that lacks parts which its pool had to give up.
	Inconsistent bool
	DryRun       bool // only look
}

// Promotion describes the copies of a volume before one is promoted.
type Promotion struct {
	Volume *status.Volume
	Epoch  uint64
	Facts  []string // in words: what the copy holds, and what is lost
	Refuse string   // why it cannot be promoted; empty: it can
}

// Promote makes the copy on a node the only good one of a volume, when the better ones are lost for good (B3). The
// others are discarded when their nodes come back.
func (rs *Replicas) Promote(ctx context.Context, spec PromoteSpec) (*Promotion, error) {
	state, v, err := rs.find.volumeNamed(ctx, spec.Volume)
	if err != nil {
		return nil, err
	}
	node := state.NodeNamed(spec.Node)
	if node == nil {
		return nil, fmt.Errorf("node %q: %w", spec.Node, ErrNotFound)
	}
	replies := rs.nodes.Reports(ctx, state)
	s := rs.nodes.Recorded(state)
	status.Merge(s, replies)
	p := &Promotion{Epoch: uint64(v.Record.Epoch), Volume: s.VolumeByID(v.ID)}
	var better []string
	for _, id := range v.Record.InSync {
		other := state.Node(id)
		if id == node.ID || other == nil {
			continue
		}
		if v.Record.Epoch > 1 && status.CopyLost(replies[id].Report, v.ID) {
			p.Facts = append(p.Facts, fmt.Sprintf("node %s had a newer copy and has lost it, or parts of it",
				other.Name))
			continue
		}
		better = append(better, other.Name)
		switch {
		case replies[id].Report != nil:
			p.Refuse = fmt.Sprintf("node %s has a good copy and is up", other.Name)
		case replies[id].Runs:
			p.Refuse = fmt.Sprintf("node %s has a good copy and runs, although its API does not answer: %v", other.Name,
				replies[id].Err)
		}
	}
	at := standingIn(replies[node.ID].Report, v.ID)
	if p.Refuse == "" {
		p.Refuse = unfit(v, node, replies[node.ID].Report != nil, at, spec.Inconsistent)
	}
	p.tell(v, node, at)
	if len(better) > 0 {
		p.Facts = append(p.Facts, fmt.Sprintf(
			"newer copies are on %s: they are discarded when they come back; switch those machines off, they may be "+
				"serving hosts", strings.Join(better, ", ")))
	}
	if spec.DryRun {
		return p, nil
	}
	if p.Refuse != "" {
		return nil, fmt.Errorf("%w: %s", ErrRefused, p.Refuse)
	}
	if err := rs.cluster.Promote(ctx, v.ID, vol.Epoch(spec.Epoch), node.ID, strings.Join(p.Facts, "; ")+
		"."); err != nil {
		return nil, err
	}
	if p.Volume, err = rs.find.served(ctx, v.ID); err != nil {
		return nil, err
	}
	return p, nil
}

// unfit returns why a node cannot take a volume with the copy that it has; empty: it can.
func unfit(v *cluster.Volume, node *cluster.Node, answers bool, at *replication.Standing, inconsistent bool) string {
	switch {
	case !slices.ContainsFunc(v.Record.Replicas, func(r replication.Replica) bool { return r.Node == node.ID }):
		return fmt.Sprintf("node %s has no copy of volume %s", node.Name, v.Name)
	case !answers:
		return fmt.Sprintf("node %s does not answer", node.Name)
	case at == nil:
		return fmt.Sprintf("node %s has nothing of volume %s on its disks yet", node.Name, v.Name)
	case v.Record.Owner == node.ID && len(v.Record.InSync) == 1 && at.Consistent && !at.Forgot:
		return fmt.Sprintf("node %s has the only good copy already", node.Name)
	case v.LacksContent(node.Name) != "":
		return v.LacksContent(node.Name)
	case !at.Consistent && at.Fallback == (vol.OpID{}) && !inconsistent:
		return fmt.Sprintf("the copy on node %s is a mixture of old and new, or lacks parts: a resync did not "+
			"end and what was there before was not kept, or its pool gave up metadata. To take it all the same: "+
			"--inconsistent", node.Name)
	}
	return ""
}

// tell adds what is known of the copy that is to be promoted.
func (p *Promotion) tell(v *cluster.Volume, node *cluster.Node, at *replication.Standing) {
	switch {
	case at == nil:
	case !at.Consistent && at.Fallback != (vol.OpID{}):
		p.Facts = append(p.Facts, fmt.Sprintf(
			"the copy on node %s is in the middle of a resync: it goes back to what it held before, which ends with "+
				"operation %d of epoch %d; the volume is in epoch %d",
			node.Name, at.Fallback.Seq, at.Fallback.Epoch, p.Epoch))
	default:
		p.Facts = append(p.Facts, fmt.Sprintf(
			"the copy on node %s ends with operation %d of epoch %d; the volume is in epoch %d", node.Name, at.Sequence,
			at.Epoch, p.Epoch))
	}
	if at != nil && at.Forgot {
		p.Facts = append(p.Facts, fmt.Sprintf(
			"it is older than it was (an image or a disk was put back): hosts had been promised everything up to "+
				"operation %d of epoch %d at least", v.Record.Kept.Seq, v.Record.Kept.Epoch))
	}
	for _, l := range v.Left {
		if l.Node == node.ID {
			p.Facts = append(p.Facts, fmt.Sprintf("it fell out of sync at %s: what hosts wrote after that is lost",
				l.Time.UTC().Format(time.RFC3339)))
		}
	}
}

// standingIn returns how far a node's copy of a volume is; nil: the node has no copy, or did not answer.
func standingIn(r *status.Report, id vol.ID) *replication.Standing {
	if v := r.Volume(id); v != nil {
		return v.Standing
	}
	return nil
}
