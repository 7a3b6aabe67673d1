package replication

import (
	"context"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// halfFilled makes a replica that was being filled when its owner was lost for good. old is the content from before the
// resync, which is partly replaced.
func halfFilled(t *testing.T) (b *bench, c *testNode, path string, old image) {
	const size, piece = 32 << 20, 1 << 20
	b = newBench(t)
	var cut atomic.Bool
	var left fuse // of all connections of the owner, from then on
	left.left.Store(10 << 20)
	b.wire = func(from, _ NodeID, c net.Conn) net.Conn {
		if from != 1 || !cut.Load() {
			return c
		}
		return &sharedFuse{c, &left}
	}
	path = filepath.Join(t.TempDir(), "b")
	a, c := b.start(1), b.startOn(2, path, true)
	b.create(size, 1)
	b.inSync(1, 2)
	fill := func(seed uint64) image {
		all := make(image, size/blockSize)
		for off := uint64(0); off < size; off += piece {
			data := pattern(seed+off, piece)
			a.write(t, off, data)
			all.write(off, data)
		}
		return all
	}
	old = fill(1)
	b.inSync(1, 2) // where the machine is busy it may have been dropped meanwhile
	b.stop(2, c)
	b.inSync(1)
	changed := fill(2)
	cut.Store(true)
	c = b.startOn(2, path, false)
	eventually(t, "the link breaks", func() bool { return left.left.Load() < 0 })
	b.stop(1, a)
	cut.Store(false)
	now := func(off uint64, dst []byte) {
		if err := c.Volume(1).localCopy().Read(t.Context(), off, dst); err != nil {
			t.Fatal(err)
		}
	}
	if old.is(now) || changed.is(now) {
		t.Fatal("the copy is no mixture: the test shows nothing")
	}
	return b, c, path, old
}

// sharedFuse is a connection that breaks with others, when so many bytes have been written
// to all of them.
type sharedFuse struct {
	net.Conn
	all *fuse
}

func (f *sharedFuse) Write(b []byte) (int, error) {
	if f.all.left.Add(-int64(len(b))) < 0 {
		f.Conn.Close()
		return 0, net.ErrClosed
	}
	return f.Conn.Write(b)
}

// promote makes the copy of node 2 the volume, as an operator does by force (B3).
func (b *bench) promote() {
	b.amend(func(r *Record) {
		r.Owner, r.InSync, r.Forced = 2, []NodeID{2}, true
		r.Replicas[0].ID[0]++
	})
}

// fallbacks counts the snapshots that the node keeps as fallbacks of its own copies.
func (n *testNode) fallbacks() (count int) {
	for _, x := range n.store.Snapshots(0) {
		if isFallback(x.ID()) {
			count++
		}
	}
	return count
}

// Y2: the owner is lost for good in the middle of a resync. The replica that it was filling
// is promoted, and is the volume as it was before, and not a mixture; after a restart, too.
func TestFallback(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		b, c, path, old := halfFilled(t)
		if restart {
			b.stop(2, c)
			c = b.startOn(2, path, false)
			eventually(t, "the copy is there", func() bool {
				v := c.Volume(1)
				return v != nil && v.localCopy() != nil
			})
		}
		if s, ok := c.Volume(1).Standing(); !ok || s.Consistent || s.Fallback == (vol.OpID{}) {
			t.Errorf("restart %t: standing %+v, %t", restart, s, ok)
		}
		b.promote()
		if !c.holds(t, old) {
			t.Fatalf("restart %t: the promoted copy is not what it was before the resync", restart)
		}
		eventually(t, "the fallback goes", func() bool { return c.fallbacks() == 0 })
		c.write(t, 8192, pattern(3, 4096))
		a := b.start(1) // another machine in the place of the lost one
		b.inSync(1, 2)
		b.equal()
		// It takes snapshots of the stream like any other copy.
		c.moveTo(t, 1)
		eventually(t, "a snapshot is taken", func() bool { return a.Volume(1).TakeSnapshot(t.Context(), 77) == nil })
		eventually(t, "the snapshot is on both", func() bool { return c.store.Snapshot(77) != nil })
		b.stop(2, c)
		b.stop(1, a)
	}
}

