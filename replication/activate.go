package replication

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// activation makes a node the owner of a volume that the record gives to it (M3).
type activation struct {
	site
	of        activated
	filling   *filling
	fallbacks *fallbacks
	register  *register
	state     *orderedState
	epoch     vol.Epoch
	blocks    uint64                                // of the volume, in the record of the epoch
	resync    func(to NodeID, l *link.Link) *resync // to make a replica equal
}

// activated is what an activation needs of the volume.
type activated interface {
	localCopy() Copy
	event(f func(g *reign.Machine))
	hush(f func(c Copy) error) error
	grow(c Copy, blocks uint64) error
	regrow(ctx context.Context, c Copy) error
	// forget drops everything in flight, and operations of an earlier owner that are not in the store
	// yet.
	forget()
	// wholeAgain tells the membership that this copy counts, after it was promoted in the middle of a
	// resync.
	wholeAgain()
	// inSyncOthers lists the other members of the in-sync set; ok is false when the epoch is over.
	inSyncOthers(epoch vol.Epoch) ([]NodeID, bool)
	// turnTo notes which node the activation waits for next, and whether the one before did its part.
	turnTo(epoch vol.Epoch, next NodeID, well bool)
	// cedes returns true while this node's proposal of another owner is undecided.
	cedes() bool
	// openEpoch appends the EPOCH operation on all copies; the node serves when it is durable there.
	openEpoch(ctx context.Context, epoch vol.Epoch, last vol.Seq)
}

// activateEvery is the pause after an attempt that failed.
const activateEvery = 500 * time.Millisecond

