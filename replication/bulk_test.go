package replication

import (
	"bytes"
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// meddled is a pool with a hook before a replica stores blocks.
type meddled struct {
	Pool
	append func(op *lsfs.Op)
}

func (p meddled) Append(op *lsfs.Op) {
	p.append(op)
	p.Pool.Append(op)
}

// afterReads has a hook called whenever a resync has read blocks of a chunk from a pool.
func afterReads(p Pool, read func(start vol.BlockNo, n int)) Pool {
	return wrappedPool{p, func(c Copy) Copy { return meddledCopy{c, read} }}
}

type meddledCopy struct {
	Copy
	read func(start vol.BlockNo, n int)
}

func (c meddledCopy) ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block,
	buf []byte) error {
	err := c.Copy.ReadChosen(ctx, start, index, dst, buf)
	c.read(start, len(dst))
	return err
}

// TestWriteAfterSurvey (Y4): initiators write to each chunk after a resync has read it and before
// the resync locks its range. The older content that was read must not replace these writes. The
// range is held while the replica stores the chunk. No more chunks than quietChunks are under way.
func TestWriteAfterSurvey(t *testing.T) {
	t.Parallel()
	const chunks = 40
	b := newBench(t)
	b.timing.Stall = time.Minute // the rest of an attempt that was given up does not hold ranges for long
	var a *testNode
	var met [chunks]atomic.Bool
	var most atomic.Int32
	content := make([]byte, chunks<<20)
	hook := func(start vol.BlockNo, n int) {
		chunk := int(start / wire.ChunkBlocks)
		v := a.Volume(1)
		v.mu.Lock()
		s := v.owner.syncing[2]
		v.mu.Unlock()
		if s == nil || met[chunk].Swap(true) {
			return
		}
		for n := s.lane.flying.Load(); n > most.Load(); {
			most.Store(n)
		}
		at := chunk<<20 + chunk%7*blockSize
		data := pattern(uint64(1000+chunk), 8<<10)
		copy(content[at:], data)
		a.write(t, uint64(at), data)
	}
	var free atomic.Int32 // operations that were stored with their range not held
	held := func(op *lsfs.Op) {
		if op.Kind != lsfs.OpCopy {
			return
		}
		v := a.Volume(1)
		v.mu.Lock()
		defer v.mu.Unlock()
		for h := v.locks.others.head; h != nil; h = h.next {
			if h.start <= op.Start && op.Start+vol.BlockNo(op.Count) <= h.end && !h.exclusive {
				return
			}
		}
		free.Add(1)
	}
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == 1 {
			return afterReads(p, hook)
		}
		return meddled{p, held}
	}
	a = b.start(1)
	b.create(chunks<<20, 1)
	eventually(t, "the volume is served", func() bool { return a.Volume(1) != nil && a.Volume(1).Status().Serving })
	copy(content, pattern(7, chunks<<20))
	for off := 0; off < len(content); off += 1 << 20 {
		a.write(t, uint64(off), content[off:off+1<<20])
	}
	c := b.start(2)
	b.inSync(1, 2)
	for i := range met {
		if !met[i].Load() {
			t.Fatalf("chunk %d was not surveyed", i)
		}
	}
	if n := most.Load(); n > quietChunks {
		t.Errorf("%d chunks were under way", n)
	}
	if n := free.Load(); n > 0 {
		t.Errorf("Y4: %d operations copied blocks that nobody held", n)
	}
	b.equal()
	for off := 0; off < len(content); off += 1 << 20 {
		if !bytes.Equal(c.read(t, uint64(off), 1<<20), content[off:off+1<<20]) {
			t.Errorf("chunk %d is not what was written last", off>>20)
		}
	}
}

// TestGapOfNothing: a replica that is being filled reports a gap. If it asks for the next
// operation, it has missed nothing, and its resync goes on. If it asks for an older one, which the
// owner no longer holds, it is filled again.
func TestGapOfNothing(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var a *testNode
	var asked atomic.Bool
	b.wrap = func(id NodeID, p Pool) Pool {
		return afterReads(p, func(vol.BlockNo, int) {
			v := a.Volume(1)
			v.mu.Lock()
			s, next, local := v.owner.syncing[2], v.next, v.local
			v.mu.Unlock()
			if id != 1 || s == nil || local+1 < next || asked.Swap(true) {
				return
			}
			p := (*a.peers.Load())[2]
			v.gap(p, s.link, next)
			if s.ctx.Err() != nil {
				t.Error("a resync was ended although nothing was missed")
			}
			v.gap(p, s.link, next-1)
			if s.ctx.Err() == nil {
				t.Error("a resync goes on although an operation is missing")
			}
		})
	}
	a = b.start(1)
	b.create(1<<20, 1)
	eventually(t, "the volume is served", func() bool { return a.Volume(1) != nil && a.Volume(1).Status().Serving })
	a.write(t, 0, pattern(1, 1<<20))
	b.start(2)
	b.inSync(1, 2)
	if !asked.Load() {
		t.Fatal("nothing was asked for")
	}
	b.equal()
}

// fuse is a connection that breaks when so many bytes have been written to it.
type fuse struct {
	net.Conn
	left atomic.Int64
}

func (f *fuse) Write(b []byte) (int, error) {
	if f.left.Add(-int64(len(b))) < 0 {
		f.Conn.Close()
		return 0, net.ErrClosed
	}
	return f.Conn.Write(b)
}

// TestLinkBreaksInWindow: the link breaks again and again with chunks under way, while
// an initiator writes. The resync goes on from what the replica has, and in the end both
// have the same.
func TestLinkBreaksInWindow(t *testing.T) {
	t.Parallel()
	const size, piece = 48 << 20, 1 << 20
	b := newBench(t)
	breaks := []int64{3 << 20, 9<<20 + 12345, 1 << 20, 20 << 20}
	var dialled atomic.Int32
	b.wire = func(from, _ NodeID, c net.Conn) net.Conn {
		n := int(dialled.Add(1)) - 1
		if from != 1 || n >= len(breaks)*2 {
			return c
		}
		f := &fuse{Conn: c}
		f.left.Store(breaks[n/2])
		return f
	}
	a := b.start(1)
	b.create(size, 1)
	eventually(t, "the volume is served", func() bool { return a.Volume(1) != nil && a.Volume(1).Status().Serving })
	data := pattern(1, piece)
	for off := 0; off < size; off += piece {
		for at := 0; at < piece; at += blockSize {
			data[at], data[at+1] = byte(off/piece), byte(at/blockSize)
		}
		a.write(t, uint64(off), data)
	}
	before := a.Resyncs().SentBytes
	b.start(2)
	stop := make(chan struct{})
	var group sync.WaitGroup
	group.Go(func() {
		r := rand.New(rand.NewPCG(1, 2))
		for i := uint64(0); ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			a.write(t, r.Uint64N(size/blockSize)*blockSize, pattern(5000+i, blockSize))
		}
	})
	b.inSync(1, 2)
	close(stop)
	group.Wait()
	if n := dialled.Load(); n < 5 {
		t.Errorf("%d connections: the link did not break", n)
	}
	sent := a.Resyncs().SentBytes - before
	t.Logf("%d MiB were sent for %d, over %d connections", sent>>20, size>>20, dialled.Load())
	if most := int64(size + len(breaks)*(sentChunks+2)<<20); sent > most {
		t.Errorf("%d MiB were sent, at most %d may have been", sent>>20, most>>20)
	}
	b.equal()
}
