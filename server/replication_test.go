package server

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/remote"
	"github.com/twinsan/twinsan/server/status"
	testlab "github.com/twinsan/twinsan/tests/lab"
)

// directLine is the way to a cluster in this process.
type directLine struct{ remote.Other }

func (directLine) CA() []byte   { return []byte("ca") }
func (directLine) Close() error { return nil }

// twoSites is two clusters of one node that know each other, and a volume data on the first.
func twoSites(t *testing.T) (l *lab, a, b *Node) {
	t.Helper()
	l, _, a = solo(t)
	m, _, b := solo(t)
	_ = m
	for _, x := range []struct {
		at, to *Node
		name   string
	}{{a, b, "site2"}, {b, a, "site1"}} {
		x.at.Remotes.SetDialer(func(remote.Address) (remote.Line, error) { return directLine{x.to.Replications.Copies()}, nil })
		if _, err := x.at.Remotes.SetRemote(t.Context(), RemoteSpec{Name: x.name, Addresses: []string{"10.0.0.1"}, Token: "t",
			Fingerprint: fmt.Sprintf("%x", sha256.Sum256([]byte("ca")))}, false); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := a.Volumes.CreateVolume(t.Context(), VolumeSpec{Name: "data", Size: 64 << 20, Dedup: true,
		Compress: true}); err != nil {
		t.Fatal(err)
	}
	l.awaitVolume(a, "data", status.VolumeOnline, "a")
	return l, a, b
}

// request does one request at a volume, as the device server does.
func request(t *testing.T, n *Node, volume string, r replication.Request) {
	t.Helper()
	submit(t, n, n.cluster.State().VolumeNamed(volume).ID, r)
}

func content(t *testing.T, n *Node, volume string) [32]byte {
	t.Helper()
	b := make([]byte, 64<<20)
	request(t, n, volume, replication.Request{Op: replication.OpRead, Len: uint64(len(b)), Data: b})
	return sha256.Sum256(b)
}

func someData(seed uint64, n int) []byte {
	b, r := make([]byte, n), rand.New(rand.NewPCG(seed, 1))
	testlab.Fill(r, b)
	return b
}

// Two real clusters: the copy follows, is closed, takes over, and the way back brings the changes home.
func TestReplication(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	_, a, b := twoSites(t)
	write := func(n *Node, at uint64, data []byte) {
		request(t, n, "data", replication.Request{Op: replication.OpWrite, Off: at, Len: uint64(len(data)), Data: data})
	}
	write(a, 0, someData(1, 3<<20))
	if _, err := a.Replications.AddReplication(ctx, ReplicationSpec{Volumes: []string{"data"}, Remote: "site2",
		Every: time.Hour}); err != nil {
		t.Fatal(err)
	}
	run := func(n *Node) *Replication {
		t.Helper()
		r, err := n.Replications.RunReplication(ctx, "data", false)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	run(a)
	write(a, 1<<20, someData(2, 8192))
	write(a, 40<<20, someData(3, 1<<20))
	request(t, a, "data", replication.Request{Op: replication.OpUnmap, Len: 1 << 20})
	begun := time.Now()
	if r := run(a); r.Role != ReplicationSends || r.Snapshots != 1 || r.Sent > 2<<20 ||
		r.Lag > time.Minute+time.Since(begun) {
		t.Errorf("%+v", r)
	}
	if content(t, a, "data") != content(t, b, "data") {
		t.Fatal("the copy differs")
	}
	if _, err := b.Volumes.SetVolumeHosts(ctx, "data", nil, true); !errors.Is(err, ErrRefused) {
		t.Errorf("hosts can see the copy: %v", err)
	}
	// The first moment may have been on its way when the first run was asked for: then there is one more.
	if s, err := b.Snapshots.Snapshots(ctx, "data", false); err != nil || len(s) < 2 {
		t.Errorf("snapshots of the copy: %+v, %v", s, err)
	} else if _, err := b.Snapshots.CloneSnapshot(ctx, CloneSpec{Volume: "data", Snapshot: s[0].Name, Name: "look"}); err != nil {
		t.Error(err)
	}

	write(a, 50<<20, someData(4, 4096)) // is lost with the first site
	if _, err := b.Replications.TurnReplication(ctx, "data", TurnFailOver, false, false); err != nil {
		t.Fatal(err)
	}
	write(b, 60<<20, someData(5, 4096))
	if _, err := a.Replications.RunReplication(ctx, "data", false); !errors.Is(err, remote.ErrBothSend) {
		t.Errorf("two sides that may write: %v", err)
	}
	if _, err := b.Replications.TurnReplication(ctx, "data", TurnReverse, false, false); err != nil {
		t.Fatal(err)
	}
	if r := run(b); r.Sent > 1<<20 {
		t.Errorf("%d bytes went back for one block", r.Sent)
	}
	if content(t, a, "data") != content(t, b, "data") {
		t.Fatal("the first site differs after the way back")
	}

	// Home again, planned.
	write(b, 61<<20, someData(6, 4096))
	want := content(t, b, "data")
	if _, err := b.Replications.TurnReplication(ctx, "data", TurnSwitch, false, false); err != nil {
		t.Fatal(err)
	}
	if content(t, a, "data") != want {
		t.Fatal("the switch has lost something")
	}
	if _, err := a.Volumes.SetVolumeHosts(ctx, "data", nil, true); err != nil {
		t.Error(err)
	}
	if _, err := a.Replications.RemoveReplication(ctx, "data", false, false); err != nil {
		t.Error(err)
	}
}

// A node is asked to end a replication from another cluster, and does not own the copy. The owner ends it.
func TestRemoveReplicationElsewhere(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	l := newLab(t)
	a, b := l.join(l.config("a", false), l.config("b", false))
	far, _, c := solo(t)
	c.Remotes.SetDialer(func(remote.Address) (remote.Line, error) { return directLine{a.Replications.Copies()}, nil })
	if _, err := c.Remotes.SetRemote(ctx, RemoteSpec{Name: "here", Addresses: []string{"10.0.0.1"}, Token: "t",
		Fingerprint: fmt.Sprintf("%x", sha256.Sum256([]byte("ca")))}, false); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Volumes.CreateVolume(ctx, VolumeSpec{Name: "data", Size: 8 << 20}); err != nil {
		t.Fatal(err)
	}
	far.awaitVolume(c, "data", status.VolumeOnline, "a")
	if _, err := c.Replications.AddReplication(ctx, ReplicationSpec{Volumes: []string{"data"}, Remote: "here",
		Every: time.Hour}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Replications.RunReplication(ctx, "data", true); err != nil {
		t.Fatal(err)
	}
	other := a
	if l.awaitVolume(a, "data", status.VolumeOnline, "a", "b").Owner == "a" {
		other = b
	}
	if _, err := other.Replications.RemoveReplication(ctx, "data", false, true); !errors.Is(err, ErrNotReady) {
		t.Errorf("a node that does not own the copy: %v", err)
	}
	if _, err := l.follow(other, func(n *Node, here bool) (*Replication, error) {
		return n.Replications.RemoveReplication(ctx, "data", false, here)
	}); err != nil {
		t.Error(err)
	}
	if list, err := other.Replications.Replications(ctx); err != nil || len(list) > 0 {
		t.Errorf("%+v, %v", list, err)
	}
}