// run activates, not before at, and tries again until ctx ends. If this node's copy fails it meanwhile, another member
// gets the volume (M3).
func (a *activation) run(ctx context.Context, at Instant) {
	// L2, checked again here, whatever was believed before (M7).
	for a.now() < at {
		if !pause(ctx, 20*time.Millisecond) {
			return
		}
	}
	for told := false; ; told = true {
		err := a.attempt(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		if !told {
			a.log.Error("cannot become owner", "epoch", a.epoch, "err", err)
			a.tell(levelError, "activation-failed", "this node is recorded as owner and cannot serve: %v", err)
		}
		if !pause(ctx, activateEvery) {
			return
		}
		now := a.now()
		a.of.event(func(g *reign.Machine) {
			if g.Record().Epoch == a.epoch {
				g.Pass(now)
			}
		})
	}
}

// attempt makes every in-sync copy equal to this node's and opens the epoch on all of them. Only then does
// this node serve, reads too (M3). Everything in its log counts as committed. So a write that was never
// acknowledged is in every copy if it is in this log, else in none.
func (a *activation) attempt(ctx context.Context) error {
	if a.of.localCopy() == nil {
		return errors.New("no local copy")
	}
	a.of.forget()
	a.of.turnTo(a.epoch, a.self, false)
	m, err := a.readyOwn(ctx)
	if err != nil {
		return err
	}
	a.state.inForce(m.State) // everything in the log counts as committed, the ordered state too
	if equal, err := a.equalizeAll(ctx, m); !equal {
		return err
	}
	if m.SyncFrom != (vol.OpID{}) {
		if err := a.noteEqual(ctx); err != nil {
			return err
		}
	}
	if a.fallbacks.kept.Load() {
		a.fallbacks.drop()
	}
	for a.of.cedes() { // the other node would wait for no lease of ours (M6, M7)
		if !pause(ctx, 20*time.Millisecond) {
			return ctx.Err()
		}
	}
	a.of.openEpoch(ctx, a.epoch, m.Durable.Seq)
	return nil
}

// readyOwn makes this node's copy the one that the others are compared with, and has it promise the
// epoch. It returns the copy's Meta, which no call of an earlier owner changes any more.
func (a *activation) readyOwn(ctx context.Context) (m lsfs.Meta, err error) {
	// Calls from the owner of an earlier epoch may still be running. They must not store a chunk over
	// what this node writes (Y4), nor write back a Meta that they read before its promise (W2).
	a.filling.begin()
	err = a.of.hush(func(c Copy) error {
		if err := a.of.regrow(ctx, c); err != nil { // after a rollback that this node applied as a replica
			return err
		}
		// The record may have come as the answer to a proposal, before the new size in it was applied. The old owner
		// may have written to the new part, and only chunks of this copy are compared (Y1).
		if err := a.of.grow(c, a.blocks); err != nil {
			return err
		}
		m = c.Meta()
		back, x := false, a.fallbacks.halfway(m)
		if m.Inconsistent || x != nil {
			var err error
			if back, err = a.fallbacks.restore(ctx, c); err != nil {
				return err
			}
		}
		if x != nil {
			m.Durable = x.Point() // C7: going back has no number in the stream, no other copy has it
		}
		if !back && !m.Inconsistent && m.Promised >= a.epoch {
			return nil
		}
		m.Promised = max(m.Promised, a.epoch)
		if m.Inconsistent {
			// Only a forced promotion makes an owner of such a copy (B3). From now on the volume is
			// what it was before the resync if a fallback exists, else the mixture.
			a.log.Warn("this copy was promoted in the middle of a resync", "from", m.SyncFrom.Seq, "fallback", back)
			m.Durable = c.Meta().Durable
			m.Inconsistent, m.SyncFrom = false, vol.OpID{}
		}
		if err := c.SetMeta(ctx, m); err != nil {
			return err
		}
		a.of.wholeAgain()
		return nil
	})
	return m, err
}

// equalizeAll makes the other copies in sync equal to this node's, or yields to a newer one (M3). It tries again
// until all are equal or struck. equal is false if ctx ends or the reign is over.
func (a *activation) equalizeAll(ctx context.Context, m lsfs.Meta) (equal bool, err error) {
	failingSince := map[NodeID]Instant{}
	for {
		others, ok := a.of.inSyncOthers(a.epoch)
		if !ok {
			return false, nil // the record moved on; its event starts another activation
		}
		stands := a.promises(ctx, others, a.epoch)
		if ahead := longest(stands, m.Durable); ahead != 0 && len(stands) == len(others) {
			a.yield(ahead, a.epoch)
		} else if len(stands) == len(others) {
			did := a.inTurn(a.epoch, others, "replica is not equal yet", func(peer NodeID) error {
				err := a.equalize(ctx, peer, stands[peer], a.epoch, m)
				switch since, failing := failingSince[peer]; {
				case err == nil:
					delete(failingSince, peer)
				case unread(err):
					a.resign(err)
				case !failing:
					failingSince[peer] = a.now()
				case since.After(a.timing.Stall) < a.now():
					a.strike(peer)
				}
				return err
			})
			if did == len(others) {
				return true, nil
			}
		}
		if !pause(ctx, 100*time.Millisecond) {
			return false, ctx.Err()
		}
	}
}

// noteEqual removes the mark that this node's copy differs from the others since some operation.
func (a *activation) noteEqual(ctx context.Context) error {
	a.of.turnTo(a.epoch, a.self, false)
	err := a.of.hush(func(c Copy) error {
		if err := ctx.Err(); err != nil {
			return err // deposed: the copy may have promised a later epoch by now (W2)
		}
		m := c.Meta()
		m.SyncFrom = vol.OpID{}
		return c.SetMeta(ctx, m)
	})
	if err == nil {
		a.of.turnTo(a.epoch, 0, false)
	}
	return err
}

// promises asks the other members of the in-sync set for their promise and for their position. Members
// that did not promise are missing in the result.
func (a *activation) promises(ctx context.Context, others []NodeID, epoch vol.Epoch) map[NodeID]wire.Position {
	stands := make(map[NodeID]wire.Position, len(others))
	a.inTurn(epoch, others, "replica does not promise yet", func(peer NodeID) error {
		pos, err := a.promiseOf(ctx, peer, epoch)
		if err == nil {
			stands[peer] = pos
		}
		return err
	})
	return stands
}

// inTurn calls ask for one replica after the other and counts the successes. It logs each failed call with the text
// failure.
func (a *activation) inTurn(epoch vol.Epoch, others []NodeID, failure string, ask func(NodeID) error) (did int) {
	well := false
	for _, peer := range others {
		a.of.turnTo(epoch, peer, well)
		err := ask(peer)
		if well = err == nil; well {
			did++
		} else {
			a.log.Info(failure, "peer", peer, "err", err)
		}
	}
	a.of.turnTo(epoch, 0, well)
	return did
}

func (a *activation) promiseOf(ctx context.Context, peer NodeID, epoch vol.Epoch) (pos wire.Position, err error) {
	l := a.linkTo(peer)
	if l == nil {
		return pos, errors.New("no link")
	}
	r, err := l.Call(wire.Header{Volume: uint64(a.id), Epoch: uint64(epoch)}, wire.Promise, nil, nil, ctx.Done())
	if err != nil {
		if errors.Is(err, link.ErrStale) {
			a.spawn(a.register.reread)
		}
		return pos, err
	}
	if pos, err = wire.DecodePosition(r.Meta); err != nil {
		return pos, err
	}
	if pos.Inconsistent {
		now := a.now()
		a.of.event(func(g *reign.Machine) { g.Broken(now, peer) })
		return pos, errors.New("the replica is inconsistent")
	}
	return pos, nil
}

// longest returns the replica whose log is longer than ours and all others; 0: ours is the longest.
func longest(stands map[NodeID]wire.Position, ours vol.OpID) (ahead NodeID) {
	best := ours
	for _, peer := range slices.Sorted(maps.Keys(stands)) {
		if end := stands[peer].Durable; best.Before(end) {
			best, ahead = end, peer
		}
	}
	return ahead
}

// yield gives the volume to the replica with the longest log, before anybody is served (M3). Mostly its
// surplus was never acknowledged, and keeping it does no harm. But when our own copy has become older
// (a restored disk, B4), the surplus was acknowledged to hosts and must not be lost.
func (a *activation) yield(to NodeID, epoch vol.Epoch) {
	now := a.now()
	a.of.event(func(g *reign.Machine) {
		if g.Record().Epoch == epoch && g.Yield(now, to) {
			a.log.Info("another copy is newer and owns the volume", "peer", to, "epoch", epoch)
		}
	})
}

// resign leaves the volume to the other members, as if this node had died (M3). Without that nobody would serve it.
// Striking the others would end the wait too, but leave hosts with the damaged copy.
func (a *activation) resign(cause error) {
	now, proposed := a.now(), false
	a.of.event(func(g *reign.Machine) { proposed = g.Record().Epoch == a.epoch && g.Resign(now) })
	if proposed {
		a.tell(levelError, "activation-failed", "this node's copy is damaged, so another node takes over: %v", cause)
	}
}

// strike gives up a replica that cannot be made equal, for example because its pool is full (M3). It answers each
// attempt, so M1 does not take it for stuck. It has promised and its log is no longer than ours, so nothing is lost.
func (a *activation) strike(peer NodeID) {
	now := a.now()
	a.of.event(func(g *reign.Machine) {
		if g.Record().Epoch == a.epoch {
			g.Broken(now, peer)
		}
	})
}

// equalize makes the content of a replica that has promised equal to ours (M3).
func (a *activation) equalize(ctx context.Context, peer NodeID, pos wire.Position, epoch vol.Epoch, m lsfs.Meta) error {
	l, c := a.linkTo(peer), a.of.localCopy()
	if l == nil || c == nil {
		return errors.New("no link")
	}
	// a copy whose change was interrupted may end with the same operation and still differ
	finished := pos.SyncFrom == (vol.OpID{}) && m.SyncFrom == (vol.OpID{})
	if finished && pos.Durable == m.Durable && lastEpoch(pos.EpochLog) == lastEpoch(m.EpochLog) {
		return nil
	}
	s := a.resync(peer, l)
	s.ctx, s.cancel = context.WithCancel(ctx)
	defer s.cancel()
	return s.level(c, pos, m)
}
