package server

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/server/status"
)

// TestChangeDevices has devices come and go, asked at the node itself and at another,
// and finds them under other names after a restart.
func TestChangeDevices(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	c := l.config("a", false)
	tokens, err := setup.Init(ctx, c, setup.InitOptions{Cluster: "lab"})
	if err != nil {
		t.Fatal(err)
	}
	n := l.open(c)
	wc := l.config("w", true)
	if err := setup.Join(ctx, wc, setup.JoinOptions{Address: c.Sync.Address, Token: tokens.Witness,
		Witness: true}); err != nil {
		t.Fatal(err)
	}
	w := l.open(wc)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true, Dedup: true,
		Compress: true}); err != nil {
		t.Fatal(err)
	}
	second := filepath.Join(c.DataDir, "disk1")
	d, err := l.follow(w, func(n *Node, here bool) (*status.Device, error) {
		return n.ChangeDevice(ctx, DeviceChange{Action: DeviceAdd, Node: "a", Path: second, Size: 256 << 20,
			Class: "capacity"}, here)
	})
	if err != nil || d.Path != second || d.Class != "capacity" || d.State != "ok" {
		t.Fatalf("%+v, %v", d, err)
	}
	refused := func(c DeviceChange, want error, text string) {
		t.Helper()
		if _, err := n.ChangeDevice(ctx, c, false); !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
			t.Errorf("%+v: %v, want %v with %q", c, err, want, text)
		}
	}
	first := c.Store.Devices[0]
	text := filepath.Join(c.DataDir, "text")
	if err := os.WriteFile(text, []byte(strings.Repeat("data", 1<<18)), 0o600); err != nil {
		t.Fatal(err)
	}
	refused(DeviceChange{Action: DeviceAdd, Node: "a", Path: second}, ErrRefused, "in the pool of node a already")
	refused(DeviceChange{Action: DeviceAdd, Node: "a", Path: text}, ErrRefused, "holds data")
	refused(DeviceChange{Action: DeviceAdd, Node: "a", Path: text, Wipe: true, Class: "tape"}, ErrInvalid, "tape")
	refused(DeviceChange{Action: DeviceAdd, Node: "a", Path: text, Wipe: true}, ErrRefused, "too small")
	small := filepath.Join(c.DataDir, "small")
	refused(DeviceChange{Action: DeviceAdd, Node: "a", Path: small, Size: 1 << 20}, ErrRefused, "too small")
	if _, err := os.Stat(small); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the file that was made for a refused device: %v", err)
	}
	refused(DeviceChange{Action: DeviceAdd, Node: "a", Path: "disk"}, ErrInvalid, "absolute")
	refused(DeviceChange{Action: DeviceAdd, Node: "z", Path: text}, ErrNotFound, "z")
	refused(DeviceChange{Action: DeviceAdd, Node: "w", Path: text}, ErrInvalid, "witness")
	refused(DeviceChange{Action: DeviceRemove, Node: "a", Device: second}, ErrRefused, "drain it first")
	refused(DeviceChange{Action: DeviceDrain, Node: "a", Device: "/dev/none"}, ErrNotFound, "device list")
	refused(DeviceChange{Action: "paint", Node: "a", Device: first}, ErrInvalid, "paint")
	checkMetrics(t, c.Metrics.Address, `twinsan_device_live_bytes{class="capacity",device="`+second+`"} 0`,
		`twinsan_device_errors_total{device="`+first+`",op="flush"} 0`)

	// The pool is found in the same directory under other names.
	l.close(n)
	moved := filepath.Join(c.DataDir, "moved")
	if err := errors.Join(os.Rename(first, moved), os.Rename(second, first)); err != nil {
		t.Fatal(err)
	}
	n = l.open(c)
	paths := func() (out []string) {
		list, _, err := n.Devices(ctx, "a")
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range list {
			out = append(out, filepath.Base(d.Path)+" "+d.Class+" "+d.State)
		}
		slices.Sort(out)
		return out
	}
	if got := paths(); !slices.Equal(got, []string{"disk capacity ok", "moved flash ok"}) {
		t.Fatal(got)
	}
	record, err := pool.Read(c.DataDir)
	if err != nil || len(record.Devices) != 2 || record.Devices[0].Path != moved || record.Generation != 2 {
		t.Fatalf("%+v, %v", record, err)
	}
	// Replaced by a new one, over the old one's uuid.
	third := filepath.Join(c.DataDir, "disk2")
	if _, err := n.ChangeDevice(ctx, DeviceChange{Action: DeviceReplace, Node: "a", Device: record.Devices[0].UUID[:8],
		Path: third, Size: 256 << 20}, false); err != nil {
		t.Fatal(err)
	}
	l.await("the old device is gone", func() error {
		if got := paths(); !slices.Equal(got, []string{"disk capacity ok", "disk2 flash ok"}) {
			return errors.New(strings.Join(got, ", "))
		}
		return nil
	})
	if d, err := n.ChangeDevice(ctx, DeviceChange{Action: DeviceDrain, Node: "a", Device: first}, false); err != nil ||
		d.State != "draining" && d.State != "drained" {
		t.Fatalf("%+v, %v", d, err)
	}
	l.await("drained", func() error {
		if got := paths(); !slices.Equal(got, []string{"disk capacity drained", "disk2 flash ok"}) {
			return errors.New(strings.Join(got, ", "))
		}
		return nil
	})
	if _, err := n.ChangeDevice(ctx, DeviceChange{Action: DeviceRemove, Node: "a", Device: first}, false); err != nil {
		t.Fatal(err)
	}
	l.close(n)
	if r, err := setup.CheckStore(context.Background(), c, nil, false); err != nil || r.Count != 0 {
		t.Fatalf("%+v, %v", r, err)
	}
	// A disk that was removed does not come back, though the file names it.
	n = l.open(c)
	if got := paths(); !slices.Equal(got, []string{"disk2 flash ok"}) {
		t.Fatal(got)
	}
}

