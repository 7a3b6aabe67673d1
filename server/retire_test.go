package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/server/status"
)

// A planned stop leaves nothing to find out for the others: they own everything
// before the node is gone.
func TestRetire(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx := t.Context()
	a := nodes["a"]
	for _, name := range []string{"vm1", "vm2", "vm3"} {
		if _, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: name, Size: 64 << 20, AnyHost: true}); err != nil {
			t.Fatal(err)
		}
	}
	l.await("healthy", func() error {
		s, err := a.Status(ctx)
		if err == nil && (s.Health != status.Healthy || len(s.Problems) > 0) {
			err = fmt.Errorf("%s: %+v", s.Health, s.Problems)
		}
		return err
	})
	self := a.id.Node
	l.await("nothing is left to find out", func() error {
		a.Retire(ctx) // on a busy machine it may run out of time, and leave something
		state, err := nodes["b"].cluster.Sync(ctx)
		if err == nil && nodes["b"].cluster.Leader() == self {
			err = errors.New("it leads still")
		}
		if err != nil {
			return err
		}
		for _, v := range state.Volumes {
			if v.Record.Owner == self || v.Record.Has(self) || len(v.Record.InSync) == 0 {
				return fmt.Errorf("%s: owner %d, in sync %v", v.Name, v.Record.Owner, v.Record.InSync)
			}
		}
		return nil
	})
	config := a.config
	l.close(a)
	nodes["a"] = l.open(config)
	l.await("all copies are back", func() error {
		s, err := nodes["b"].Status(ctx)
		if err == nil && s.Health != status.Healthy {
			err = fmt.Errorf("%s: %+v", s.Health, s.Problems)
		}
		return err
	})
}

// afterMove is a log that calls a function when its node has moved a volume away.
type afterMove struct{ do *atomic.Pointer[func()] }

func (h afterMove) Enabled(context.Context, slog.Level) bool { return true }
func (h afterMove) WithAttrs([]slog.Attr) slog.Handler       { return h }
func (h afterMove) WithGroup(string) slog.Handler            { return h }

func (h afterMove) Handle(_ context.Context, r slog.Record) error {
	if r.Message == "volume moved" {
		if do := h.do.Swap(nil); do != nil {
			(*do)()
		}
	}
	return nil
}

// TestRetireGivesBack: a volume that is moved to a stopping node leaves it again.
func TestRetireGivesBack(t *testing.T) {
	t.Parallel()
	l, nodes := trio(t)
	ctx, b, config := t.Context(), nodes["b"], nodes["a"].config
	log := afterMove{new(atomic.Pointer[func()])}
	l.close(nodes["a"])
	a := l.openLogged(config, log)
	l.await("the volume", func() error {
		_, err := b.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, Copies: 3, AnyHost: true})
		return err
	})
	l.settled(b, "vm", "a", "b", "c")
	moveToA := func() {
		l.await("the volume is on a", func() error {
			_, err := b.Volumes.MoveVolume(ctx, "vm", "a", false)
			return err
		})
	}
	moveToA()
	log.do.Store(&moveToA)
	a.Retire(ctx)
	state, err := b.cluster.Sync(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if r := state.Volumes[0].Record; log.do.Load() != nil || r.Has(a.id.Node) {
		t.Errorf("moved back: %t; owner %d, in sync %v", log.do.Load() == nil, r.Owner, r.InSync)
	}
}