// A resync that comes to its end leaves nothing behind, and neither does a pool that gets full
// in the middle of it.
func TestFallbackGoes(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	path := filepath.Join(t.TempDir(), "b")
	a, c := b.start(1), b.startOn(2, path, true)
	b.create(8<<20, 1)
	b.inSync(1, 2)
	a.write(t, 0, pattern(1, 1<<20))
	b.stop(2, c)
	a.write(t, 0, pattern(2, 1<<20))
	b.inSync(1)
	pool := &keeping{}
	b.wrap = func(id NodeID, p Pool) Pool { pool.Pool = p; return pool }
	c = b.startOn(2, path, false)
	b.inSync(1, 2)
	if n := pool.taken.Load(); n != 1 {
		t.Errorf("%d fallbacks were taken", n)
	}
	eventually(t, "the fallback goes", func() bool { return c.fallbacks() == 0 })
	b.equal()

	v := c.Volume(1)
	v.copy.fallbacks.keep(t.Context(), v.localCopy())
	if c.fallbacks() != 1 {
		t.Fatal("no fallback was taken")
	}
	if v.tick(c.now()); !v.copy.fallbacks.kept.Load() {
		t.Error("the fallback was given up with room left")
	}
	pool.full.Store(true)
	eventually(t, "the fallback goes", func() bool { return c.fallbacks() == 0 })
	if v.copy.fallbacks.keep(t.Context(), v.localCopy()); c.fallbacks() != 0 {
		t.Error("a fallback was taken in a full pool")
	}
	if !strings.Contains(b.eventsOf(2), "fallback-dropped") {
		t.Error("nobody was told")
	}
}

// The fallback of a copy is deleted with the volume.
func TestFallbackOfDeletedVolume(t *testing.T) {
	b := newBench(t)
	a, c := b.pair(8 << 20)
	a.write(t, 0, pattern(1, 1<<20))
	v := c.Volume(1)
	v.copy.fallbacks.keep(t.Context(), v.localCopy())
	known := KnownSnapshots{Next: 100, Of: func(vol.ID) vol.ID { return 0 }}
	if c.ReconcileSnapshots(known); c.fallbacks() != 1 {
		t.Fatal("the fallback of a volume that is there was not kept")
	}
	b.amend(func(r *Record) { r.Deleted = true })
	eventually(t, "the copy is deleted", func() bool { return c.store.Volume(1) == nil })
	if c.ReconcileSnapshots(known); c.fallbacks() != 0 {
		t.Error("the fallback of a deleted volume stays")
	}
}

// keeping is a pool that counts fallbacks and may say that it is full.
type keeping struct {
	Pool
	taken   atomic.Int32
	full    atomic.Bool
	missing atomic.Int64
}

func (p *keeping) ForgeSnapshot(ctx context.Context, id, of, base vol.ID, blocks uint64) error {
	if isFallback(id) {
		p.taken.Add(1)
	}
	return p.Pool.ForgeSnapshot(ctx, id, of, base, blocks)
}

func (p *keeping) Room() lsfs.Room {
	r := p.Pool.Room()
	r.Missing = p.missing.Load()
	if p.full.Load() {
		r.Live = r.Usable
	}
	return r
}

// An older fallback that has not been deleted yet is nothing that a copy goes back to when the owner dies while it
// makes that equal (M3).
func TestOlderFallback(t *testing.T) {
	b := newBench(t)
	_, c := b.pair(1 << 20)
	v := c.Volume(1)
	v.copy.fallbacks.keep(t.Context(), v.localCopy())
	x := v.copy.fallbacks.newest()
	if x == nil {
		t.Fatal("the copy has no fallback")
	}
	m := lsfs.Meta{Durable: x.Point(), SyncFrom: vol.OpID{Epoch: 1, Seq: 1}}
	if v.copy.fallbacks.halfway(m) == nil {
		t.Error("the copy would not go back to its fallback")
	}
	m.Durable.Seq += 2
	if v.copy.fallbacks.halfway(m) != nil {
		t.Error("the copy would go back to an older fallback")
	}
}
