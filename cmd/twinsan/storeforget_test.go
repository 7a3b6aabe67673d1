package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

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
