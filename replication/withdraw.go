package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/replication/reign"
)

// A node whose store has failed does not know what its copies contain, and cannot know what the others
// have acknowledged since (M10). So it withdraws: from that moment on it serves, acknowledges, grants
// and proposes nothing, and its process ends. So the other nodes keep every good copy. If the node was
// an owner it falls silent, and a member of the in-sync set takes over, at the latest when the leases
// have run out (M2). If it had a replica it reports the failure and is struck at once (M1).

// storeFailed withdraws this node and makes its process end.
func (n *Node) storeFailed(err error) {
	if n.failed.Swap(true) {
		return
	}
	n.log.Error("the store failed, this node withdraws", "err", err)
	n.cfg.Fatal(err)
	n.withdraw("the store of this node has failed")
}

// Withdraw completes every request and ends this node's part in all volumes, for good: its process is
// about to end, and something in it may have failed. Later requests fail with ErrUnavailable. Requests
// that were forwarded to an owner on another node are still answered. It does not wait; call Close
// after it.
func (n *Node) Withdraw(reason string) {
	if !n.failed.Swap(true) {
		n.withdraw(reason)
	}
}

// withdraw is called once, with failed set.
func (n *Node) withdraw(reason string) {
	n.mu.Lock() // a volume that is created later sees failed
	volumes := *n.volumes.Load()
	n.mu.Unlock()
	for _, v := range volumes {
		v.withdraw()
	}
	n.sendInbound()
	n.cfg.DropSessions(0, reason) // before shut, so that initiators repeat their commands on another path
	for _, v := range volumes {
		v.sessions.end()
		v.shut(ErrUnavailable)
	}
}

// withdraw ends this node's part in the volume. shut completes the requests under way, after the
// sessions were dropped.
func (v *Volume) withdraw() {
	v.sessions.begin()
	v.mu.Lock()
	defer v.mu.Unlock()
	switch v.g.Role() {
	case Unknown, Stale, Standby: // the owner may know earlier than this node that the replica counts
		if v.copy.ackTo != nil {
			v.refuse(v.copy.ackTo) // tell the owner, so that it need not wait for our silence
		}
	}
	v.g.Withdraw()
	v.publish()
}

// takesPart returns true if this node may propose changes of the record, and acknowledge operations
// (M10). It asks the store, which may have failed a moment ago without any operation reporting it.
func (n *Node) takesPart() bool {
	if err := n.pool.Failure(); err != nil {
		n.storeFailed(err)
	}
	return !n.failed.Load()
}

// shut completes all requests and ends all work of a volume that is deleted, or whose node closes.
func (v *Volume) shut(err volumeError) {
	v.mu.Lock()
	v.gone = err
	if v.owner.endActivation != nil {
		v.owner.endActivation()
	}
	fail := v.demote("")
	v.dropBlocked()
	held := v.door.held
	v.door.held = nil
	v.publish()
	v.still.Broadcast()
	v.mu.Unlock()
	fail()
	for _, h := range held {
		endRequest(h.r, err)
	}
	v.node.sendAnswers()
}

// Leave takes this node's copy out of the in-sync set before a planned stop. Then the owner does not
// wait for it, not even for the time that it takes to notice the end of this process (M1). Leave does
// nothing if this node owns the volume or is not in sync. Later a resync brings the copy up to date.
func (v *Volume) Leave(ctx context.Context) error {
	for {
		v.mu.Lock()
		rec, gone := *v.g.Record(), v.gone
		busy := v.g.Undecided() != nil
		v.mu.Unlock()
		self := v.node.self
		if gone != nil || rec.Owner == self || !rec.Has(self) || rec.Deleted {
			return nil
		}
		if !busy && v.node.takesPart() {
			isr := slices.DeleteFunc(slices.Clone(rec.InSync), func(n NodeID) bool { return n == self })
			now, err := v.node.cfg.Control.Propose(ctx, Change{
				Volume: v.id, Expect: rec.Epoch, Owner: rec.Owner, InSync: isr, By: self,
				Reason: "it is stopped on purpose",
			})
			if err == nil || errors.Is(err, ErrConflict) && now.Volume != 0 {
				at := v.node.now()
				v.event(func(g *reign.Machine) { g.Recorded(at, now, g.Fit()) })
			} else if !errors.Is(err, ErrConflict) {
				return fmt.Errorf("leave the in-sync set: %w", err)
			}
			if err == nil {
				return nil
			}
		}
		if !pause(ctx, v.node.timing.Beacon/4) {
			return fmt.Errorf("leave the in-sync set: %w", ctx.Err())
		}
	}
}
