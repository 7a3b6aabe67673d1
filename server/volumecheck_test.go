package server

import (
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/server/status"
)

// TestCheckNamesState: copies have the same blocks and different reservations. A check says so.
func TestCheckNamesState(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a, b := l.pair()
	if _, err := a.Volumes.CreateVolume(t.Context(), VolumeSpec{Name: "vm", Size: 8 << 20}); err != nil {
		t.Fatal(err)
	}
	stored := b.store.Volume(l.awaitVolume(b, "vm", status.VolumeOnline, "a", "b").ID)
	if err := stored.UpdateMeta(t.Context(), func(m *lsfs.Meta) { m.State = make([]byte, 20) }); err != nil {
		t.Fatal(err)
	}
	if digests, equal, err := l.check(a, "vm"); err != nil || equal || !digests[1].State {
		t.Errorf("%+v, %v, %v", digests, equal, err)
	}
}
