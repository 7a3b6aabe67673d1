package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// Maintenance takes nodes out of service, for a while or for good.
type Maintenance struct {
	find    finder
	cluster *cluster.Cluster
	log     *slog.Logger
}

// SetMaintenance sets a node to maintenance, or with enter false lets it serve again. It returns the harm that a stop
// of the node would do: volumes without another good copy, no quorum, an unfinished evacuation. If there is any, the
// call is refused unless force. With dryRun nothing changes, and nothing is refused.
func (mt *Maintenance) SetMaintenance(ctx context.Context, name string, enter, force,
	dryRun bool) (*status.Member, []string, error) {
	state, err := mt.find.newest(ctx)
	if err != nil {
		return nil, nil, err
	}
	node := state.NodeNamed(name)
	if node == nil {
		return nil, nil, fmt.Errorf("node %q: %w", name, ErrNotFound)
	}
	s, err := mt.find.Status(ctx)
	if err != nil {
		return nil, nil, err
	}
	var hurt []string
	if enter { // also when the node is in maintenance already: other nodes may have failed since
		hurt = mt.hurtBy(state, s, node)
	}
	if dryRun {
		return status.MemberNamed(s, name), hurt, nil
	}
	if !enter && node.Mode == cluster.ModeEvacuating {
		return status.MemberNamed(s, name), nil, nil // an evacuating node is not in maintenance
	}
	if len(hurt) > 0 && !force {
		return nil, hurt, fmt.Errorf("%w: when node %s stops, %s\n  see: twinsan status; or go on all the same: "+
			"--force", ErrRefused, name, strings.Join(hurt, "; "))
	}
	mode := cluster.ModeServing
	if enter {
		mode = cluster.ModeMaintenance
	}
	if err := mt.cluster.SetMode(ctx, node.ID, mode, len(hurt) > 0 && force, 0); err != nil {
		return nil, hurt, err
	}
	m, err := mt.find.member(ctx, name)
	return m, hurt, err
}

// hurtBy lists the harm that a stop of a node would do now.
func (mt *Maintenance) hurtBy(state *cluster.State, s *status.Status, node *cluster.Node) []string {
	hurt := status.WhyStuck(s, node.Name)
	for i := range s.Volumes {
		if why := status.NeededForRepair(s, &s.Volumes[i], node.Name); why != "" {
			hurt = append(hurt, "some reads would fail: "+why)
			break
		}
	}
	gone := []string{node.Name}
	for _, m := range s.Nodes {
		if m.Mode == status.ModeMaintenance { // it may stop at any moment
			gone = append(gone, m.Name)
		}
	}
	if slices.Contains(mt.cluster.Voters(), node.ID) && !s.Decides(gone...) {
		why := "the cluster would have no quorum"
		if len(mt.cluster.Voters()) == 1 && len(state.DataNodes()) > 1 {
			why = fmt.Sprintf("the cluster would have no quorum: node %s decides alone (twinsan cluster set quorum "+
				"preferred-node OTHER)", node.Name)
		}
		hurt = append(hurt, why)
	}
	if node.Mode == cluster.ModeEvacuating {
		hurt = append(hurt, "its evacuation ends, and what has not moved stays (twinsan op list)")
	}
	return hurt
}

// DrainNode sends initiators and volumes away from a node, or with drain false lets them come back. It returns when
// that is recorded; the node itself then moves its volumes, which Member.Owns shows. A drain is refused while some
// volume there has no copy in sync on another node that is up and stays.
func (mt *Maintenance) DrainNode(ctx context.Context, name string, drain bool) (*status.Member, error) {
	state, err := mt.find.newest(ctx)
	if err != nil {
		return nil, err
	}
	node := state.NodeNamed(name)
	if node == nil {
		return nil, fmt.Errorf("node %q: %w", name, ErrNotFound)
	}
	if !drain && node.Mode == cluster.ModeMaintenance {
		m, _, err := mt.SetMaintenance(ctx, name, false, false, false) // which ends the drain as well
		return m, err
	}
	if drain {
		s, err := mt.find.Status(ctx)
		if err != nil {
			return nil, err
		}
		if why := status.Stuck(s, name); why != "" {
			return nil, fmt.Errorf("%w: %s", ErrRefused, why)
		}
	}
	if err := mt.cluster.DrainNode(ctx, node.ID, drain); err != nil {
		return nil, err
	}
	s, err := mt.find.Status(ctx)
	if err != nil {
		return nil, err
	}
	for i := range s.Nodes {
		if s.Nodes[i].ID == node.ID {
			return &s.Nodes[i], nil
		}
	}
	return nil, fmt.Errorf("node %q: %w", name, ErrNotFound)
}

