package replication

import (
	"errors"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
)

// resyncTo waits for a resync of volume 1 for which ok, called with the volume's mutex, returns true.
func (n *testNode) resyncTo(t *testing.T, peer NodeID, ok func(*follower) bool) (s *resyncState) {
	t.Helper()
	v := n.Volume(1)
	eventually(t, "a resync has come so far", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		s = v.owner.syncing[peer]
		return s != nil && v.owner.follower(peer) != nil && ok(v.owner.follower(peer))
	})
	return s
}

// loneOwner starts node 1 of three, with a volume full of data whose other two replicas are not filled yet.
func (b *bench) loneOwner(size int) *testNode {
	b.members = []NodeID{1, 2, 3}
	a := b.start(1)
	b.create(uint64(size), 1)
	b.addReplica(3, ReplicaID{3})
	eventually(b.t, "it serves", func() bool { return a.Volume(1) != nil && a.Volume(1).Status().Serving })
	if err := a.do(&Request{Op: OpWrite, Len: uint64(size), Data: pattern(1, size)}); err != nil {
		b.t.Fatal(err)
	}
	return a
}

// TestResyncOutlastsEpoch (Y10): the second copy comes in sync while the third is filled. That resync goes on, and no
// longer counts as one of a volume with one good copy.
func TestResyncOutlastsEpoch(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	g := newBarrier()
	b.wrapPool(3, func(p Pool) Pool { return wrappedPool{p, func(c Copy) Copy { return gatedCopy{c, g} }} })
	a := b.loneOwner(4 << 20)
	g.armed.Store(true)
	b.start(3)
	<-g.reached
	s := a.resyncTo(t, 3, func(*follower) bool { return true })
	if n := a.resyncs.lone.Load(); n != 1 {
		t.Errorf("%d resyncs are of a lone copy", n)
	}
	b.start(2)
	b.inSync(1, 2)
	eventually(t, "no resync is of a lone copy", func() bool { return a.resyncs.lone.Load() == 0 })
	close(g.open)
	b.inSync(1, 2, 3)
	if sent := s.sent.Load(); sent != a.Resyncs().SentBytes/2 {
		t.Errorf("the first attempt has sent %d bytes, both resyncs %d", sent, a.Resyncs().SentBytes)
	}
	b.equal()
}

// TestJoinWaits (M4): two replicas are equal at the same time. The second is proposed when the first is recorded.
func TestJoinWaits(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a := b.loneOwner(1 << 20)
	a.resyncs.active.Add(shortAtOnce) // both wait for their turn, or no second one would begin
	b.start(2)
	b.start(3)
	eventually(t, "both wait", func() bool { return a.Resyncs().Waiting == 2 })
	b.court.reach(1, false)
	a.resyncs.active.Add(-shortAtOnce)
	for _, peer := range []NodeID{2, 3} {
		a.resyncTo(t, peer, func(f *follower) bool { return f.joining })
	}
	b.court.reach(1, true)
	b.inSync(1, 2, 3)
	b.equal()
}

// TestCallOvertaken (Y10): a call that the replica refuses for its epoch is repeated if the resync has a later one by
// then, and only then.
func TestCallOvertaken(t *testing.T) {
	b := newBench(t)
	a, _ := b.pair(1 << 20)
	s := newResync(a.Volume(1), 2, nil, 7)
	s.ctx = t.Context()
	var epochs []uint64
	_, err := s.callBy(func(h wire.Header, _ wire.Method, _, _ []byte, _ <-chan struct{}) (link.Reply, error) {
		epochs, s.epoch = append(epochs, h.Epoch), 8
		return link.Reply{}, link.ErrStale
	}, wire.SyncEnd, nil, nil)
	if !errors.Is(err, link.ErrStale) || !slices.Equal(epochs, []uint64{7, 8}) {
		t.Errorf("calls in the epochs %v, then %v", epochs, err)
	}
}
