package server

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/server/setup"
)

// A check finds what would keep the node from starting, and leaves a running one alone.
func TestCheck(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	c := l.config("a", false)
	if got, err := setup.Check(t.Context(), c, false); err != nil || got.Cluster != "" {
		t.Errorf("before init: %+v, %v", got, err)
	}
	if _, err := setup.Init(t.Context(), c, setup.InitOptions{Cluster: "lab"}); err != nil {
		t.Fatal(err)
	}
	n := l.open(c)
	if got, err := setup.Check(t.Context(), c, false); err != nil || got.Cluster != "lab" || got.Role != "data" ||
		len(got.Devices) != 1 {
		t.Errorf("while it runs: %+v, %v", got, err)
	}
	l.close(n)
	other := *c
	other.Name, other.Metrics.Address = "z", "192.0.2.1:9260"
	if _, err := setup.Check(t.Context(), &other, false); !errors.Is(err, ErrInvalid) ||
		!strings.Contains(err.Error(), `names node "z"`) || !strings.Contains(err.Error(), "192.0.2.1 is no address") {
		t.Errorf("another name and address: %v", err)
	}
	moved := filepath.Join(c.DataDir, "elsewhere")
	if err := os.Rename(c.Store.Devices[0], moved); err != nil {
		t.Fatal(err)
	}
	if got, err := setup.Check(t.Context(), c, false); err != nil || len(got.Devices) != 1 || got.Devices[0] != moved {
		t.Errorf("a disk with another name: %+v, %v", got, err)
	}
	if err := os.Remove(moved); err != nil {
		t.Fatal(err)
	}
	if _, err := setup.Check(t.Context(), c, false); err == nil ||
		!strings.Contains(err.Error(), "1 of 1 devices of the pool are not there") ||
		!strings.Contains(err.Error(), "store rebuild") {
		t.Errorf("without its disk: %v", err)
	}
}

// A check counts disks and not their names, and does not miss a disk that was given up.
func TestCheckCountsDisks(t *testing.T) {
	t.Parallel()
	l, c, n := solo(t)
	second := filepath.Join(c.DataDir, "disk1")
	d, err := n.ChangeDevice(t.Context(), DeviceChange{Action: DeviceAdd, Node: "a", Path: second, Size: 256 << 20,
		Class: "capacity"}, false)
	if err != nil {
		t.Fatal(err)
	}
	l.close(n)
	if err := errors.Join(os.Remove(second), os.Link(c.Store.Devices[0], second+".alias")); err != nil {
		t.Fatal(err)
	}
	if _, err := setup.Check(t.Context(), c, false); err == nil ||
		!strings.Contains(err.Error(), "1 of 2 devices of the pool are not there: "+second) ||
		!strings.Contains(err.Error(), "store forget "+d.UUID) {
		t.Errorf("one disk is gone, and the other has two names: %v", err)
	}
	if err := setup.ForgetDevice(c, d.UUID, false); err != nil {
		t.Fatal(err)
	}
	if got, err := setup.Check(t.Context(), c, false); err != nil || len(got.Devices) != 1 {
		t.Errorf("after the disk was given up: %+v, %v", got, err)
	}
	if _, err := setup.SalvageStore(t.Context(), c, true, nil); !errors.Is(err, ErrRefused) {
		t.Errorf("the second name is taken for a copy: %v", err)
	}
}
