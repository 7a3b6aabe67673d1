package server

import (
	"testing"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/server/status"
)

// Every read of a disk that was given up fails, and that does not end the node.
func TestLostDiskIsNoFailure(t *testing.T) {
	for state, want := range map[disks.State]bool{disks.OK: true, disks.Lost: false} {
		reads, d, failing := readTallies{}, disks.Info{State: state}, false
		for range readless {
			d.Usage.Reads += 100
			d.Usage.ReadErrors += 100
			failing = reads.failing(&d)
		}
		if failing != want {
			t.Errorf("a disk in state %s fails: %v", state, failing)
		}
	}
}

// A node whose disk hangs has a successor only while the disks of the other node answer.
func TestSharedStorageStalls(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a, b := l.pair()
	if _, err := a.Volumes.CreateVolume(t.Context(), VolumeSpec{Name: "vm", Size: 64 << 20, AnyHost: true}); err != nil {
		t.Fatal(err)
	}
	v := l.awaitVolume(a, "vm", status.VolumeOnline, "a", "b")
	owner, other := a, b
	if v.Owner == "b" {
		owner, other = b, a
	}
	if !owner.successors(t.Context(), owner.cluster.State()) {
		t.Error("the other node has a good copy, and its disk answers")
	}
	disk := other.config.Store.Devices[0]
	other.disks.stalled.Store(&disk)
	if owner.successors(t.Context(), owner.cluster.State()) {
		t.Error("the disk of the other node does not answer either")
	}
	s, err := owner.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	found := false
	for _, p := range s.Problems {
		found = found || p.Code == "device-stalled"
	}
	if !found {
		t.Errorf("problems %+v", s.Problems)
	}
}
