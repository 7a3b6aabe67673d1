package server

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/status"
	testlab "github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// TestReserve: room for a volume is kept on both nodes, over restarts and as it grows, and refused where one of
// them has none, which the error names.
func TestReserve(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l := newLab(t)
	ca, cb := l.config("a", false), l.config("b", false)
	cb.Store.DeviceSize = 128 << 20 // half of the other's
	a, b := l.join(ca, cb)
	kept := func(n *Node, want uint64) {
		t.Helper()
		l.await("room is kept", func() error {
			if got := n.store.Room().Kept; uint64(got) != want/4096*4256 {
				return errors.New(vol.Size(got).String() + " are kept, want " + vol.Size(want/4096*4256).String())
			}
			return nil
		})
	}
	refused := func(what string, err error, words ...string) {
		t.Helper()
		for _, w := range words {
			if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), w) {
				t.Errorf("%s: %v, want %q in it", what, err, w)
			}
		}
	}
	v, err := a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 32 << 20, AnyHost: true, Reserve: true})
	if err != nil || !v.Reserved {
		t.Fatalf("%+v, %v", v, err)
	}
	kept(a, 32<<20)
	kept(b, 32<<20)
	_, err = a.Volumes.CreateVolume(ctx, VolumeSpec{Name: "large", Size: 100 << 20, AnyHost: true, Reserve: true})
	refused("a volume that one pool has no room for", err, "the pool of node b lacks ", "twinsan device add")
	if strings.Contains(err.Error(), "node a lacks") {
		t.Errorf("node a has room: %v", err)
	}
	l.await("it is gone", func() error {
		if a.cluster.State().VolumeNamed("large") != nil {
			return errors.New("it stays")
		}
		return nil
	})
	thin := VolumeSpec{Name: "thin", Size: 100 << 20, AnyHost: true, RequestID: "r"}
	if _, err = a.Volumes.CreateVolume(ctx, thin); err != nil {
		t.Fatal(err)
	}
	thin.Reserve = true // the node of the first call has failed before it asked for room
	_, err = b.Volumes.CreateVolume(ctx, thin)
	refused("a repeated request", err, "node b lacks ")
	if b.cluster.State().VolumeNamed("thin") == nil {
		t.Fatal("a repeated request has destroyed the volume of the first")
	}
	_, err = b.Volumes.SetReserved(ctx, "thin", true)
	refused("the same of a volume that is there", err, "node b lacks ")
	_, err = a.Volumes.ResizeVolume(ctx, "vm", 120<<20)
	refused("growth without room", err, "node b lacks ")
	if _, err = a.Volumes.ResizeVolume(ctx, "vm", 40<<20); err != nil {
		t.Fatal(err)
	}
	kept(b, 40<<20)
	l.close(b)
	b = l.open(cb)
	kept(b, 40<<20)
	if v, err = b.Volumes.SetReserved(ctx, "vm", false); err != nil || v.Reserved {
		t.Fatalf("%+v, %v", v, err)
	}
	kept(a, 0)
	kept(b, 0)
}

// TestReserveHolds: another volume fills both pools until its writes are refused, and the reserved one can be
// written as a whole all the same. The node with the smaller pool owns the other volume, or follows it.
func TestReserveHolds(t *testing.T) {
	t.Parallel()
	for _, owner := range []string{"a", "b"} {
		t.Run("owner "+owner, func(t *testing.T) { reserveHolds(t, owner) })
	}
}

func reserveHolds(t *testing.T, thinOwner string) {
	ctx := t.Context()
	l := newLab(t)
	ca, cb := l.config("a", false), l.config("b", false)
	ca.Store.DeviceSize, cb.Store.DeviceSize = 96<<20, 80<<20
	a, b := l.join(ca, cb)
	const size = 24 << 20
	for _, spec := range []VolumeSpec{{Name: "vm", Size: size, Reserve: true}, {Name: "thin", Size: 1 << 30}} {
		spec.AnyHost = true
		if _, err := a.Volumes.CreateVolume(ctx, spec); err != nil {
			t.Fatal(err)
		}
	}
	l.await("the move", func() error {
		_, err := a.Volumes.MoveVolume(ctx, "thin", thinOwner, false)
		return err
	})
	rng := rand.New(rand.NewPCG(3, 4))
	data := make([]byte, 1<<20)
	write := func(name string, off uint64) error {
		testlab.Fill(rng, data)
		for { // a busy machine may make the volume change its owner
			v := l.awaitVolume(a, name, status.VolumeOnline, "a", "b")
			owner := a
			if v.Owner == "b" {
				owner = b
			}
			done := make(chan error, 1)
			parts := owner.serving.Load()
			parts.replication.Volume(v.ID).Submit(&replication.Request{
				Op: replication.OpWrite, Off: off, Len: uint64(len(data)), Data: data,
				Done: func(r *replication.Request) { done <- r.Err },
			})
			parts.replication.Kick()
			select {
			case err := <-done:
				if err == nil || errors.Is(err, replication.ErrNoSpace) {
					return err
				}
			case err := <-a.Failed():
				t.Fatal("node a: ", err)
			case err := <-b.Failed():
				t.Fatal("node b: ", err)
			}
		}
	}
	written := uint64(0)
	for ; written < 1<<30 && write("thin", written) == nil; written += uint64(len(data)) {
	}
	if written < 8<<20 || 60<<20 < written {
		t.Errorf("the thin volume took %s", vol.Size(written))
	}
	if r := b.store.Room(); r.Usable < r.Live+r.Kept {
		t.Errorf("the thin volume took %d bytes of the room that is kept", r.Live+r.Kept-r.Usable)
	}
	for off := uint64(0); off < size; off += uint64(len(data)) {
		if err := write("vm", off); err != nil {
			t.Fatalf("the reserved volume at %s of %s: %v", vol.Size(off), vol.Size(size), err)
		}
	}
	l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b")
}
