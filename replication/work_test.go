package replication

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"runtime"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/tests/lab"
)

// checkSent queues w on a link, calls meanwhile, and checks that the link sends the frame of w.
func checkSent(t *testing.T, w *work, meanwhile func()) {
	t.Helper()
	here, there := net.Pipe()
	l := link.New(2, here, nil, 0)
	const next = "the next frame" // shows that no other bytes follow
	want := append(wire.AppendPrepare(nil, &w.op, w.source), next...)
	w.queueOn(l)
	l.Queue(append(l.Begin(), next...))
	meanwhile()
	go l.Write()
	defer l.Fail(net.ErrClosed)
	l.Send()
	there.SetReadDeadline(time.Now().Add(time.Minute))
	got := make([]byte, len(want))
	if n, err := io.ReadFull(there, got); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the replica gets other bytes: %d of %d, %v", n, len(want), err)
	}
}

// TestLongState: an ordered state travels in the meta part of its frame, however long it is.
func TestLongState(t *testing.T) {
	t.Parallel()
	state := pattern(1, link.AttachMin)
	checkSent(t, &work{buf: state, op: lsfs.Op{Kind: lsfs.OpState, State: state}}, func() {})
}

// TestWorkOutlivesCommit: a write may commit while it waits for a replica that does not count. The next write does not
// change the bytes that this replica gets.
func TestWorkOutlivesCommit(t *testing.T) {
	t.Parallel()
	pool := workPool{budget: 1 << 30}
	write := func(seed uint64) *work {
		w := pool.get(link.AttachMin)
		w.buf = append(w.buf, pattern(seed, link.AttachMin)...)
		w.op.Kind, w.op.Count = lsfs.OpWrite, link.AttachMin/blockSize
		for at := 0; at < len(w.buf); at += blockSize {
			w.op.Blocks = append(w.op.Blocks, dedup.Block{Encoding: dedup.Raw, Data: w.buf[at : at+blockSize]})
		}
		return w
	}
	w := write(1)
	checkSent(t, w, func() {
		pool.put(w)
		pool.put(write(2))
	})
	if n := pool.used.Load(); n != 0 {
		t.Errorf("%d bytes of the budget stay taken", n)
	}
}

// TestLongWrites: both nodes use the buffers of long writes again, and store what was written.
func TestLongWrites(t *testing.T) {
	const size, rounds = 4 * partBytes, 32
	b := newBench(t)
	b.tls = mutual(t) // so frames arrive in pieces
	owner, other := b.pair(size)
	data, got := pattern(1, size), make([]byte, size)
	var before, after runtime.MemStats
	for round := range 2 * rounds {
		if round == rounds {
			runtime.ReadMemStats(&before)
		}
		for at := 0; at < size; at += blockSize {
			binary.LittleEndian.PutUint64(data[at:], uint64(round))
		}
		owner.write(t, 0, data)
	}
	runtime.ReadMemStats(&after)
	if each := (after.TotalAlloc - before.TotalAlloc) / rounds; each > size/2 && !lab.Race {
		t.Errorf("%d bytes are allocated for each write of %d", each, size)
	}
	for _, n := range []*testNode{owner, other} {
		if err := n.Volume(1).copy.replica.Load().Read(t.Context(), 0, got); err != nil || !bytes.Equal(got, data) {
			t.Errorf("node %d has stored other bytes: %v", n.self, err)
		}
		eventually(t, "the budget is free", func() bool { return n.works.used.Load() == 0 })
	}
}

// TestLongQueuesAllocate: works are used again, also when more are under way than the pool keeps for good.
func TestLongQueuesAllocate(t *testing.T) {
	pool := workPool{budget: 1 << 30}
	works := make([]*work, 8*keepPerClass)
	allocations := testing.AllocsPerRun(20, func() {
		for i := range works {
			works[i] = pool.get(blockSize)
		}
		for _, w := range works {
			pool.put(w)
		}
	})
	// Each new work costs two allocations. Some are expected: with the race detector, sync.Pool drops one work in four.
	if int(allocations) >= len(works) {
		t.Errorf("%.0f allocations for %d works", allocations, len(works))
	}
}
