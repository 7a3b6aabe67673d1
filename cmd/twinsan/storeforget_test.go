package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/pool"
)

// `store forget` says whether the pool needs a salvage, and does so before it changes anything.
func TestForgetNamesNextStep(t *testing.T) {
	for disk, salvage := range map[string]bool{"disk": true, "cold": false} {
		dir, c := t.TempDir(), newCLI(t)
		setUp := newNode(dir, []string{"init", "lab"}, "--capacity-devices", filepath.Join(dir, "cold"))
		if _, errs, code := c.run(t.Context(), setUp...); code != exitDone {
			t.Fatal(errs)
		}
		record, err := pool.Read(filepath.Join(dir, "data"))
		if err != nil {
			t.Fatal(err)
		}
		gone := record.Devices[slices.IndexFunc(record.Devices, func(d pool.Device) bool {
			return filepath.Base(d.Path) == disk
		})]
		if err := os.Remove(gone.Path); err != nil {
			t.Fatal(err)
		}
		forget := []string{"store", "forget", gone.UUID, "--config", filepath.Join(dir, "twinsan.toml")}
		if _, errs, code := c.run(t.Context(), append(forget, "--dry-run")...); code != exitDone ||
			strings.Contains(errs, needsSalvage) != salvage {
			t.Errorf("without %s, only shown: exit %d, %s", disk, code, errs)
		}
		if out, errs, code := c.run(t.Context(), append(forget, "--yes")...); code != exitDone ||
			strings.Contains(errs, "twinsan store salvage") != salvage || strings.Contains(out, needsSalvage) != salvage {
			t.Errorf("without %s: exit %d, %s%s", disk, code, out, errs)
		}
	}
}

// The only disk of a node dies. Doctor names the way out, and a rebuild takes the new disk by a relative path.
func TestOnlyDiskDies(t *testing.T) {
	dir, c := t.TempDir(), newCLI(t)
	if _, errs, code := c.run(t.Context(), newNode(dir, []string{"init", "lab"})...); code != exitDone {
		t.Fatal(errs)
	}
	t.Chdir(dir)
	if err := os.Remove("disk"); err != nil {
		t.Fatal(err)
	}
	out, _, _ := c.run(t.Context(), "doctor", "--config", "twinsan.toml")
	if !regexp.MustCompile(`\n {25}If .* twinsan store rebuild --devices`).MatchString(out) {
		t.Errorf("doctor: %s", out)
	}
	out, errs, code := c.run(t.Context(), "store", "rebuild", "--devices", "new", "--yes", "--config", "twinsan.toml")
	if code != exitDone || !strings.Contains(out, "formatted "+filepath.Join(dir, "new")) {
		t.Errorf("exit %d, %s%s", code, out, errs)
	}
}

// If the data directory cannot be locked, the commands are refused with the cause.
func TestLockFails(t *testing.T) {
	dir, c := t.TempDir(), newCLI(t)
	c.must(t, exitDone, newNode(dir, []string{"init", "lab"})...)
	lock, err := cluster.LockDir(filepath.Join(dir, "data"))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(lock.Close(), os.Remove(lock.Name()), os.Mkdir(lock.Name(), 0o700)); err != nil {
		t.Fatal(err)
	}
	for _, command := range [][]string{{"store", "rebuild"}, {"store", "forget", "abcd"}} {
		said := c.must(t, exitRefused, append(command, "--yes", "--config", filepath.Join(dir, "twinsan.toml"))...)
		if !strings.Contains(said, "is a directory") {
			t.Errorf("%v: %s", command, said)
		}
	}
}

// If the stored cluster state is unreadable, the command warns that it cannot check for last copies, and goes on.
func TestLastCopiesUnknown(t *testing.T) {
	dir, c := t.TempDir(), newCLI(t)
	c.must(t, exitDone, newNode(dir, []string{"init", "lab"})...)
	rebuild := []string{"store", "rebuild", "--yes", "--config", filepath.Join(dir, "twinsan.toml")}
	const doubt = "cannot tell whether it has the last good copy"
	if said := c.must(t, exitDone, rebuild...); strings.Contains(said, doubt) {
		t.Errorf("with a good log: %s", said)
	}
	log := filepath.Join(dir, "data", "raft", "log")
	if err := errors.Join(os.RemoveAll(log), os.WriteFile(log, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if said := c.must(t, exitDone, rebuild...); !strings.Contains(said, doubt) {
		t.Errorf("without a log: %s", said)
	}
}

// The node looks for last copies again after the question: it may have been started meanwhile.
func TestLastCopiesAfterQuestion(t *testing.T) {
	dir, c := t.TempDir(), newCLI(t)
	c.must(t, exitDone, newNode(dir, []string{"init", "lab"})...)
	said, code := c.answer(t, "b", []string{"store", "salvage", "--config", filepath.Join(dir, "twinsan.toml")}, func() {
		lock, err := cluster.LockDir(filepath.Join(dir, "data"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { lock.Close() })
	})
	if code != exitRefused || !strings.Contains(said, "the node runs") {
		t.Errorf("exit code %d\n%s", code, said)
	}
}
