package replication

import (
	"bytes"
	"context"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// TestMissedBlocks (Y11): a replica that was away for a short time gets the blocks that it missed, and no chunk is
// compared, also after a change of owner, and after a restart of an owner that has a notebook. Without one, chunks are
// compared in which something changed before the restart.
func TestMissedBlocks(t *testing.T) {
	t.Parallel()
	const size = 64 << 20
	b := newBench(t)
	next := b.watch("resync-done")
	nodes, start, leave := b.listing(size)
	for off := uint64(0); off < size; off += 1 << 20 {
		nodes[1].write(t, off, pattern(off, 1<<20))
	}
	// Node 2 goes away, then the owner, then node 2, which owns the volume by now, and then the owner again.
	b.books = map[NodeID]Notebook{2: &memoryBook{}}
	for round, gone := range []NodeID{2, 1, 2, 1} {
		stays := 3 - gone
		leave(gone)
		for i := range uint64(40) {
			nodes[stays].write(t, (i*37%64)<<20+i*8192, pattern(uint64(1000*round)+i, 4096))
		}
		if round >= 2 {
			b.stop(stays, nodes[stays])
			start(stays, false)
			nodes[stays].write(t, 5<<20, pattern(9999, 4096))
		}
		if text := next(func() { start(gone, false) }); strings.Contains(text, " 0 chunks compared") == (round == 2) {
			t.Errorf("round %d: %s", round, text)
		}
		b.equal()
	}
}

// TestMissedAfterFill (Y11): the list of a new owner begins with operations that the old one has had. Blocks that only
// they changed are not sent.
func TestMissedAfterFill(t *testing.T) {
	t.Parallel()
	const size = 32 << 20
	b := newBench(t)
	next := b.watch("resync-started")
	nodes, start, leave := b.listing(size)
	for off := uint64(0); off < size; off += 1 << 20 {
		nodes[1].write(t, off, pattern(off, 1<<20))
	}
	leave(1)
	nodes[2].write(t, 5<<20, pattern(1, 4096))
	if text := next(func() { start(1, false) }); !strings.HasSuffix(text, " 0 MiB to compare, 1 MiB that it missed") {
		t.Error(text)
	}
	b.equal()
}

// TestMissedUnreadable (Y11): the owner cannot read one of the blocks that a replica has missed. Only its chunk is
// compared, although blocks of many chunks travel together.
func TestMissedUnreadable(t *testing.T) {
	t.Parallel()
	const size, at = 64 << 20, 20 << 20
	b := newBench(t)
	next := b.watch("resync-done")
	bad := &rotten{block: at / blockSize}
	bad.good.Store(true)
	b.wrapPool(1, bad.around)
	nodes, start, leave := b.listing(size)
	leave(2)
	for i := range uint64(40) {
		nodes[1].write(t, i<<20, pattern(i, 4096))
	}
	bad.good.Store(false)
	text := next(func() {
		start(2, false)
		eventually(t, "the event", func() bool { return strings.Contains(b.eventsOf(1), "resync-blocked") })
		nodes[1].write(t, at, pattern(99, 4096))
	})
	if !strings.Contains(text, " 1 chunks compared") {
		t.Error(text)
	}
	b.equal()
}

// watch collects the events of a code; it is called before nodes start. next calls f, waits until nodes 1 and 2 are in
// sync, and returns the text of the first such event since the call.
func (b *bench) watch(wanted string) (next func(f func()) string) {
	told, drop := b.collect(wanted, "")
	return func(f func()) string {
		drop()
		f()
		b.inSync(1, 2)
		return <-told
	}
}

// collect returns the texts of the events of a code that begin with prefix. drop discards those so far.
func (b *bench) collect(wanted, prefix string) (texts <-chan string, drop func()) {
	told := make(chan string, 100)
	b.told = func(_ NodeID, code, text string) {
		if code == wanted && strings.HasPrefix(text, prefix) {
			told <- text
		}
	}
	return told, func() {
		for len(told) > 0 {
			<-told
		}
	}
}

// useAllInResyncs lets resyncs use all that the newest feature level has.
func (n *Node) useAllInResyncs() {
	n.SendMissed()
	n.SendSparse()
	n.ClearHoles()
	n.Reclone()
}

// listing starts nodes 1 and 2 with one volume, which send each other missed blocks. start starts one of them again,
// and leave stops one, so that the other one owns the volume alone.
func (b *bench) listing(size uint64) (nodes []*testNode, start func(id NodeID, fresh bool), leave func(gone NodeID)) {
	paths := []string{"", filepath.Join(b.t.TempDir(), "a"), filepath.Join(b.t.TempDir(), "b")}
	nodes = make([]*testNode, 3)
	start = func(id NodeID, fresh bool) {
		nodes[id] = b.startOn(id, paths[id], fresh)
		nodes[id].useAllInResyncs()
	}
	start(1, true)
	start(2, true)
	b.create(size, 1)
	b.inSync(1, 2)
	return nodes, start, func(gone NodeID) {
		stays := nodes[3-gone]
		last := Incarnation((*stays.peers.Load())[gone].newest.Load())
		b.stop(gone, nodes[gone])
		stays.Ended(gone, last)
		b.inSync(3 - gone)
	}
}

// asked has a function called once, when a resync of a node asks which chunks have changed. The live stream to the
// replica is open by then, and no missed block is sent yet.
func (b *bench) asked(node NodeID) *atomic.Pointer[func()] {
	then := &atomic.Pointer[func()]{}
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == node {
			return wrappedPool{p, func(c Copy) Copy { return askedCopy{c, then} }}
		}
		return p
	}
	return then
}