// TestForgetAndRebuild starts a node without a device that is gone, and one whose pool
// was made anew.
func TestForgetAndRebuild(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, c, n := solo(t)
	for _, devices := range [][]string{nil, {filepath.Join(c.DataDir, "new")}} {
		if _, err := setup.RebuildStore(ctx, c, devices, false); !errors.Is(err, ErrRefused) ||
			!strings.Contains(err.Error(), "stop it first") {
			t.Fatalf("rebuild of a running node on %v: %v", devices, err)
		}
	}
	second := filepath.Join(c.DataDir, "disk1")
	d, err := n.ChangeDevice(ctx, DeviceChange{Action: DeviceAdd, Node: "a", Path: second, Size: 256 << 20,
		Class: "capacity"}, false)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := setup.CheckStore(ctx, c, nil, false); err == nil || !strings.Contains(err.Error(), "stop it first") {
		t.Errorf("check of a running node: %v", err)
	}
	away := filepath.Join(t.TempDir(), "disk")
	if err := os.Rename(second, away); err != nil {
		t.Fatal(err)
	}
	if err := setup.ForgetDevice(c, d.UUID, false); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "stop it first") {
		t.Errorf("a device of a running node is forgotten: %v", err)
	}
	if err := os.Rename(away, second); err != nil {
		t.Fatal(err)
	}
	stop := func() {
		l.close(n)
	}
	stop()
	if err := setup.ForgetDevice(c, d.UUID, true); !errors.Is(err, ErrRefused) {
		t.Fatalf("a device that is there: %v", err)
	}
	for _, name := range []string{"x", "", second} { // names of disks change when one dies
		if err := setup.ForgetDevice(c, name, true); !errors.Is(err, ErrNotFound) ||
			!strings.Contains(err.Error(), d.UUID+" (last seen at "+second+")") {
			t.Fatalf("no device: %v", err)
		}
	}
	if err := setup.ForgetDevice(c, d.UUID[:8], true); !errors.Is(err, ErrRefused) {
		t.Fatalf("how the UUID of a device that is there begins: %v", err)
	}
	// A disk that was away while the pool went on is of no more use than a dead one.
	disk, err := os.OpenFile(second, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer disk.Close()
	head := make([]byte, format.SuperblockArea)
	if _, err := disk.ReadAt(head, 0); err != nil {
		t.Fatal(err)
	}
	record, err := pool.Read(c.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	old := pool.SequenceAt(second, record.Pool)
	for i := 0; pool.SequenceAt(second, record.Pool) <= old+1; i++ {
		n = l.open(c)
		if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: fmt.Sprintf("v%d", i), Size: 64 << 20,
			AnyHost: true}); err != nil {
			t.Fatal(err)
		}
		stop()
	}
	if _, err := disk.WriteAt(head, 0); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(ctx, c, Options{}); err == nil || !strings.Contains(err.Error(), "is stale") {
		t.Fatalf("a stale device: %v", err)
	}
	if err := setup.ForgetDevice(c, d.UUID, true); err != nil {
		t.Errorf("a stale device is not forgotten: %v", err)
	}
	if _, err := setup.SalvageStore(ctx, c, true, nil); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "store forget "+d.UUID) || setup.NeedsSalvage(ctx, c) {
		t.Errorf("a pool that opens without its stale device is salvaged: %v", err)
	}
	if err := os.Remove(second); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(ctx, c, Options{}); err == nil || !strings.Contains(err.Error(), d.UUID) ||
		!strings.Contains(err.Error(), "store forget") {
		t.Fatalf("a missing device: %v", err)
	}
	if err := setup.ForgetDevice(c, strings.ToUpper(d.UUID), false); err != nil {
		t.Fatal(err)
	}
	n = l.open(c)
	l.await("it is forgotten", func() error {
		list, _, err := n.Devices(ctx, "a")
		if err == nil && len(list) != 1 {
			err = errors.New("it is still listed")
		}
		return err
	})
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true, Dedup: true,
		Compress: true}); err != nil {
		t.Fatal(err)
	}
	stop()
	n = l.open(c)
	stop()
	before, err := pool.Read(c.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	foreign := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(foreign, []byte(strings.Repeat("data", 1<<24)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := setup.RebuildStore(ctx, c, []string{foreign}, false); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "--wipe") {
		t.Fatalf("a device that holds something else: %v", err)
	}
	if text, err := os.ReadFile(foreign); err != nil || !strings.HasPrefix(string(text), "data") {
		t.Fatalf("it was written to: %v", err)
	}
	c.Store.L2 = foreign // the names of disks have changed
	list, err := setup.RebuildStore(ctx, c, nil, false)
	if err != nil || !slices.Equal(list, c.Store.Devices) {
		t.Fatalf("%v, %v", list, err)
	}
	if text, err := os.ReadFile(foreign); err != nil || !strings.HasPrefix(string(text), "data") {
		t.Fatalf("the disk at the path of the flash cache was written to: %v", err)
	}
	if after, err := pool.Read(c.DataDir); err != nil || after.Pool == before.Pool || len(after.Forget) != 0 {
		t.Fatalf("%+v, %v", after, err)
	}
	n = l.open(c)
	stop()
}

// TestForgetBySuperblock gives up the device that is gone, whatever stands at its path now: names
// move up when a disk dies.
func TestForgetBySuperblock(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, c, n := solo(t)
	first, second := c.Store.Devices[0], filepath.Join(c.DataDir, "disk1")
	d, err := n.ChangeDevice(ctx, DeviceChange{Action: DeviceAdd, Node: "a", Path: second, Size: 256 << 20,
		Class: "capacity"}, false)
	if err != nil {
		t.Fatal(err)
	}
	l.close(n)
	moved := filepath.Join(c.DataDir, "moved")
	if err := os.Rename(second, moved); err != nil {
		t.Fatal(err)
	}
	if err := setup.ForgetDevice(c, d.UUID, true); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), moved) {
		t.Errorf("a device that has another name: %v", err)
	}
	// A start refuses a device that was cut off, so there must be a way to give it up.
	if err := os.Truncate(moved, 128<<20); err != nil {
		t.Fatal(err)
	}
	if err := setup.ForgetDevice(c, d.UUID, true); err != nil {
		t.Errorf("a device that was cut off: %v", err)
	}
	if err := errors.Join(os.Remove(moved), os.Rename(first, second)); err != nil {
		t.Fatal(err)
	}
	if err := setup.ForgetDevice(c, d.UUID, true); err != nil {
		t.Errorf("a dead device whose name another one has: %v", err)
	}
	if err := os.Rename(second, moved); err != nil {
		t.Fatal(err)
	}
	if _, err := setup.SalvageStore(ctx, c, true, nil); !errors.Is(err, ErrRefused) || setup.NeedsSalvage(ctx, c) {
		t.Errorf("a pool whose flash has only another name is salvaged: %v", err)
	}
}

