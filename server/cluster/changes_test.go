package cluster

import (
	"context"
	"encoding/binary"
	"testing"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/server/cluster/state"
)

// alone is a quorum of one state machine: no node, no log, no network.
type alone struct {
	m *state.Machine
	n uint64
}

func newAlone(t testing.TB) *alone {
	a := &alone{m: state.NewMachine(new(State))}
	if _, err := a.proposeSync(t.Context(), founding()); err != nil {
		t.Fatal(err)
	}
	return a
}

// founding is the first command of a cluster with the data node a.
func founding() *state.Init {
	return &state.Init{Cluster: ClusterInfo{Name: "lab", UUID: uuid.UUID{1}, Created: today, FeatureLevel: FeatureLevel},
		Node: Node{ID: 1, Name: "a", Role: RoleData, Addresses: Addresses{Sync: "10.0.0.1:7"}, Joined: today}}
}

var today = time.Date(2026, 11, 21, 12, 0, 0, 0, time.UTC)

func (a *alone) State() *State                        { return a.m.State }
func (a *alone) Sync(context.Context) (*State, error) { return a.m.State, nil }

func (a *alone) proposeSync(_ context.Context, x state.Command) (state.Result, error) {
	a.n++
	env := state.Envelope{Now: today, By: 1}
	binary.BigEndian.PutUint64(env.Request[:], a.n)
	data, err := state.EncodeCommand(env, x)
	if err != nil {
		return state.Result{}, err
	}
	r, err := a.m.Apply(a.n, data)
	if err != nil {
		return r, err
	}
	return r, r.Err()
}

func (a *alone) proposeOnce(ctx context.Context, _ string, _ time.Time, x state.Command) (state.Result, error) {
	return a.proposeSync(ctx, x)
}

// changesAlone has the operations of administrators on a state machine.
func changesAlone(t *testing.T) (*Changes, *alone) {
	seals := []seal.Key{seal.NewKey()}
	keys := &keyring{}
	keys.seals.Store(&seals)
	a := newAlone(t)
	return &Changes{quorum: a, id: &Identity{Name: "a", Node: 1, Role: RoleData}, keys: keys,
		now: func() time.Time { return today }}, a
}

// An administrator's change needs a state machine and a seal key, and nothing else of a member.
func TestChangesAlone(t *testing.T) {
	c, _ := changesAlone(t)
	ctx := t.Context()
	h := must(c.AddHost(ctx, HostSpec{Name: "h", Initiators: []string{" IQN.2026-11.x:H"}, User: "u",
		Secret: "secret-secret"}))(t)
	if secret, _, err := c.Secrets(h); err != nil || secret != "secret-secret" || h.Initiators[0] != "iqn.2026-11.x:h" {
		t.Errorf("%+v has the secret %q: %v", h, secret, err)
	}
	v := must(c.CreateVolume(ctx, VolumeSpec{Name: "vm1", SizeBytes: 1 << 20, Hosts: []string{"h"}}))(t)
	if _, err := c.ResizeVolume(ctx, v.ID, 1<<19); err == nil {
		t.Error("a volume shrinks")
	}
	_, err := c.AddHost(ctx, HostSpec{Name: "thief", Initiators: []string{"iqn.2026-11.x:t"}, User: "u",
		Secret: "other-secret", MutualUser: "target", MutualSecret: "secret-secret"})
	wantErr(t, err, ErrInvalid)
	c.id = &Identity{Name: "w", Role: RoleWitness}
	_, err = c.AddHost(ctx, HostSpec{Name: "i", Initiators: []string{"iqn.2026-11.x:i"}})
	wantErr(t, err, ErrRefused)
}