type askedCopy struct {
	Copy
	then *atomic.Pointer[func()]
}

func (c askedCopy) ChangedChunks(ctx context.Context, since vol.Seq) (vol.Chunks, error) {
	if f := c.then.Swap(nil); f != nil {
		(*f)()
	}
	return c.Copy.ChangedChunks(ctx, since)
}

// expectingCopy counts the blocks that it is told to expect.
type expectingCopy struct {
	Copy
	blocks *atomic.Int64
}

func (c expectingCopy) Expect(blocks []vol.BlockNo) { c.blocks.Add(int64(len(blocks))) }

// TestMissedAreExpected: both nodes name the missed blocks to their stores, which then read their pages side by side.
// They name none that the replica had acknowledged before it left (Y11).
func TestMissedAreExpected(t *testing.T) {
	t.Parallel()
	const missed = 10
	var expected [3]atomic.Int64
	b := newBench(t)
	b.wrap = func(id NodeID, p Pool) Pool {
		return wrappedPool{p, func(c Copy) Copy { return expectingCopy{c, &expected[id]} }}
	}
	nodes, start, leave := b.listing(16 << 20)
	nodes[1].write(t, 0, pattern(0, 1<<20))
	leave(2)
	for i := range missed {
		nodes[1].write(t, uint64(i)<<20, pattern(uint64(1+i), 4096))
	}
	start(2, false)
	b.inSync(1, 2)
	if owner, replica := expected[1].Load(), expected[2].Load(); owner != missed || replica != missed {
		t.Errorf("of %d blocks the owner expected %d, the replica %d", missed, owner, replica)
	}
	b.equal()
}

// TestMissedVersions (Y1, Y11): while a replica is away, blocks are written, a snapshot is taken, and the blocks are
// unmapped, some of them only when the replica is being filled. So the replica has nothing to store. Its versions must
// tell of the changes all the same: the other node gets a later snapshot by them.
func TestMissedVersions(t *testing.T) {
	t.Parallel()
	const size, early, late, length = 16 << 20, 5 << 20, 9 << 20, 8192
	b := newBench(t)
	filled := b.asked(1)
	nodes, start, leave := b.listing(size)
	unmap := func(off uint64) {
		if err := nodes[1].do(&Request{Op: OpUnmap, Off: off, Len: length}); err != nil {
			t.Error(err)
		}
	}
	leave(2)
	nodes[1].write(t, early, pattern(1, length))
	nodes[1].write(t, late, pattern(2, length))
	if err := nodes[1].Volume(1).TakeSnapshot(t.Context(), 50); err != nil {
		t.Fatal(err)
	}
	unmap(early)
	then := func() { unmap(late) }
	filled.Store(&then)
	start(2, false)
	b.inSync(1, 2)
	if filled.Load() != nil {
		t.Fatal("no resync asked for changed chunks")
	}

	leave(1)
	eventually(t, "a snapshot is taken", func() bool { return nodes[2].Volume(1).TakeSnapshot(t.Context(), 51) == nil })
	start(1, false)
	b.inSync(1, 2)
	for id, n := range nodes[1:] {
		got := n.content(t, 51)
		for _, off := range []int{early, late} {
			if len(got) != size || !bytes.Equal(got[off:off+length], make([]byte, length)) {
				t.Errorf("node %d: the snapshot has unmapped blocks at %d", id+1, off)
			}
		}
	}
	b.equal()
}

// TestListEnds (Y11): a rollback ends the list of missed blocks when a resync has chosen to use it, and has not read it
// yet. The replica still gets the missed blocks.
func TestListEnds(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	filled := b.asked(1)
	nodes, start, leave := b.listing(4 << 20)
	leave(2)
	v := nodes[1].Volume(1)
	nodes[1].write(t, 8192, pattern(2, 8192))
	if err := v.TakeSnapshot(t.Context(), 50); err != nil {
		t.Fatal(err)
	}
	ends := func() {
		v.mu.Lock()
		defer v.mu.Unlock()
		v.missed.away[2].changed.add(spanOf(&lsfs.Op{Kind: lsfs.OpRollback}))
	}
	filled.Store(&ends)
	start(2, false)
	b.inSync(1, 2)
	if filled.Load() != nil {
		t.Fatal("no resync asked for changed chunks")
	}
	b.equal()
}

