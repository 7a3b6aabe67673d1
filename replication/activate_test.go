package replication

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// stubbornCopy refuses to note anything down while refuses is set.
type stubbornCopy struct {
	Copy
	refuses *atomic.Bool
}

func (c stubbornCopy) SetMeta(ctx context.Context, m lsfs.Meta) error {
	if c.refuses.Load() {
		return errors.New("not now")
	}
	return c.Copy.SetMeta(ctx, m)
}

// unableOnTwo starts a pair with some content. The activations of node 2 fail while the result is set.
func (b *bench) unableOnTwo(t *testing.T, content []byte) (a, c *testNode, unable *atomic.Bool) {
	unable = new(atomic.Bool)
	b.wrap = func(id NodeID, p Pool) Pool {
		if id != 2 {
			return p
		}
		return wrappedPool{p, func(c Copy) Copy { return stubbornCopy{c, unable} }}
	}
	a, c = b.pair(4 << 20)
	a.write(t, 0, content)
	unable.Store(true)
	return a, c, unable
}

func (b *bench) failsToActivate(id NodeID) {
	b.t.Helper()
	eventually(b.t, "the activation has failed", func() bool {
		return strings.Contains(b.eventsOf(id), "activation-failed")
	})
}

// TestUnableOwnerPasses (M3): a new owner that cannot activate gives the volume to the other member.
func TestUnableOwnerPasses(t *testing.T) {
	t.Parallel()
	b, content := newBench(t), pattern(1, blockSize)
	a, _, unable := b.unableOnTwo(t, content)
	a.moveTo(t, 2)
	b.failsToActivate(2)
	eventually(t, "node 1 owns the volume again", func() bool { return b.record().Owner == 1 })
	unable.Store(false)
	eventually(t, "node 1 serves", a.Volume(1).Serving)
	if !bytes.Equal(a.read(t, 0, blockSize), content) {
		t.Error("the content has changed")
	}
	b.inSync(1, 2)
}

// TestUnableOwnerTriesAgain (M3): the only member serves as soon as it can, and tells of its failures once.
func TestUnableOwnerTriesAgain(t *testing.T) {
	t.Parallel()
	b, content := newBench(t), pattern(1, blockSize)
	a, c, unable := b.unableOnTwo(t, content)
	b.stop(1, a)
	c.Ended(1, a.cfg.Incarnation)
	b.failsToActivate(2)
	unable.Store(false)
	eventually(t, "node 2 serves", c.Volume(1).Serving)
	if !bytes.Equal(c.read(t, 0, blockSize), content) {
		t.Error("the content has changed")
	}
	if events := b.eventsOf(2); strings.Count(events, "activation-failed") != 1 {
		t.Errorf("events: %s", events)
	}
}

// TestAbleAfterPassing (M6, M7): a new owner has proposed another one without an answer, and can activate then. It does
// not serve: the other node would not wait for its lease.
func TestAbleAfterPassing(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c, unable := b.unableOnTwo(t, pattern(1, blockSize))
	b.court.reach(2, false)
	a.moveTo(t, 2)
	eventually(t, "node 2 has proposed node 1", c.Volume(1).cedes)
	unable.Store(false)
	eventually(t, "node 1 has promised the epoch", func() bool {
		return a.store.Volume(1).Meta().Promised == b.record().Epoch
	})
	time.Sleep(200 * time.Millisecond) // an epoch opens in milliseconds
	if role := c.Volume(1).Status().Role; role != Activating {
		t.Errorf("node 2 is %v", role)
	}
	b.court.reach(2, true)
	eventually(t, "node 1 serves", a.Volume(1).Serving)
}

// unmappedCopy cannot read its metadata until mended returns true.
type unmappedCopy struct {
	Copy
	mended func() bool
}

func (c unmappedCopy) Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error {
	if !c.mended() {
		return errBadPage
	}
	return c.Copy.Fingerprints(ctx, start, dst)
}

