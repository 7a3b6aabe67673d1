package server

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// picture is a state of a cluster and the reports of its nodes.
type picture struct {
	state    cluster.State
	status   status.Status
	sessions []status.Session
	missing  []status.Unreachable
	runs     bool // the missing nodes run all the same
}

func (p *picture) Sync(context.Context) (*cluster.State, error) { return &p.state, nil }

func (p *picture) Status(context.Context) (*status.Status, error) { return &p.status, nil }

func (p *picture) Sessions(context.Context) ([]status.Session, []status.Unreachable, error) {
	return p.sessions, p.missing, nil
}

func (p *picture) HostList(context.Context) ([]status.Host, error) { return nil, nil }

func (p *picture) Runs(context.Context, replication.NodeID) bool { return p.runs }

func TestUsing(t *testing.T) {
	ctx := t.Context()
	vm := &cluster.Volume{ID: 1, Name: "vm", Hosts: []string{"hv"}}
	p := &picture{
		state: cluster.State{
			Nodes:   []*cluster.Node{{ID: 1, Name: "a"}, {ID: 2, Name: "b"}},
			Volumes: []*cluster.Volume{vm},
			Hosts:   []*cluster.Host{{Name: "hv", Initiators: []string{"iqn.x:hv"}}},
		},
		sessions: []status.Session{{Node: "a", Initiator: "iqn.X:hv"}, {Node: "a", Initiator: "iqn.x:other"}},
	}
	f := finder{p, p}
	if _, v, err := f.volumeNamed(ctx, vm.UUID.String()); err != nil || v != vm {
		t.Errorf("by its uuid: %+v, %v", v, err)
	}
	if _, _, err := f.volumeNamed(ctx, "none"); !errors.Is(err, ErrNotFound) {
		t.Errorf("no volume: %v", err)
	}
	if s, err := f.using(ctx, &p.state, vm, false); err != nil || len(s) != 1 || s[0].Initiator != "iqn.X:hv" {
		t.Errorf("%+v use it, %v", s, err)
	}
	p.missing = []status.Unreachable{{Node: "b", Error: "connection refused"}}
	if _, err := f.using(ctx, &p.state, vm, false); err != nil {
		t.Errorf("node b is off: %v", err)
	}
	p.runs = true
	if _, err := f.using(ctx, &p.state, vm, false); !errors.Is(err, ErrRefused) {
		t.Errorf("node b runs and does not say who is logged in: %v", err)
	}
	if _, err := f.using(ctx, &p.state, vm, true); err != nil {
		t.Errorf("with --in-use: %v", err)
	}
}

func (p *picture) FastestClock(context.Context) (time.Time, string) { return time.Now(), "a" }

func (p *picture) SlowestClock(context.Context) (time.Time, string, error) {
	return time.Now(), "a", nil
}

// lateOwner reports a volume that is served from a given time on.
type lateOwner struct {
	observed
	from time.Time
}

func (o lateOwner) Status(context.Context) (*status.Status, error) {
	v := status.Volume{ID: 1, State: status.VolumeOnline}
	if time.Now().Before(o.from) {
		v.State = status.VolumeStarting
	}
	return &status.Status{Volumes: []status.Volume{v}}, nil
}

// served waits for the volume's new owner. A late owner is no error.
func TestServed(t *testing.T) {
	for _, c := range []struct {
		starts, timeout, waitsMax time.Duration
		want                      status.VolumeState
	}{
		{0, time.Minute, 0, status.VolumeOnline},
		{time.Second, time.Minute, 2 * time.Second, status.VolumeOnline},
		{time.Hour, time.Minute, startMax, status.VolumeStarting},
		{time.Hour, time.Second, time.Second, status.VolumeStarting},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
			defer cancel()
			began := time.Now()
			v, err := finder{observed: lateOwner{from: began.Add(c.starts)}}.served(ctx, 1)
			if err != nil || v.State != c.want || time.Since(began) > c.waitsMax {
				t.Errorf("%+v: after %v: %+v, %v", c, time.Since(began), v, err)
			}
		})
	}
}

// A volume is served when the command that makes or moves it returns.
func TestServedAtOnce(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a, _ := l.pair()
	v, err := a.Volumes.CreateVolume(t.Context(), VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true})
	if err != nil || v.State == status.VolumeStarting {
		t.Fatalf("new: %+v, %v", v, err)
	}
	for _, to := range []string{"a", "b", "a", "b", "a"} {
		l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b")
		l.await("move", func() (err error) {
			v, err = a.Volumes.MoveVolume(t.Context(), "vm", to, false)
			return err
		})
		if v.State == status.VolumeStarting {
			t.Errorf("moved to %s: %+v", to, v)
		}
	}
}
