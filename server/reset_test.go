package server

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/server/status"
)

// A removed node is taken back to nothing and joins again; a member and a node that runs are left alone.
func TestReset(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	a, b := l.pair()
	c := b.config
	if _, err := setup.PlanReset(ctx, c, true); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "the node runs") {
		t.Errorf("while it runs: %v", err)
	}
	l.close(b)
	if _, err := setup.PlanReset(ctx, c, true); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "twinsan node remove b") {
		t.Errorf("a member: %v", err)
	}
	if _, err := a.Maintenance.RemoveNode(ctx, "b", true, false, false); err != nil {
		t.Fatal(err)
	}
	var r *setup.Reset
	var err error
	l.await("raft does without it", func() error {
		r, err = setup.PlanReset(ctx, c, false)
		return err
	})
	if r.Node != "b" || len(r.Devices) != 1 || len(r.Missing) != 0 {
		t.Fatalf("%+v, %v", r, err)
	}
	if head, err := pool.HeadPage(c.Store.Devices[0]); err != nil || bytes.Equal(head, make([]byte, len(head))) {
		t.Errorf("the plan has wiped the device: %v", err)
	}
	if err := r.Erase(); err != nil {
		t.Fatal(err)
	}
	if head, err := pool.HeadPage(c.Store.Devices[0]); err != nil || !bytes.Equal(head, make([]byte, len(head))) {
		t.Errorf("the device is not blank: %v", err)
	}
	if len(r.Kept) != 1 || r.Kept[0] != c.Store.Devices[0] { // it lies in the data directory
		t.Errorf("kept %v", r.Kept)
	}
	if _, err := setup.PlanReset(ctx, c, false); !errors.Is(err, ErrNotFound) {
		t.Errorf("once more: %v", err)
	}
	token, err := a.Trust.CreateToken(ctx, status.Data, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := setup.Join(ctx, c, setup.JoinOptions{Address: a.config.JoinAddress(), Token: token.Text}); err != nil {
		t.Fatal(err)
	}
	l.open(c)
}

// The last node of a cluster is reset only by somebody who says that the cluster ends.
func TestResetLast(t *testing.T) {
	t.Parallel()
	l, c, n := solo(t)
	l.close(n)
	if _, err := setup.PlanReset(t.Context(), c, false); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "--forget-cluster") {
		t.Errorf("got %v", err)
	}
	r, err := setup.PlanReset(t.Context(), c, true)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(c.Store.Devices[0]), r.Erase()); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(c.DataDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the directory: %v", err)
	}
}

// A node that has joined and was never started cannot ask: it says that its cluster has to be told.
func TestResetBeforeTheFirstStart(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ca, cb := l.config("a", false), l.config("b", false)
	_, add := l.first(ca)
	add(cb)
	_, err := setup.PlanReset(t.Context(), cb, false)
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "never ran") ||
		!strings.Contains(err.Error(), "twinsan node remove b") || strings.Contains(err.Error(), "volumes end") {
		t.Errorf("got %v", err)
	}
	if r, err := setup.PlanReset(t.Context(), cb, true); err != nil || len(r.Devices) != 1 {
		t.Errorf("with --forget-cluster: %+v, %v", r, err)
	}
}