// EvacuateNode moves all replicas of a node to other nodes, or to the named one; with stop it ends the evacuation. It
// returns when that is recorded; Member.Replicas then falls to 0. Below cluster.LevelDoors a node without a replica is
// no path to the volume: the call is refused, unless inUse, while hosts are logged in only there.
func (mt *Maintenance) EvacuateNode(ctx context.Context, name, to string, stop, inUse bool) (*status.Member, error) {
	state, err := mt.find.newest(ctx)
	if err != nil {
		return nil, err
	}
	node := state.NodeNamed(name)
	if node == nil {
		return nil, fmt.Errorf("node %q: %w", name, ErrNotFound)
	}
	mode, target := cluster.ModeEvacuating, replication.NodeID(0)
	if stop {
		if node.Mode != cluster.ModeEvacuating {
			return nil, fmt.Errorf("%w: node %s is not being evacuated\n  see: twinsan node show %s", ErrRefused, name,
				name)
		}
		mode = cluster.ModeServing
	} else if to != "" {
		other := state.NodeNamed(to)
		if other == nil {
			return nil, fmt.Errorf("node %q: %w", to, ErrNotFound)
		}
		target = other.ID
	}
	again := node.Mode == cluster.ModeEvacuating
	if !stop && !inUse && !again && node.Role == cluster.RoleData && state.Cluster.FeatureLevel < cluster.LevelDoors {
		if err := mt.cutsOff(ctx, state, node); err != nil {
			return nil, err
		}
	}
	if err := mt.cluster.SetMode(ctx, node.ID, mode, false, target); err != nil {
		return nil, err
	}
	for _, o := range state.Operations {
		if stop && o.Running() && o.From == node.ID {
			if err := mt.cluster.CancelOperation(ctx, o.ID); err != nil {
				mt.log.Info("a move goes on", "operation", o.ID, "err", err)
			}
		}
	}
	return mt.find.member(ctx, name)
}

// cutsOff refuses to take a node's paths away while hosts are logged in to that node only.
func (mt *Maintenance) cutsOff(ctx context.Context, state *cluster.State, node *cluster.Node) error {
	sessions, err := mt.find.everySession(ctx, state, false)
	if err != nil {
		return err
	}
	if only := onlyAt(state, sessions, node.Name); len(only) > 0 {
		return fmt.Errorf("%w: %s would lose their volumes: they are logged in to node %s and to no other\n"+
			"  have them log in to the other nodes first (twinsan connect VOLUME HOST), or go on all the same: "+
			"--in-use",
			ErrRefused, strings.Join(only, ", "), node.Name)
	}
	return nil
}

// CheckReplacement lists the side effects of emptying and removing a node with another one in its place, or returns why
// that is refused. Nothing changes.
func (mt *Maintenance) CheckReplacement(ctx context.Context, name, by string, inUse bool) ([]string, error) {
	state, err := mt.find.newest(ctx)
	if err != nil {
		return nil, err
	}
	node, other := state.NodeNamed(name), state.NodeNamed(by)
	switch {
	case node == nil:
		return nil, fmt.Errorf("node %q: %w", name, ErrNotFound)
	case other == nil:
		return nil, fmt.Errorf("node %q: %w", by, ErrNotFound)
	case node.ID == mt.cluster.Self():
		return nil, removesItself(name)
	}
	if err := mt.cluster.MayEvacuate(node.ID, other.ID); err != nil {
		return nil, err
	}
	s, err := mt.find.Status(ctx)
	if err != nil {
		return nil, err
	}
	if m := status.MemberNamed(s, name); !inUse && m != nil && m.State != status.NodeDown {
		if err := mt.cutsOff(ctx, state, node); err != nil {
			return nil, err
		}
	}
	wanted := *node
	wanted.EvacuateTo = other.ID
	var effects, stay []string
	for _, v := range state.Volumes {
		here := func(r replication.Replica) bool { return r.Node == node.ID }
		if v.Record.Deleted || !slices.ContainsFunc(v.Record.Replicas, here) || status.Leaving(state, v.ID, node.ID) {
			continue
		}
		if to, why := status.Refuge(state, s, v, &wanted); to == nil {
			stay = append(stay, fmt.Sprintf("volume %s cannot leave node %s: %s", v.Name, name, why))
		} else if to.ID != other.ID {
			effects = append(effects,
				fmt.Sprintf("the copy of volume %s goes to node %s: node %s has one", v.Name, to.Name, by))
		}
	}
	if len(stay) > 0 {
		more := ""
		if len(stay) > 1 {
			more = fmt.Sprintf("; and %d more", len(stay)-1)
		}
		return nil, fmt.Errorf("%w: %s%s\n  let another node join (twinsan cluster token create), "+
			"or let these volumes have a copy less: twinsan volume replica remove VOLUME %s",
			ErrRefused, stay[0], more, name)
	}
	return effects, nil
}

func removesItself(name string) error {
	return fmt.Errorf("%w: node %s cannot remove itself: ask another one: --api", ErrRefused, name)
}

// onlyAt returns the initiators that see a volume and are logged in to one node only.
func onlyAt(state *cluster.State, sessions []status.Session, node string) (only []string) {
	for _, s := range sessions {
		is := func(name string) bool { return strings.EqualFold(name, s.Initiator) }
		seesAny := slices.ContainsFunc(state.Volumes, func(v *cluster.Volume) bool {
			return sees(state, v, s.Initiator)
		})
		elsewhere := slices.ContainsFunc(sessions, func(o status.Session) bool {
			return o.Node != node && is(o.Initiator)
		})
		if s.Node == node && seesAny && !elsewhere && !slices.ContainsFunc(only, is) {
			only = append(only, s.Initiator)
		}
	}
	return only
}

