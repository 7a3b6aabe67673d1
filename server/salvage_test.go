package server

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/server/setup"
)

// TestSalvageStore loses a device that metadata stood on: the pool begins anew with the blocks of the
// other one, and an interrupted salvage is repeated before the node starts.
func TestSalvageStore(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, c, n := solo(t)
	second := filepath.Join(c.DataDir, "disk1")
	d, err := n.ChangeDevice(ctx, DeviceChange{Action: DeviceAdd, Node: "a", Path: second, Size: 256 << 20,
		Class: "flash"}, false)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true, Dedup: true,
		Compress: true}); err != nil {
		t.Fatal(err)
	}
	stop := func() {
		l.close(n)
	}
	if _, err := setup.SalvageStore(ctx, c, false, nil); !errors.Is(err, ErrRefused) {
		t.Fatalf("of a running node: %v", err)
	}
	stop()
	for !rootsOn(t, second) { // the log goes to the other device when it gets there
		n = l.open(c)
		stop()
	}
	if _, err := setup.SalvageStore(ctx, c, false, nil); !errors.Is(err, ErrRefused) || setup.NeedsSalvage(ctx, c) {
		t.Fatalf("of a whole pool: %v", err)
	}
	before, err := pool.Read(c.DataDir)
	if err != nil || before.Salvaging {
		t.Fatalf("%+v %v", before, err)
	}
	if err := os.Remove(second); err != nil {
		t.Fatal(err)
	}
	if err := setup.ForgetDevice(c, d.UUID, false); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(ctx, c, Options{}); err == nil || !strings.Contains(err.Error(), "twinsan store salvage") {
		t.Fatalf("without its metadata: %v", err)
	}
	s, err := setup.SalvageStore(ctx, c, true, nil)
	if err != nil || len(s.Missing) != 1 || s.Missing[0] != d.UUID || len(s.Devices) != 1 || s.Findable == 0 ||
		!setup.NeedsSalvage(ctx, c) {
		t.Fatalf("%+v %v", s, err)
	}
	// It was interrupted: the node waits for it.
	record, err := pool.Read(c.DataDir)
	if err != nil || record.Salvaging {
		t.Fatalf("%+v %v", record, err)
	}
	record.Salvaging = true
	if err := record.Write(c.DataDir); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(ctx, c, Options{}); !errors.Is(err, pool.ErrSalvaging) {
		t.Fatalf("in the middle: %v", err)
	}
	if _, err := setup.SalvageStore(ctx, c, false, nil); err != nil {
		t.Fatal(err)
	}
	after, err := pool.Read(c.DataDir)
	if err != nil || after.Salvaging || len(after.Forget) != 0 || len(after.Devices) != 1 ||
		after.Pool != before.Pool || after.Generation <= before.Generation {
		t.Fatalf("%+v %v", after, err)
	}
	// Through, but for the record.
	after.Salvaging = true
	if err := after.Write(c.DataDir); err != nil {
		t.Fatal(err)
	}
	if _, err := setup.SalvageStore(ctx, c, false, nil); err != nil {
		t.Fatal(err)
	}
	n = l.open(c)
	if _, held := n.store.Salvaged(); !held {
		t.Error("nothing is held")
	}
	stop()
	if err := setup.EndSalvage(ctx, c); err != nil {
		t.Fatal(err)
	}
	if r, err := setup.CheckStore(ctx, c, nil, false); err != nil || r.Count != 0 {
		t.Fatalf("%+v %v", r, err)
	}
}

// rootsOn says whether both roots that a start may begin with are on the second device of a
// pool, which is at path.
func rootsOn(t *testing.T, path string) bool {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	page := make([]byte, format.PageSize)
	if _, err := f.ReadAt(page, format.SuperblockOffsets[0]); err != nil {
		t.Fatal(err)
	}
	sb, err := format.ParseSuperblock(page)
	if err != nil {
		t.Fatal(err)
	}
	return !slices.ContainsFunc(append(slices.Clone(sb.Root), sb.Previous...), func(e format.Extent) bool {
		return e.Addr.Segment() < sb.Members[1].First
	})
}