// TestUnreadableTail (M3): both nodes stop, and the owner's log ends with a write that the replica lacks. The owner
// cannot read a block of it, or its metadata. The replica takes over with all that was acknowledged.
func TestUnreadableTail(t *testing.T) {
	t.Parallel()
	for _, damage := range []string{"block", "metadata"} {
		t.Run(damage, func(t *testing.T) {
			t.Parallel()
			const size = 4 << 20
			b := newBench(t)
			disks, _, open := b.onDisks(2)
			start := b.carryingLost(open)
			a, _ := b.pairBy(start, size)
			want := pattern(1, size)
			a.write(t, 0, want)
			b.stopAll()
			tail(t, disks[1], open(1), b.key, []vol.BlockNo{100})
			resigned := func() bool { return b.record().Owner == 2 }
			if damage == "block" {
				disks[1].FlipBit(placeOn(t, disks[1], pattern(1000, 64*blockSize)[:64]), 8*2000)
			} else {
				b.wrapPool(1, func(p Pool) Pool {
					return wrappedPool{p, func(c Copy) Copy { return unmappedCopy{c, resigned} }}
				})
			}
			nodes := []*testNode{start(2), start(1)}
			eventually(t, "node 2 owns the volume", resigned)
			b.inSync(1, 2)
			b.equal()
			for _, n := range nodes {
				if !bytes.Equal(n.all(t, size), want) {
					t.Errorf("the content differs through node %d", n.self)
				}
			}
			if events := b.eventsOf(1); strings.Count(events, "activation-failed") != 1 {
				t.Errorf("events: %s", events)
			}
		})
	}
}

// TestUnreadableTailOfThree (M3): the owner has made one replica equal in part when it meets its damage. The other two
// copies agree afterwards, and have all that was acknowledged.
func TestUnreadableTailOfThree(t *testing.T) {
	t.Parallel()
	const size = 4 << 20
	b := newBench(t)
	b.members = []NodeID{1, 2, 3}
	disks, _, open := b.onDisks(3)
	start := b.carryingLost(open)
	start(3)
	a, _ := b.pairBy(start, size)
	b.addReplica(3, ReplicaID{3})
	b.inSync(1, 2, 3)
	want := pattern(1, size)
	a.write(t, 0, want)
	b.stopAll()
	const intact, spoilt = 100, 2 * wire.ChunkBlocks
	tail(t, disks[1], open(1), b.key, []vol.BlockNo{intact, spoilt})
	disks[1].FlipBit(placeOn(t, disks[1], pattern(1001, 64*blockSize)[:64]), 8*2000)
	nodes := []*testNode{start(2), start(3), start(1)}
	eventually(t, "another node owns the volume", func() bool { return b.record().Owner != 1 })
	b.inSync(1, 2, 3)
	b.equal()
	with := bytes.Clone(want)
	copy(with[intact*blockSize:], pattern(1000, 64*blockSize))
	for _, n := range nodes {
		if got := n.all(t, size); !bytes.Equal(got, want) && !bytes.Equal(got, with) {
			t.Errorf("the content differs through node %d", n.self)
		}
	}
}

// TestRefusedTail (M3): both nodes stop, and the owner's log ends with a write that the replica cannot store. The owner
// serves alone until it can.
func TestRefusedTail(t *testing.T) {
	t.Parallel()
	for name, cause := range map[string]error{"full": lsfs.ErrNoSpace, "damaged": errBadPage} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			b.timing.Stall = quick.Stall
			disks, start, open := b.onDisks(2)
			b.pairBy(start, 4<<20)
			b.stopAll()
			tail(t, disks[1], open(1), b.key, []vol.BlockNo{100})
			var faults *faulty
			b.wrapPool(2, func(p Pool) Pool {
				faults = newFaulty(p)
				faults.broken.Store(&cause)
				return faults
			})
			start(2)
			a := start(1)
			b.inSync(1)
			if !bytes.Equal(a.read(t, 100*blockSize, 64*blockSize), pattern(1000, 64*blockSize)) {
				t.Error("the owner's last write is lost")
			}
			faults.broken.Store(nil)
			b.inSync(1, 2)
			b.equal()
		})
	}
}
