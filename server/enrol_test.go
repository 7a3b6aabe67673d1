package server

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/server/setup"
)

// Whatever was wrong with an init, the corrected one works, and what it names is untouched until then.
func TestInitCorrected(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	c := l.config("a", false)
	blankDisk := filepath.Join(t.TempDir(), "blank")
	if err := os.WriteFile(blankDisk, make([]byte, 64<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	small, full := filepath.Join(t.TempDir(), "small"), filepath.Join(t.TempDir(), "full")
	behind := filepath.Join(t.TempDir(), "behind")
	if err := errors.Join(os.WriteFile(small, make([]byte, 8192), 0o600),
		os.WriteFile(behind, append(make([]byte, 64<<10), "letters"...), 0o600),
		os.WriteFile(full, []byte("letters"), 0o600)); err != nil {
		t.Fatal(err)
	}
	for _, wrong := range []struct {
		name   string
		change func(c *config.Config)
		want   string
	}{
		{"an address of another machine", func(c *config.Config) {
			c.Sync.Address = "192.0.2.1:7400"
		}, "--sync: 192.0.2.1 is no address of this machine; it has "},
		{"a portal of another machine", func(c *config.Config) {
			c.ISCSI.Portals = append(c.ISCSI.Portals, "192.0.2.1:3260")
		}, "--iscsi: 192.0.2.1 is no address"},
		{"a disk that holds something", func(c *config.Config) { c.Store.Devices = []string{full} }, "holds data"},
		{"a flash cache that holds something", func(c *config.Config) { c.Store.L2 = full }, "holds data"},
		{"a flash cache with a blank first page", func(c *config.Config) { c.Store.L2 = behind }, "holds data"},
		{"a disk that is too small", func(c *config.Config) {
			c.Store.Devices = []string{blankDisk, small}
		}, "too small"},
		{"a file that becomes too small", func(c *config.Config) { c.Store.DeviceSize = 1 << 20 }, "too small"},
	} {
		bad := *c
		wrong.change(&bad)
		if _, err := setup.Init(t.Context(), &bad, setup.InitOptions{Cluster: "typo"}); err == nil ||
			!strings.Contains(err.Error(), wrong.want) {
			t.Errorf("%s: %v", wrong.name, err)
		}
		if _, err := os.Stat(c.Store.Devices[0]); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: a file was left: %v", wrong.name, err)
		}
	}
	if text, err := os.ReadFile(blankDisk); err != nil || !bytes.Equal(text, make([]byte, 64<<20)) {
		t.Errorf("the blank disk was written: %v", err)
	}
	// An init that was interrupted after it had written to a disk.
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "typo"}); err != nil {
		t.Fatal(err)
	}
	record, err := pool.Read(c.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(filepath.Join(c.DataDir, pool.File)),
		os.WriteFile(filepath.Join(c.DataDir, "pool.begun"), []byte(record.Pool.String()), 0o600)); err != nil {
		t.Fatal(err)
	}
	c.Name = "renamed"
	tokens, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab"})
	if err != nil || tokens.Data == "" {
		t.Fatalf("the corrected command: %+v, %v", tokens, err)
	}
	if _, err := os.Stat(filepath.Join(c.DataDir, "pool.begun")); !errors.Is(err, fs.ErrNotExist) {
		t.Error("the pool is still being made")
	}
	if n := l.open(c); n.id.Cluster != "lab" || n.id.Name != "renamed" {
		t.Errorf("it is %+v", n.id)
	}
}

// A pool without flash disks is made of --capacity-devices alone.
func TestInitCapacityOnly(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	c := l.config("a", false)
	c.Store.CapacityDevices, c.Store.Devices = c.Store.Devices, nil
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab"}); err != nil {
		t.Fatal(err)
	}
	l.open(c)
}

// With --wipe the flash cache is cleared too, and the node uses it.
func TestInitWipesCache(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	c := l.config("a", false)
	c.Store.L2 = filepath.Join(t.TempDir(), "flash")
	if err := os.WriteFile(c.Store.L2, bytes.Repeat([]byte("data"), 4<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab", Wipe: true}); err != nil {
		t.Fatal(err)
	}
	if err := l.open(c).store.Stats().L2.Failure; err != nil {
		t.Error(err)
	}
}

// A join that fails after the cluster has taken the node in is corrected, without a new token.
func TestJoinCorrected(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	ca, cb := l.config("a", false), l.config("b", false)
	tokens, err := setup.Init(ctx, ca, setup.InitOptions{Cluster: "lab"})
	if err != nil {
		t.Fatal(err)
	}
	l.open(ca)
	o := setup.JoinOptions{Address: ca.Sync.Address, Token: tokens.Data}
	twin := *cb
	twin.Name = "a"
	if err := setup.Join(ctx, &twin, o); err == nil || !strings.Contains(err.Error(), "node remove NODE --lost") {
		t.Errorf("the name of another node: %v", err)
	}
	small := *cb
	small.Store.DeviceSize = 1 << 20
	if err := setup.Join(ctx, &small, o); err == nil ||
		!strings.Contains(err.Error(), "correct the command and repeat it") {
		t.Errorf("a disk that is too small: %v", err)
	}
	renamed := *cb
	renamed.Name = "c"
	if err := setup.Join(ctx, &renamed, o); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "--name b") {
		t.Errorf("another name: %v", err)
	}
	if err := setup.Join(ctx, cb, o); err != nil {
		t.Fatal(err)
	}
	l.open(cb)
}