// evictMax is how long to wait until the cluster goes on without a removed or dead node.
const evictMax = 10 * time.Second

// RemoveNode takes a node out of the cluster for good. The node must hold no replica; with lost it may, if it does not
// answer and will never come back. RemoveNode never gives up the last good copy of a volume, nor, unless inUse, the
// only node that some host is logged in to. With dryRun nothing changes. It returns the side effects in words.
func (mt *Maintenance) RemoveNode(ctx context.Context, name string, lost, inUse, dryRun bool) ([]string, error) {
	state, err := mt.find.newest(ctx)
	if err != nil {
		return nil, err
	}
	node := state.NodeNamed(name)
	if node == nil {
		return nil, fmt.Errorf("node %q: %w", name, ErrNotFound)
	}
	s, err := mt.find.Status(ctx)
	if err != nil {
		return nil, err
	}
	m := status.MemberNamed(s, name)
	var effects, held, anew []string
	for _, v := range s.Volumes {
		at := slices.IndexFunc(v.Replicas, func(r status.Replica) bool { return r.Node == name })
		if at < 0 || v.State == status.VolumeDeleting {
			continue
		}
		known := state.Volume(v.ID)
		if known == nil {
			return nil, fmt.Errorf("volume %s has just been made, try again: %w", v.Name, ErrNotReady)
		}
		held = append(held, v.Name)
		good := slices.ContainsFunc(v.Replicas, func(r status.Replica) bool {
			return r.Node != name && r.State == status.ReplicaInSync
		})
		// A running node can hand it on: see below.
		if known.Record.Has(node.ID) && !good && (m == nil || m.State == status.NodeDown) {
			return nil, fmt.Errorf("%w: node %s has the last good copy of volume %s\n  start the node; or, when it "+
				"is lost: twinsan volume promote %s --node NODE --force, or delete the volume", ErrRefused, name,
				v.Name, v.Name)
		}
		effects = append(effects, fmt.Sprintf("volume %s loses its copy there", v.Name))
		if to, _ := status.Refuge(state, s, known, node); to != nil && !status.Leaving(state, v.ID, node.ID) {
			anew = append(anew, v.Name)
		}
	}
	switch {
	case len(held) > 0 && m != nil && m.State != status.NodeDown:
		return nil, fmt.Errorf("%w: node %s has replicas of %s\n  move them first: twinsan node evacuate %s",
			ErrRefused, name, strings.Join(held, ", "), name)
	case len(held) > 0 && !lost:
		return nil, fmt.Errorf("%w: node %s does not answer and has replicas of %s\n  when it will never come "+
			"back: --lost", ErrRefused, name, strings.Join(held, ", "))
	case len(anew) > 0:
		return nil, fmt.Errorf("%w: %s would have one copy less for good, and other nodes have room for it\n  have "+
			"new copies made first: twinsan node evacuate %s --wait", ErrRefused, strings.Join(anew, ", "), name)
	case node.ID == mt.cluster.Self():
		return nil, removesItself(name)
	}
	if !inUse && node.Role == cluster.RoleData && m != nil && m.State != status.NodeDown {
		if err := mt.cutsOff(ctx, state, node); err != nil {
			return nil, err
		}
	}
	if node.Role == cluster.RoleWitness && len(state.DataNodes()) == 2 {
		effects = append(effects, "without a witness one of the two nodes decides alone")
	}
	destroyed, owned := deletedOn(state, node.ID)
	effects = append(effects, destroyed...)
	if dryRun {
		return effects, nil
	}
	return effects, mt.evict(ctx, node, m, len(held) > 0 || owned)
}

// evict removes a node. With waits it tries again while that is refused: the owners drop a dead member from their
// in-sync sets within seconds, and other nodes take over what it owned.
func (mt *Maintenance) evict(ctx context.Context, node *cluster.Node, m *status.Member, waits bool) error {
	end := time.Now().Add(evictMax)
	for {
		err := mt.cluster.RemoveNode(ctx, node.ID)
		if err == nil && m != nil && m.State != status.NodeDown {
			err = mt.voteless(ctx, node)
		}
		if !errors.Is(err, ErrRefused) || !waits || time.Now().After(end) {
			return err
		}
		select {
		case <-time.After(200 * time.Millisecond):
		case <-ctx.Done():
			return err
		}
	}
}

// voteless waits until a removed node that still runs has no vote any more: the other nodes may need its vote until
// then.
func (mt *Maintenance) voteless(ctx context.Context, node *cluster.Node) error {
	end := time.Now().Add(evictMax)
	for slices.Contains(mt.cluster.Voters(), node.ID) {
		select {
		case <-time.After(50 * time.Millisecond):
		case <-ctx.Done():
			end = time.Time{}
		}
		if time.Now().After(end) {
			return fmt.Errorf("node %s is removed, and has a vote still: let it run until the other nodes are up: "+
				"twinsan node list", node.Name)
		}
	}
	return nil
}
