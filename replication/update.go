package replication

import (
	"maps"
	"slices"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/vol"
)

// Update applies the recorded state, in the order of the raft log: all volumes, the deleted ones with
// Deleted set, and all data nodes. It creates, resizes and deletes local copies before it returns,
// which may take I/O.
func (n *Node) Update(records []Record, nodes []NodeID) {
	n.mu.Lock()
	peers := maps.Clone(*n.peers.Load())
	var dialers []*dialer
	for _, id := range nodes {
		if id != n.self && peers[id] == nil {
			peers[id] = newPeer(id)
			dialers = append(dialers, &dialer{peer: peers[id], node: n})
		}
	}
	for id, p := range peers {
		if !slices.Contains(nodes, id) {
			p.stop()
			delete(peers, id)
		}
	}
	n.peers.Store(&peers)

	volumes := maps.Clone(*n.volumes.Load())
	seen := map[vol.ID]bool{}
	var gone []*Volume
	for _, rec := range records {
		if rec.Deleted {
			continue
		}
		seen[rec.Volume] = true
		if volumes[rec.Volume] == nil {
			volumes[rec.Volume] = newVolume(n, rec)
		}
	}
	for id, v := range volumes {
		if !seen[id] {
			delete(volumes, id)
			gone = append(gone, v)
		}
	}
	n.volumes.Store(&volumes)
	for _, d := range dialers {
		n.spawn(d.run) // not earlier: only the answer to its greeting tells a volume that the peer has no copy (B2)
	}
	n.mu.Unlock()

	for _, v := range gone {
		v.shut(ErrDeleted)
	}
	for _, rec := range records {
		if !rec.Deleted {
			v := volumes[rec.Volume]
			v.copy.placing.mu.Lock()
			v.follow(rec)
			v.copy.placing.mu.Unlock()
		}
	}
	n.noteWhole()
	n.start.found.Do(func() { close(n.start.looked) })
	// A copy is deleted only when a record says that the volume is deleted or placed elsewhere. A copy
	// without a record stays: a cluster state that is older than the pool must never cost data (M8).
	for _, rec := range records {
		placed := slices.ContainsFunc(rec.Replicas, func(r Replica) bool { return r.Node == n.self })
		if (rec.Deleted || !placed) && n.pool.Copy(rec.Volume) != nil {
			if err := n.pool.DeleteCopy(n.ctx, rec.Volume); err != nil {
				n.log.Error("cannot delete local copy", "volume", rec.Volume, "err", err)
			}
		}
	}
}

func newVolume(n *Node, rec Record) *Volume {
	v := &Volume{node: n, id: rec.Volume, log: n.log.With("volume", rec.Volume)}
	v.membership.begin(n, rec.Volume, &v.policy, v)
	v.space = space{ctx: n.ctx, copy: &v.copy.replica, members: &v.policy.members, peers: &n.peers, works: &n.works,
		refusals: &n.refusals}
	v.writer = writer{node: n, works: &n.works, policy: &v.policy, space: &v.space, of: v,
		stored: oldContent{v.owner.mender.fetch, v.vouched}, inRAM: oldContent{v.owner.mender.tryFetch, v.tryVouched}}
	s := n.site(rec.Volume)
	v.snapshots = snapshots{site: s, of: v, space: &v.space, works: &n.works}
	v.register = register{site: s, control: n.cfg.Control, of: v, may: n.takesPart}
	v.sessions.drop = func(reason string) { n.cfg.DropSessions(rec.Volume, reason) }
	v.copy.sizing = make(chan struct{}, 1)
	v.copy.fallbacks.site, v.copy.fallbacks.size = s, v
	v.missed.room, v.missed.noted = &n.missedRoom, n.notes.book != nil
	v.copy.filling.site, v.copy.filling.of, v.copy.filling.fallbacks = s, v, &v.copy.fallbacks
	v.copy.filling.missed, v.copy.filling.aside = &v.missed, aside{v}
	v.door.route, v.door.redirect = v.route, v.redirect
	v.door.long.flood = &n.forwards.flood
	v.door.long.line.Init()
	v.owner.mender = mender{site: s, of: v, aside: aside{v}, policy: &v.policy, reducers: &n.reducers}
	v.owner.mender.givenUp.site, v.owner.flight.long.flood = s, &n.works.flood
	v.owner.retiredAt = reign.Never
	v.owner.syncing, v.owner.failing = map[NodeID]*resyncState{}, map[NodeID]failing{}
	v.owner.unfinished, v.owner.suspended = map[NodeID]*unfinished{}, map[*link.Link][]*work{}
	o := &v.state
	o.site, o.of, o.member, o.sessions = s, v, &v.membership, &v.sessions
	o.space, o.works, o.peers, o.doors, o.send = &v.space, &n.works, &n.peers, &n.doors, n.Kick
	o.known.Store(&stated{})
	v.size.Store(rec.SizeBytes)
	v.policy.replicas.Store(&rec.Replicas)
	v.policy.members.Store(&rec.InSync)
	if n.failed.Load() {
		v.gone = ErrUnavailable
		v.g.Withdraw()
	}
	return v
}
