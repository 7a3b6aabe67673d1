package replication

import (
	"context"
	"fmt"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// numbers returns true if this node may assign numbers to operations at any moment. Then it must not
// report its position to another owner (W2). Called with mu.
func (v *Volume) numbers() bool {
	return v.g.Role() == Activating || v.g.Role() == Active && !(v.leaving && v.owner.idle(&v.locks))
}

// promise makes this replica refuse all epochs below e from now on, durably (W2, M3). It returns the
// replica's position, which includes everything received before.
func (v *Volume) promise(ctx context.Context, l *link.Link, e vol.Epoch) (pos wire.Position, err error) {
	v.mu.Lock()
	if e > v.g.Promised() && v.numbers() {
		v.mu.Unlock()
		v.register.reread() // another node owns the volume by now, and this one has not learned of it yet
		v.mu.Lock()
	}
	if e < v.g.Promised() {
		v.mu.Unlock()
		return pos, link.ErrStale
	}
	if v.numbers() {
		v.mu.Unlock()
		return pos, fmt.Errorf("node %d still acts as the owner", v.node.self)
	}
	if v.localCopy() == nil {
		v.mu.Unlock()
		if v.copy.placing.lost.Load() != 0 { // the copy is lost: the owner need not wait for it (B4)
			return wire.Position{Inconsistent: true}, nil
		}
		return pos, link.ErrAbsent
	}
	v.g.Promise(e) // from now on operations and beacons of older epochs are refused
	v.copy.ackTo = l
	v.dropBlocked()
	v.mu.Unlock()
	v.copy.filling.begin()
	err = v.hush(func(c Copy) error {
		v.takeOrigin(ctx, c)
		if err := v.regrow(ctx, c); err != nil { // a rollback of our own reign may have left the copy smaller
			return err
		}
		m := c.Meta()
		if m.Promised < e {
			m.Promised = e
			if err := c.SetMeta(ctx, m); err != nil {
				return err
			}
		}
		v.mu.Lock()
		if v.g.Promised() > e { // and this node may own the volume by now
			v.mu.Unlock()
			return link.ErrStale
		}
		v.dropBlocked()      // received meanwhile: the owner may still send on a stream that it has not closed
		v.copy.refused = nil // not before the store has come to the last operation behind the refused one
		v.local = m.Durable.Seq
		v.next = v.local + 1
		if v.state.isDoor() {
			v.state.reopened(m.State) // the copy is about to be filled and may be empty
		} else {
			v.state.note(m.State, false) // perhaps from an unacknowledged operation of our own reign
		}
		pos = positionOf(v.id, c, v.g)
		v.mu.Unlock()
		v.state.announce()
		return nil
	})
	return pos, err
}

// position returns the position of this replica. If the owner asks on a new link, the stream continues
// there and the old link's stream ends.
func (v *Volume) position(l *link.Link) (wire.Position, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	c := v.localCopy()
	if c == nil || v.gone != nil {
		return wire.Position{}, false
	}
	// An earlier owner that is back does not get the stream again: its successor has our promise, even
	// if the new record has not come yet.
	succeeded := v.g.Promised() > v.g.Record().Epoch && v.copy.ackTo != nil && v.copy.ackTo.Peer != l.Peer
	// The node that has our promise is the owner, even if the record has not come yet (perform).
	again := v.copy.ackTo != nil && v.copy.ackTo.Peer == l.Peer
	if again || v.g.Record().Owner == l.Peer && !succeeded {
		v.copy.ackTo = l
		v.dropBlocked()
	}
	return positionOf(v.id, c, v.g), true
}

// positionOf returns the position of a replica.
func positionOf(id vol.ID, c Copy, g *reign.Machine) wire.Position {
	m := c.Meta()
	return wire.Position{
		Volume: uint64(id), Replica: m.Replica, Promised: max(m.Promised, g.Promised()), Durable: m.Durable,
		SyncFrom: m.SyncFrom, Inconsistent: m.Inconsistent || g.Forgot(g.Record(), m.Durable), EpochLog: m.EpochLog,
	}
}

// hush stops the stream, waits until everything received before is durable, calls f without the mutex,
// and lets the stream continue. f may change the copy's Meta. A position that f reads is final (M3).
func (v *Volume) hush(f func(c Copy) error) error {
	v.mu.Lock()
	for v.copy.frozen && v.gone == nil {
		v.still.Wait()
	}
	v.copy.frozen = true
	var err error
	err = v.awaitStore()
	v.mu.Unlock()
	c := v.localCopy()
	if c == nil && err == nil {
		err = link.ErrAbsent
	}
	if err == nil {
		err = f(c)
	}
	v.thaw()
	return err
}

// awaitStore waits until the store has finished everything that was appended for this volume. Called with
// mu.
func (v *Volume) awaitStore() error {
	for v.open > 0 && v.gone == nil && !v.node.failed.Load() {
		v.mu.Unlock()
		v.node.pool.Kick()
		v.mu.Lock()
		if v.open > 0 {
			v.still.Wait()
		}
	}
	if v.gone != nil {
		return ErrUnavailable
	}
	if v.node.failed.Load() {
		return fmt.Errorf("the store of node %d failed", v.node.self)
	}
	return nil
}

// thaw lets a frozen stream continue.
func (v *Volume) thaw() {
	v.mu.Lock()
	v.copy.frozen = false
	v.unblock()
	v.still.Broadcast()
	v.mu.Unlock()
	v.node.pool.Kick()
}

// rolledBack lets the stream of a replica continue when a rollback has succeeded or failed. Until then nothing is
// appended, because the copy may be too small.
func (v *Volume) rolledBack() {
	c := v.localCopy()
	if c != nil {
		if err := v.regrow(v.node.ctx, c); err != nil && v.node.ctx.Err() == nil {
			v.log.Error("cannot grow the local copy after a rollback, the replica will be filled again", "err", err)
			v.mu.Lock()
			if v.copy.ackTo != nil {
				v.dropBlocked()
				v.refuse(v.copy.ackTo)
			}
			v.mu.Unlock()
		}
	}
	v.thaw()
}
