package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/transfer"
)

// fenced is a volume that takes requests until it is fenced again. A node that fills a volume may be suspended while
// another one goes on, and a host begins to use the volume; later writes of the first node must have no effect. No
// clock can tell a node that it was suspended. So a node that fills a volume
//
//  1. fences it,
//  2. asks the quorum whether the volume is still its to fill,
//  3. writes only through this fenced volume.
//
// The next node fences the volume after the quorum has given the work to it, and writes only then.
type fenced struct {
	transfer.Volume
	state replication.StateID
}

// fence gives the ordered state of a volume a new name, and its old value. Requests that name the old one are refused
// at their turn, whichever node has them. patience is that of transfer.Ask.
func fence(ctx context.Context, v transfer.Volume, kick func(), patience time.Duration) (fenced, error) {
	for {
		now := replication.Request{Op: replication.OpReadState}
		if err := transfer.Ask(ctx, v, kick, &now, patience); err != nil {
			return fenced{}, err
		}
		next := replication.Request{Op: replication.OpState, State: now.State, Data: now.Value}
		if err := transfer.Ask(ctx, v, kick, &next, patience); !errors.Is(err, replication.ErrStateMoved) {
			return fenced{v, next.State}, err
		}
	}
}

var errFenced = fmt.Errorf("%w: another node goes on with this volume", ErrRefused)

// Submit implements transfer.Volume.
func (f fenced) Submit(r *replication.Request) {
	r.State, r.Recheck = f.state, func(*replication.Request) error { return errFenced }
	f.Volume.Submit(r)
}
