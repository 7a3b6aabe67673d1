package cluster

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/vol"
)

// propose commits a command and returns its result. It looks for the leader and
// repeats the command, under one request id, until ctx ends. When it gives up,
// the error is ErrNoQuorum; it is replication.ErrOutcomeUnknown as well unless
// the command certainly was never appended.
func (c *Cluster) propose(ctx context.Context, cmd state.Command) (state.Result, error) {
	env := c.envelope(ctx)
	rand.Read(env.Request[:])
	return c.proposeAs(ctx, env, cmd)
}

func (c *Cluster) proposeAs(ctx context.Context, env state.Envelope, cmd state.Command) (state.Result, error) {
	data, err := state.EncodeCommand(env, cmd)
	if err != nil {
		return state.Result{}, errorf(ErrInvalid, "%v", err)
	}
	if c.id.Role == RoleWitness && !ofWitness(cmd) {
		return state.Result{}, errorf(ErrRefused,
			"%s is a witness and changes nothing: ask a data node, on that machine or with --api HOST:7443", c.id.Name)
	}
	if err := c.awaitLevel(ctx, cmd); err != nil {
		return state.Result{}, err
	}
	if err := c.State().MayAppend(cmd); err != nil {
		return state.Result{}, err
	}
	unknown := false
	for {
		changed := c.leaderChange.wait()
		r, out, err := c.attempt(ctx, data)
		switch {
		case out == outcomeDecided:
			return r, err
		case out == outcomeUnknown:
			unknown = true
		}
		retry := time.NewTimer(retryEvery)
		select {
		case <-changed:
		case <-retry.C:
		case <-ctx.Done():
		case <-c.ctx.Done():
		}
		retry.Stop()
		if ctx.Err() == nil && c.ctx.Err() == nil {
			continue
		}
		why := ErrNoQuorum
		if c.ctx.Err() != nil {
			why = ErrClosed
		}
		if unknown {
			return state.Result{}, fmt.Errorf("%w: %w (%v)", why, replication.ErrOutcomeUnknown, err)
		}
		return state.Result{}, fmt.Errorf("%w (%v)", why, err)
	}
}

// attempt tries once, at the present leader. outcomeDecided with an error means that the leader refused to take the
// command.
func (c *Cluster) attempt(ctx context.Context, data []byte) (state.Result, outcome, error) {
	leader := c.Leader()
	switch leader {
	case 0:
		return state.Result{}, outcomeUnsent, errors.New("no leader is known")
	case c.id.Node:
		return c.applyHere(ctx, data)
	}
	body := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(data)), timeoutMillis(ctx))
	b, sent, err := c.askLeader(ctx, leader, rpcPropose, append(body, data...))
	switch {
	case errors.Is(err, ErrRefused):
		return state.Result{}, outcomeDecided, err
	case err != nil && sent:
		return state.Result{}, outcomeUnknown, err
	case err != nil:
		return state.Result{}, outcomeUnsent, err
	}
	var r state.Result
	if err := state.DecodeMessage(b, &r); err != nil {
		return state.Result{}, outcomeUnknown, fmt.Errorf("answer of the leader: %w", err)
	}
	return r, outcomeDecided, nil
}

