package server

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/server/status"
)

// A volume that is being filled is no disk for hosts yet, and takes no other content.
func TestFillVolume(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	if v, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 8 << 20, Filling: "import a"}); err != nil ||
		v.Filling != "import a" {
		t.Fatalf("%+v, %v", v, err)
	}
	l.awaitVolume(n, "vm", status.VolumeOnline, "a")
	fill := func(spec FillSpec) error {
		sent := false
		return n.Transfers.WriteVolume(ctx, spec, func() (ContentPart, error) {
			if sent {
				return ContentPart{}, io.EOF
			}
			sent = true
			return ContentPart{Data: make([]byte, 4096)}, nil
		}, func(uint64) error { return nil })
	}
	part, last := FillSpec{Volume: "vm", Filling: "import a"}, FillSpec{Volume: "vm", Filling: "import a", Last: true}
	if err := fill(part); err != nil {
		t.Fatal(err)
	}
	for _, other := range []string{"", "import b"} {
		if err := fill(FillSpec{Volume: "vm", Filling: other}); !errors.Is(err, ErrRefused) {
			t.Errorf("%q is written into it: %v", other, err)
		}
	}
	if _, err := n.Volumes.SetVolumeHosts(ctx, "vm", nil, true); !errors.Is(err, ErrRefused) ||
		!strings.Contains(err.Error(), "--continue") {
		t.Errorf("hosts can see half a disk: %v", err)
	}
	if err := fill(last); err != nil {
		t.Fatal(err)
	}
	if err := fill(last); !errors.Is(err, ErrRefused) {
		t.Errorf("a complete volume is filled: %v", err)
	}
	if _, err := n.Volumes.SetVolumeHosts(ctx, "vm", nil, true); err != nil {
		t.Error(err)
	}
}

// The snapshot of an export that nobody ended goes by itself, but not while it is read.
func TestTemporarySnapshot(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l, _, n := solo(t)
	if _, err := n.Volumes.CreateVolume(ctx, VolumeSpec{Name: "vm", Size: 8 << 20}); err != nil {
		t.Fatal(err)
	}
	id := l.awaitVolume(n, "vm", status.VolumeOnline, "a").ID
	if _, err := n.Snapshots.CreateSnapshots(ctx, "mine", []string{"vm"}, ""); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Snapshots.TakeTemporary(ctx, "export-1", []string{"vm"}, ""); err != nil {
		t.Fatal(err)
	}
	if list, err := n.Snapshots.Snapshots(ctx, "vm", true); err != nil || list[0].Temporary || !list[1].Temporary {
		t.Errorf("%v, %+v", err, list)
	}
	found := func() *time.Time {
		if s := n.cluster.State().SnapshotNamed(id, "export-1"); s != nil {
			return &s.Until
		}
		return nil
	}
	first := *found()
	old := *n.cluster.State().SnapshotNamed(id, "export-1")
	old.Until = time.Now().Add(time.Hour) // it has been read for a long time
	n.Transfers.renewal(&old)(ctx)
	if until := *found(); !until.After(first) {
		t.Errorf("it goes at %s while it is read", until)
	}
	k := n.Snapshots.newKeeper()
	if k.keep(ctx, time.Now().Add(temporaryFor-time.Hour)); found() == nil {
		t.Error("it goes too early")
	}
	k.keep(ctx, time.Now().Add(temporaryFor+time.Minute))
	if found() != nil || n.cluster.State().SnapshotNamed(id, "mine") == nil {
		t.Errorf("left: %+v", n.cluster.State().Snapshots)
	}
}