// TestRebuildKeepsClasses: each disk keeps its class in the new pool, whatever its name is now.
func TestRebuildKeepsClasses(t *testing.T) {
	t.Parallel()
	l, c, n := solo(t)
	first, second := c.Store.Devices[0], filepath.Join(c.DataDir, "disk1")
	if _, err := n.ChangeDevice(t.Context(), DeviceChange{Action: DeviceAdd, Node: "a", Path: second, Size: 256 << 20,
		Class: "capacity"}, false); err != nil {
		t.Fatal(err)
	}
	l.close(n)
	alias := first + ".alias"
	if err := errors.Join(os.Link(first, alias), os.Rename(second, first), os.Link(alias, second)); err != nil {
		t.Fatal(err)
	}
	if _, err := setup.RebuildStore(t.Context(), c, nil, false); err != nil {
		t.Fatal(err)
	}
	record, err := pool.Read(c.DataDir)
	if err != nil {
		t.Fatal(err)
	}
	classes := map[string]string{}
	for _, d := range record.Devices {
		classes[d.Path] = d.Class
	}
	if want := map[string]string{first: "capacity", second: "flash"}; !maps.Equal(classes, want) {
		t.Errorf("%v, want %v", classes, want)
	}
}

// TestDeviceAliases: a link to a disk, as in /dev/disk/by-id, is that disk.
func TestDeviceAliases(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, c, n := solo(t)
	disk, alias := c.Store.Devices[0], filepath.Join(t.TempDir(), "by-id")
	if err := os.Symlink(disk, alias); err != nil {
		t.Fatal(err)
	}
	if _, err := n.ChangeDevice(ctx, DeviceChange{Action: DeviceAdd, Node: "a", Path: alias}, false); err == nil ||
		!strings.Contains(err.Error(), "is in the pool of node a already") {
		t.Errorf("added once more: %v", err)
	}
	if d, err := n.deviceNamed(alias); err != nil || d.Path != disk {
		t.Errorf("named by its link: %+v, %v", d, err)
	}
	l.close(n)
	if _, err := setup.RebuildStore(ctx, c, []string{disk, alias}, false); !errors.Is(err, ErrInvalid) {
		t.Errorf("a new pool with both names: %v", err)
	}
	c.Store.Devices = []string{alias}
	if report, err := setup.CheckStore(ctx, c, nil, false); err != nil || !slices.Equal(report.Devices, c.Store.Devices) {
		t.Errorf("the node's file has the link: %+v, %v", report, err)
	}
	fresh := l.config("b", false)
	fresh.Store.Devices = []string{disk, alias}
	if _, err := setup.Init(ctx, fresh, setup.InitOptions{Cluster: "other"}); err == nil ||
		!strings.Contains(err.Error(), "are the same disk") {
		t.Errorf("a new node with both names: %v", err)
	}
}
