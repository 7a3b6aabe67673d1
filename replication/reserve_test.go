package replication

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// reserveAllBut makes a node's pool keep room for volume 2, and for a volume that it does not have. About spare bytes
// are left for others.
func (n *testNode) reserveAllBut(spare int64) {
	sizes := map[vol.ID]uint64{}
	if v := n.store.Volume(2); v != nil {
		sizes[2] = v.Blocks()
	}
	n.store.Reserve(map[vol.ID]uint64{2: sizes[2]})
	r := n.store.Room()
	sizes[9] = uint64(r.Usable-r.Live-r.Kept-spare) / lsfs.ReservedBytes(1)
	n.store.Reserve(sizes)
}

// keepsPromise fails if a node's pool has less room than it keeps for reserved volumes.
func (n *testNode) keepsPromise(t *testing.T) {
	t.Helper()
	if r := n.store.Room(); r.Usable < r.Live+r.Kept {
		t.Errorf("node %d lacks %d bytes of the room that it keeps", n.self, r.Live+r.Kept-r.Usable)
	}
}

// delayed is a pool whose store gets no write between hold and release.
type delayed struct {
	Pool
	mu      sync.Mutex
	holding bool
	ops     []*lsfs.Op
}

func (d *delayed) Append(op *lsfs.Op) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.holding {
		d.ops = append(d.ops, op)
	} else {
		d.Pool.Append(op)
	}
}

func (d *delayed) hold() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.holding = true
}

func (d *delayed) release() {
	d.mu.Lock()
	for _, op := range d.ops {
		d.Pool.Append(op)
	}
	d.holding, d.ops = false, nil
	d.mu.Unlock()
	d.Kick()
}

// TestReserveAgainstQueue: writes that are admitted and not stored yet count against the room for volumes without a
// reservation. Each of them alone would fit.
func TestReserveAgainstQueue(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	pool := &delayed{}
	b.wrapPool(1, func(p Pool) Pool {
		pool.Pool = p
		return pool
	})
	a, _ := b.pair(16 << 20)
	a.reserveAllBut(1 << 20)
	const writes, each = 64, 64 << 10
	results := make(chan error, writes)
	pool.hold()
	for i := range uint64(writes) {
		a.Volume(1).Submit(&Request{Op: OpWrite, Off: i * each, Len: each, Data: pattern(i, each),
			Done: func(r *Request) { results <- r.Err }})
	}
	pool.release()
	a.Kick()
	stored := 0
	for range writes {
		if err := <-results; err == nil {
			stored++
		} else if !errors.Is(err, ErrNoSpace) {
			t.Error(err)
		}
	}
	if stored < 8 {
		t.Errorf("%d writes are stored, and there is room for 15", stored)
	}
	a.keepsPromise(t)
}

// TestReserveAgainstDuplicates: a copy of a reserved volume's content brings no data, but that volume can no longer
// free these blocks. So the copy needs room in the owner's pool and in the replica's. Zeros need none.
func TestReserveAgainstDuplicates(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		op    RequestOp
		short NodeID
		spare int64
	}{{OpWrite, 1, 3 << 20}, {OpWrite, 2, 3<<20 + roomMargin}, {OpClone, 1, 3 << 20}, {OpClone, 2, 3<<20 + roomMargin}} {
		t.Run(fmt.Sprintf("operation %d, node %d is short of room", x.op, x.short), func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			a, c := b.pair(16 << 20)
			b.mirror(a, 2, 16<<20)
			data := pattern(1, 16<<20)
			for off := 0; off < len(data); off += 1 << 20 {
				part := data[off : off+1<<20]
				if err := a.on(2, &Request{Op: OpWrite, Off: uint64(off), Len: 1 << 20, Data: part}); err != nil {
					t.Fatal(err)
				}
			}
			for _, n := range []*testNode{a, c} {
				if n.self == x.short {
					n.reserveAllBut(x.spare)
				} else {
					n.reserveAllBut(64 << 20)
				}
			}
			eventually(t, "the owner hears of the replica's room", func() bool {
				_, room, _ := a.Peer(2)
				return room <= c.freeRoom()
			})
			const each = 1 << 20
			off, err := uint64(0), error(nil)
			for ; off < uint64(len(data)) && err == nil; off += each {
				r := &Request{Op: x.op, Off: off, Len: each, Source: 2, SourceOff: off}
				if x.op == OpWrite {
					r.Data = data[off : off+each]
				}
				err = a.do(r)
			}
			if !errors.Is(err, ErrNoSpace) && !errors.Is(err, ErrNoClone) || off <= each {
				t.Errorf("the copy ends after %d bytes: %v", off, err)
			}
			a.write(t, 15<<20, make([]byte, 1<<20))
			a.keepsPromise(t)
			c.keepsPromise(t)
		})
	}
}

// TestRoomWithoutLink: the room of a replica's pool stays a limit while its link is down. The replica gets the writes
// of that time if it is back soon.
func TestRoomWithoutLink(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(16 << 20)
	c.reserveAllBut(1 << 20)
	eventually(t, "the owner hears of the replica's room", func() bool {
		_, room, _ := a.Peer(2)
		return room <= 2<<20
	})
	b.stop(2, c)
	eventually(t, "the link is down", func() bool {
		linked, _, _ := a.Peer(2)
		return !linked
	})
	if room, r := a.Volume(1).space.othersHaveRoom(), b.record(); room && r.Has(2) {
		t.Error("the replica has room without a limit")
	}
}