// askLeader is call to the node that leads as far as this node knows. It gives up when that changes: a leader that
// hangs does not answer, and the others have elected another one by then.
func (c *Cluster) askLeader(ctx context.Context, leader replication.NodeID, kind byte,
	body []byte) (answer []byte, sent bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel()
	watch.Go(func() {
		defer cancel()
		for ctx.Err() == nil {
			changed := c.leaderChange.wait()
			if c.Leader() != leader {
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	})
	return c.call(ctx, leader, kind, body)
}

// proposeSync is propose for administrators: it turns refusals into errors, and
// returns when this node has applied the command too, so that State shows it.
func (c *Cluster) proposeSync(ctx context.Context, cmd state.Command) (state.Result, error) {
	r, err := c.propose(ctx, cmd)
	return c.settle(ctx, r, err)
}

func (c *Cluster) settle(ctx context.Context, r state.Result, err error) (state.Result, error) {
	if err == nil {
		err = r.Err()
	}
	if err == nil {
		_, err = c.fsm.wait(ctx, r.Index)
	}
	return r, err
}

// proposeOnce is proposeSync with a request id from the caller: repeated calls with one id have the effect of one call.
func (c *Cluster) proposeOnce(ctx context.Context, request string, now time.Time,
	cmd state.Command) (state.Result, error) {
	env := c.envelope(ctx)
	env.Now = now.UTC()
	h := sha256.Sum256(append([]byte{byte(cmd.Kind())}, request...))
	copy(env.Request[:], h[:])
	r, err := c.proposeAs(ctx, env, cmd)
	return c.settle(ctx, r, err)
}

// Propose implements replication.Control. If an earlier attempt has committed the change and a later attempt gets the
// answer, the answer has the present record, which may have changed since.
func (c *Cluster) Propose(ctx context.Context, ch replication.Change) (replication.Record, error) {
	r, err := c.propose(ctx, &state.ChangeRecord{Change: ch})
	if err != nil {
		if !errors.Is(err, replication.ErrOutcomeUnknown) && !errors.Is(err, ErrRefused) &&
			!errors.Is(err, ErrInvalid) {
			// The change was never sent. The interface has no error for that case; this one is safe.
			err = fmt.Errorf("%w: %w", replication.ErrOutcomeUnknown, err)
		}
		return replication.Record{}, err
	}
	return r.Record, r.Err()
}

// Record implements replication.Control.
func (c *Cluster) Record(ctx context.Context, v vol.ID) (replication.Record, error) {
	s, err := c.Sync(ctx)
	if err != nil {
		return replication.Record{}, err
	}
	vol := s.Replicated(v)
	if vol == nil {
		return replication.Record{}, errorf(ErrNotFound, "there is no volume %d", v)
	}
	return vol.Record, nil
}

// Sync returns a state that holds everything that was committed before the call:
// a linearizable read, through the leader and a quorum.
func (c *Cluster) Sync(ctx context.Context) (*State, error) {
	for {
		changed := c.leaderChange.wait()
		i, err := c.readIndex(ctx)
		if err == nil {
			return c.fsm.wait(ctx, i)
		}
		retry := time.NewTimer(retryEvery)
		select {
		case <-changed:
		case <-retry.C:
		case <-ctx.Done():
		case <-c.ctx.Done():
		}
		retry.Stop()
		switch {
		case c.ctx.Err() != nil:
			return nil, ErrClosed
		case ctx.Err() != nil:
			return nil, fmt.Errorf("%w (%v)", ErrNoQuorum, err)
		}
	}
}

func (c *Cluster) readIndex(ctx context.Context) (uint64, error) {
	leader := c.Leader()
	switch leader {
	case 0:
		return 0, errors.New("no leader is known")
	case c.id.Node:
		return c.readIndexHere(ctx)
	}
	b, _, err := c.askLeader(ctx, leader, rpcRead, binary.BigEndian.AppendUint32(nil, timeoutMillis(ctx)))
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, state.ErrEncoding
	}
	return binary.BigEndian.Uint64(b), nil
}

// ofWitness says whether a witness may propose a command.
func ofWitness(cmd state.Command) bool {
	switch cmd.(type) {
	case *state.Start, *state.AddEvent, *state.KeysHeld:
		return true
	}
	return false
}

// awaitLevel waits until this node knows the cluster's level, if the command needs a higher level than 1. A node that
// has just started does not know it. If that node is elected, no other leader refuses the commands that older programs
// cannot read. The start command of a node does not wait: all releases can read it.
func (c *Cluster) awaitLevel(ctx context.Context, x state.Command) error {
	if _, start := x.(*state.Start); start || state.NeedsLevel(x) <= 1 {
		return nil
	}
	err := c.Await(ctx, func(s *State) bool { return s.Cluster.Name != "" })
	if err != nil && !errors.Is(err, ErrClosed) {
		return fmt.Errorf("%w (%v)", ErrNoQuorum, err)
	}
	return err
}
