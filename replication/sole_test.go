package replication

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// TestSole: an owner without another good copy meets damaged metadata in a write. This write is refused, and everything
// else is served. When the other copy comes back, it repairs the blocks.
func TestSole(t *testing.T) {
	t.Parallel()
	const size, used = 10 << 20, 8 << 20
	b, disks, start, a, c := diskPair(t, size)
	want := pattern(1, size)
	clear(want[used:])
	a.write(t, 0, want[:used])
	b.stop(2, c)
	b.inSync(1)
	b.stop(1, a)
	if n := damageMaps(disks[1]); n < 4 {
		t.Fatalf("%d pages were damaged", n)
	}
	a = start(1)
	eventually(t, "the last good copy is served", func() bool { v := a.Volume(1); return v != nil && v.Serving() })
	bad := unreadableAt(t, a, used)
	write := func(off int) error {
		return a.do(&Request{Op: OpWrite, Off: uint64(off), Len: blockSize, Data: want[:blockSize]})
	}
	for range 3 {
		if err := write(bad); !errors.Is(err, ErrMedium) {
			t.Fatalf("a write that needs damaged metadata: %v", err)
		}
		if err := write(used); err != nil {
			t.Fatalf("a write elsewhere: %v", err)
		}
	}
	if n := strings.Count(b.eventsOf(1), "write-refused"); n != 1 {
		t.Errorf("%d events", n)
	}
	copy(want[used:], want[:blockSize])

	start(2)
	b.inSync(1, 2)
	got := make([]byte, size)
	eventually(t, "node 1 has all again", func() bool {
		// It takes the owner a moment to repair the blocks that it had given up.
		err := a.do(&Request{Op: OpRead, Len: size, Data: got})
		return err == nil && bytes.Equal(got, want) && a.store.Volume(1).Read(t.Context(), 0, make([]byte, size)) == nil
	})
	if err := write(bad); err != nil {
		t.Error(err)
	}
	b.equal()
}

// spentPool refuses the next write of a sole copy when it is armed, as a store whose room is gone.
type spentPool struct {
	Pool
	armed *atomic.Bool
}

func (p spentPool) Append(op *lsfs.Op) {
	if !op.Sole || !p.armed.Swap(false) {
		p.Pool.Append(op)
		return
	}
	p.Pool.Append(&lsfs.Op{Kind: lsfs.OpSnapshot, Volume: op.Volume, ID: op.ID, Done: func(_ *lsfs.Op, err error) {
		op.Refused = fmt.Errorf("volume %d: %w", op.Volume, lsfs.ErrNoSpace)
		op.Done(op, err)
	}})
}

// TestSoleWithoutRoom: the only good copy has no room for a write that has a number. The host hears that, and is served
// on. The replica comes in sync without the write.
func TestSoleWithoutRoom(t *testing.T) {
	t.Parallel()
	b, armed := newBench(t), new(atomic.Bool)
	b.wrap = func(_ NodeID, p Pool) Pool { return spentPool{p, armed} }
	a, c := b.pair(1 << 20)
	want := pattern(1, 2*blockSize)
	a.write(t, 0, want[:blockSize])
	b.stop(2, c)
	b.inSync(1)
	eventually(t, "the write is refused", func() bool { // once the owner knows that it is alone
		armed.Store(true)
		return errors.Is(a.do(&Request{Op: OpWrite, Len: blockSize, Data: want[:blockSize]}), ErrNoSpace)
	})
	if n, events := a.Refusals(), b.eventsOf(1); n != 1 || strings.Contains(events, "write-refused") {
		t.Errorf("%d refusals counted; events: %s", n, events)
	}
	a.write(t, blockSize, want[blockSize:])
	b.start(2)
	b.inSync(1, 2)
	if !bytes.Equal(a.read(t, 0, len(want)), want) {
		t.Error("the content has changed")
	}
	b.equal()
}

// TestSoleFills: a replica that is being filled has stored a write that the owner refuses. It does not count before the
// owner can be compared with it.
func TestSoleFills(t *testing.T) {
	t.Parallel()
	const size, used = 10 << 20, 8 << 20
	b, disks, start, a, c := diskPair(t, size)
	a.write(t, 0, pattern(1, used))
	b.stop(2, c)
	b.inSync(1)
	b.stop(1, a)
	damageMaps(disks[1])
	a = start(1)
	eventually(t, "the last good copy is served", func() bool { v := a.Volume(1); return v != nil && v.Serving() })
	bad := unreadableAt(t, a, used)
	a.write(t, used, pattern(3, blockSize))

	release := a.stopsAt(t, used/blockSize, func() { start(2) })
	if err := a.do(&Request{Op: OpWrite, Off: uint64(bad), Len: blockSize,
		Data: pattern(2, blockSize)}); !errors.Is(err, ErrMedium) {
		t.Fatalf("a write that needs damaged metadata: %v", err)
	}
	release()
	eventually(t, "it is told why the replica cannot be filled", func() bool {
		return strings.Contains(b.eventsOf(1), "resync-failing")
	})
	b.inSync(1)
}

