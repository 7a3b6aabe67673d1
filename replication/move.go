package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/replication/reign"
)

// errChanging: another change of the volume's owner or in-sync set is on its way.
var errChanging = errors.New("the owner or the in-sync set is changing")

// MoveTo gives the volume to another member of its in-sync set (M6). It runs at the owner; other nodes
// return ErrNotOwner. The owner holds new commands, lets operations in flight finish, and has the
// record changed. Then the held commands go to the new owner, and no session is dropped. MoveTo returns
// when the record names the new owner.
//
// If ctx ends before the outcome is known, the volume stays stopped until it is known (M7); the error
// wraps ctx.Err(). After any other error this node serves the volume as before.
func (v *Volume) MoveTo(ctx context.Context, to NodeID) error {
	v.mu.Lock()
	epoch := v.g.Record().Epoch
	f := v.owner.follower(to)
	var err error
	switch {
	case v.g.Role() != Active || v.gone != nil:
		err = fmt.Errorf("%w: ask node %d", ErrNotOwner, v.g.Record().Owner)
	case to == v.node.self:
	case v.leaving || v.g.Undecided() != nil:
		err = errChanging
	case !v.g.Record().Has(to) || f == nil || f.link == nil:
		err = fmt.Errorf("node %d is not in sync or not in reach", to)
	default:
		v.leaving = true
		v.publish()
	}
	started := v.leaving
	v.mu.Unlock()
	if err != nil || to == v.node.self {
		return err
	}
	if !started {
		return errChanging
	}
	began := time.Now()
	if err := v.quiet(ctx); err != nil {
		v.stay()
		return err
	}
	now, proposed := v.node.now(), false
	v.event(func(g *reign.Machine) { proposed = v.leaving && g.Record().Epoch == epoch && g.Cede(now, to) })
	if !proposed {
		v.stay()
		return errChanging
	}
	for {
		v.mu.Lock()
		owner, moved, waiting := v.g.Record().Owner, v.g.Record().Epoch > epoch, v.leaving
		v.mu.Unlock()
		switch {
		case moved && owner == to:
			v.log.Info("moved", "owner", to, "stopped", time.Since(began))
			return nil
		case !waiting:
			return fmt.Errorf("the cluster refused to move the volume to node %d", to)
		}
		if !pause(ctx, time.Millisecond) {
			return fmt.Errorf("whether the volume moves is not known yet: %w", ctx.Err())
		}
	}
}

// idle returns true if no operation is in flight, and no write holds a range or waits for one. Called with mu.
func (o *ownerState) idle(locks *rangeLock) bool { return o.flight.len() == 0 && locks.idle() }

// quiet waits until nothing is in flight. It gives up before hosts would give up their commands.
func (v *Volume) quiet(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, v.node.timing.Drop/2)
	defer cancel()
	for {
		v.node.Kick()
		v.mu.Lock()
		ours, idle := v.leaving, v.owner.idle(&v.locks)
		v.mu.Unlock()
		switch {
		case !ours:
			return ErrNotOwner
		case idle:
			return nil
		}
		if !pause(ctx, time.Millisecond) {
			return fmt.Errorf("wait for operations in flight: %w", ctx.Err())
		}
	}
}

// stay lets this node serve again after a move that was not proposed.
func (v *Volume) stay() {
	v.event(func(g *reign.Machine) {
		if g.Role() == Active && !g.Cedes() {
			v.leaving = false
		}
	})
	v.retryHeld()
}