// TestRemovedWhileFilled (BOUNDED): a copy is removed in the middle of its resync. Its node gets back the room of the
// blocks that the stream has brought.
func TestRemovedWhileFilled(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	filled, g := b.asked(1), newBarrier()
	nodes, start, leave := b.listing(4 << 20)
	leave(2)
	g.armed.Store(true)
	filled.Store(new(g.pass))
	start(2, false)
	<-g.reached
	defer close(g.open)
	nodes[1].write(t, 0, pattern(1, blockSize))
	eventually(t, "node 2 lists the write", func() bool { return nodes[2].missedRoom.Load() < missedRoom })
	b.removeReplica(2)
	eventually(t, "the copy is freed", func() bool { return nodes[2].store.Volume(1) == nil })
	if listed := missedRoom - nodes[2].missedRoom.Load(); listed != 0 {
		t.Errorf("%d chunks are still listed", listed)
	}
}

// TestMissedTrim (Y11): a host trims far more chunks than the lists of a node have room for. Blocks that are written
// afterwards are still listed.
func TestMissedTrim(t *testing.T) {
	t.Parallel()
	const size, piece = 1 << 30, 64 << 20
	b := newBench(t)
	next := b.watch("resync-started")
	nodes, start, leave := b.listing(size)
	nodes[1].write(t, 3*piece, pattern(1, 2<<20))
	leave(2)
	nodes[1].missedRoom.Store(100)
	for off := uint64(piece); off < size; off += piece {
		nodes[1].serve(t, Request{Op: OpUnmap, Off: off, Len: piece})
	}
	nodes[1].write(t, 5<<20, pattern(2, 1<<20))
	text := next(func() { start(2, false) })
	if !strings.HasSuffix(text, " 0 MiB to compare, 1 MiB that it missed, 2 MiB of holes") {
		t.Error(text)
	}
	b.equal()
}

// TestStreamedRun (Y11, Y13): a long unmap of the stream has brought all blocks of its chunks.
func TestStreamedRun(t *testing.T) {
	t.Parallel()
	m := missed{room: new(atomic.Int64)}
	m.room.Store(10)
	m.mirror(7)
	const start, end = wire.ChunkBlocks + 5, (runLeast+2)*wire.ChunkBlocks + 5
	m.note(&lsfs.Op{Kind: lsfs.OpUnmap, ID: vol.OpID{Seq: 8}, Start: start, Count: end - start})
	brought := make([]bool, 5)
	_, sure := m.keep([]vol.BlockNo{start - 1, start, 4 * wire.ChunkBlocks, end - 1, end}, brought)
	if !sure || !slices.Equal(brought, []bool{false, true, true, true, false}) {
		t.Errorf("brought: %v, sure: %t", brought, sure)
	}
	got := m.untouched(vol.ChunksOf(0, 1, 4, runLeast+2, runLeast+3))
	if !slices.Equal(got, vol.ChunksOf(0, runLeast+3)) {
		t.Errorf("untouched are %v", got)
	}
}

// A list has every block that an operation after its beginning has changed, or says that it does not know.
func TestBlockSet(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	for _, most := range []int64{1 << 20, 7} {
		var room atomic.Int64
		room.Store(most)
		m := missed{room: &room}
		record := &Record{InSync: []NodeID{1}, Replicas: []Replica{{Node: 1}, {Node: 2}}}
		type change struct {
			seq vol.Seq
			at  vol.BlockNo
		}
		var log []change
		next := vol.Seq(5)
		for ; next < 5000; next++ {
			op := lsfs.Op{Kind: lsfs.OpWrite, ID: vol.OpID{Seq: next}, Start: vol.BlockNo(r.IntN(1 << 13)),
				Count: uint32(1 + r.IntN(3))}
			if next == 4900 {
				m.follow(0, record, 1, 0, next, nil)
			}
			if r.IntN(100) == 0 {
				op.Count = 600
			}
			m.note(&op)
			for i := range vol.BlockNo(op.Count) {
				log = append(log, change{next, op.Start + i})
			}
		}
		a := m.away[2]
		if a == nil || a.since != 4900-1-recentOps || a.changed.full != (most == 7) {
			t.Fatalf("the list: %+v", a)
		}
		want := map[vol.BlockNo]bool{}
		for _, c := range log {
			want[c.at] = want[c.at] || c.seq > a.since
		}
		for at := range vol.BlockNo(1<<13 + 600) {
			set, known := a.changed.chunks[uint32(at/256)]
			if set.has(at%256) != want[at] && (known || !a.changed.full) {
				t.Fatalf("block %d of room %d: %t", at, most, !want[at])
			}
		}
		m.note(&lsfs.Op{Kind: lsfs.OpRollback, ID: vol.OpID{Seq: next}})
		if len(a.changed.chunks) != 0 || !a.changed.full || room.Load() != most {
			t.Errorf("after a rollback: %d chunks, room for %d of %d", len(a.changed.chunks), room.Load(), most)
		}
		m.recent.count = 0 // as after the start of a process
		delete(m.away, 2)
		if m.follow(0, record, 1, 0, next+1, func(NodeID, *absence) {}); m.away[2].since != next+1 {
			t.Errorf("a list without a past begins at %d of %d", m.away[2].since, next+1)
		}
	}
}