// TestSoleMissed: a write that the only good copy has refused does not keep out a replica that gets the blocks that it
// missed (Y11).
func TestSoleMissed(t *testing.T) {
	t.Parallel()
	const size, used = 10 << 20, 8 << 20
	b, disks, start, a, c := diskPair(t, size)
	listing := func(id NodeID) *testNode {
		n := start(id)
		n.SendMissed()
		return n
	}
	want := pattern(1, size)
	clear(want[used:])
	a.write(t, 0, want[:used])
	b.stop(2, c)
	b.inSync(1)
	b.stop(1, a)
	damageMaps(disks[1])
	a = listing(1)
	c = listing(2)
	b.inSync(1, 2)
	b.stop(2, c)
	a.awaitSole(t)
	bad := unreadableAt(t, a, used)
	if err := a.do(&Request{Op: OpWrite, Off: uint64(bad), Len: blockSize, Data: want[:blockSize]}); !errors.Is(err,
		ErrMedium) {
		t.Fatalf("a write that needs damaged metadata: %v", err)
	}
	a.write(t, used, want[:blockSize])
	copy(want[used:], want[:blockSize])
	listing(2)
	b.inSync(1, 2)
	got := make([]byte, size)
	eventually(t, "hosts read all again", func() bool {
		// The node repairs the blocks that it gave up while it was alone. That takes a moment.
		return a.do(&Request{Op: OpRead, Len: size, Data: got}) == nil
	})
	if !bytes.Equal(got, want) {
		t.Error("hosts read something else")
	}
	eventually(t, "node 1 has all again", func() bool {
		return a.store.Volume(1).Read(t.Context(), 0, make([]byte, size)) == nil
	})
	b.equal()
}

// awaitSole waits until the node knows that it has the only good copy. The record says so a moment earlier.
func (n *testNode) awaitSole(t *testing.T) {
	v := n.Volume(1)
	eventually(t, "the owner knows that it is alone", func() bool {
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.owner.sole(v.g)
	})
}

// unreadableAt finds an offset to which the node's own metadata does not lead any more.
func unreadableAt(t *testing.T, n *testNode, size int) (off int) {
	for n.store.Volume(1).Read(t.Context(), uint64(off), make([]byte, blockSize)) == nil {
		if off += blockSize; off == size {
			t.Fatal("all can be read")
		}
	}
	return off
}

// declining is a pool that, while bad is set, refuses writes as a store does whose metadata is damaged: they take their
// number and change nothing. Reads of its snapshots wait while reads is locked.
type declining struct {
	Pool
	bad   atomic.Bool
	reads sync.RWMutex
	at    chan struct{} // gets a value when one begins
}

func (p *declining) Append(op *lsfs.Op) {
	if op.Kind == lsfs.OpWrite && p.bad.Load() {
		done := op.Done
		op.Kind = lsfs.OpSnapshot // without an id it only takes its number
		op.Done = func(op *lsfs.Op, err error) {
			op.Kind, op.Done, op.Refused = lsfs.OpWrite, done, errBadPage
			done(op, err)
		}
	}
	p.Pool.Append(op)
}

func (p *declining) Snapshot(id vol.ID) SnapshotCopy {
	if x := p.Pool.Snapshot(id); x != nil {
		return slowSnapshot{x, p}
	}
	return nil
}

func (p *declining) Snapshots(of vol.ID) []SnapshotCopy {
	list := p.Pool.Snapshots(of)
	for i, x := range list {
		list[i] = slowSnapshot{x, p}
	}
	return list
}

type slowSnapshot struct {
	SnapshotCopy
	p *declining
}

func (s slowSnapshot) Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error {
	select {
	case s.p.at <- struct{}{}:
	default:
	}
	s.p.reads.RLock()
	defer s.p.reads.RUnlock()
	return s.SnapshotCopy.Fingerprints(ctx, start, dst)
}

// TestSnapshotAfterRefusal (Y7): while a replica gets its snapshots, one of the two stores refuses a write: the owner's,
// which cannot read metadata, or the replica's, which is full. A snapshot that is taken next is the same on both nodes.
func TestSnapshotAfterRefusal(t *testing.T) {
	t.Parallel()
	for _, byOwner := range []bool{true, false} {
		t.Run(fmt.Sprintf("owner=%t", byOwner), func(t *testing.T) {
			t.Parallel()
			const size, at = 4 << 20, 1 << 20
			b := newBench(t)
			pool := &declining{at: make(chan struct{}, 1)}
			var full atomic.Bool
			b.wrap = func(id NodeID, p Pool) Pool {
				if id == 2 {
					return refusing{p, &full}
				}
				pool.Pool = p
				return pool
			}
			path := filepath.Join(t.TempDir(), "device")
			a, c := b.start(1), b.startOn(2, path, true)
			b.create(size, 1)
			b.inSync(1, 2)
			want := pattern(1, size)
			a.write(t, 0, want)
			b.stop(2, c)
			b.inSync(1)
			if err := a.Volume(1).TakeSnapshot(t.Context(), 100); err != nil {
				t.Fatal(err)
			}
			a.write(t, 0, want[at:][:blockSize])
			copy(want, want[at:][:blockSize])

			pool.reads.Lock()
			c = b.startOn(2, path, false)
			<-pool.at // the replica's content is whole, and snapshot 100 is about to be copied
			pool.bad.Store(byOwner)
			full.Store(!byOwner)
			data := pattern(2, blockSize)
			err := a.do(&Request{Op: OpWrite, Off: at, Len: blockSize, Data: data})
			if byOwner != errors.Is(err, ErrMedium) || !byOwner && err != nil {
				t.Errorf("the write: %v", err)
			}
			if err == nil {
				copy(want[at:], data)
			}
			if err := a.Volume(1).TakeSnapshot(t.Context(), 101); err != nil {
				t.Error(err)
			}
			pool.bad.Store(false)
			full.Store(false)
			pool.reads.Unlock()
			b.inSync(1, 2)
			b.equal()
			for _, n := range []*testNode{a, c} {
				if !bytes.Equal(n.content(t, 101), want) {
					t.Errorf("node %d has another snapshot", n.self)
				}
			}
		})
	}
}
