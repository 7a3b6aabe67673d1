package replication

import (
	"bytes"
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// strewn is a copy on a disk that has the first blocks of all chunks, then the second ones, and so on.
type strewn struct {
	Copy
	read func(index []uint32) // called after each read of a parcel
}

// Tour is full with the first blocks that it gets.
func (strewn) Tour() *tour.Tour {
	return tour.New(func(blocks []vol.BlockNo) (spots []tour.Spot) {
		for _, b := range blocks {
			spots = append(spots, tour.At(1, uint64(b%wire.ChunkBlocks<<8+b/wire.ChunkBlocks)))
		}
		return spots
	}, 1)
}

func (c strewn) ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block,
	buf []byte) error {
	err := c.Copy.ReadChosen(ctx, start, index, dst, buf)
	if len(index) > 0 && index[len(index)-1] >= wire.ChunkBlocks {
		c.read(index)
	}
	return err
}

// strewnOwner starts node 1 with a strewn volume of so many chunks, and writes so many blocks of each.
func (b *bench) strewnOwner(t *testing.T, chunks uint64, blocks int, read func(index []uint32)) *testNode {
	inner := b.wrap
	b.wrapPool(1, func(p Pool) Pool {
		if inner != nil {
			p = inner(1, p)
		}
		return wrappedPool{p, func(c Copy) Copy { return strewn{c, read} }}
	})
	a := b.start(1)
	b.create(chunks*chunkBytes, 1)
	b.owner(1)
	for i := range chunks {
		a.write(t, i*chunkBytes, pattern(i, blocks*blockSize))
	}
	return a
}

// TestScatteredGoAhead (Y14): the blocks travel once, in several tours, and all chunks are compared afterwards. A
// cluster that does not know parcels gets none.
func TestScatteredGoAhead(t *testing.T) {
	t.Parallel()
	const chunks, each = 2 * surveyedChunks, 4
	for _, want := range []int64{0, chunks * each} {
		b := newBench(t)
		next := b.watch("resync-done")
		var ahead atomic.Int64
		a := b.strewnOwner(t, chunks, each, func(index []uint32) {
			if ahead.Add(int64(len(index))); index[len(index)-1] >= surveyedChunks*wire.ChunkBlocks {
				t.Error("a full tour has taken more blocks")
			}
		})
		if want > 0 {
			a.SendMissed()
		}
		text := next(func() { b.start(2) })
		if !strings.Contains(text, " 256 chunks compared, 4194304 bytes") || ahead.Load() != want {
			t.Errorf("%d of %d blocks went ahead: %s", ahead.Load(), want, text)
		}
		if done := a.resyncs.forecast.running.done.Load(); done != chunks*chunkBytes {
			t.Errorf("the progress ends at %d bytes", done)
		}
		b.equal()
	}
}

// TestScatteredRefused (Y14): the replica loses its list of the stream. The owner stops sending blocks ahead,
// and the same attempt copies the chunks.
func TestScatteredRefused(t *testing.T) {
	t.Parallel()
	const chunks = 3 * refusedMax
	b := newBench(t)
	var once sync.Once
	var reads atomic.Int32
	started := make(chan *testNode, 1)
	a := b.strewnOwner(t, chunks, wire.ChunkBlocks, func([]uint32) {
		reads.Add(1)
		once.Do(func() {
			v := (<-started).Volume(1)
			v.mu.Lock()
			defer v.mu.Unlock()
			v.missed.stream.free()
		})
	})
	a.SendMissed()
	started <- b.start(2)
	b.inSync(1, 2)
	b.equal()
	if n := reads.Load(); n < refusedMax || n > 2*(refusedMax+sentChunks+1) { // a refused parcel is read twice
		t.Errorf("%d reads for parcels", n)
	}
}

// breaking is a strewn copy with long tours. It calls cut when so many blocks were located for one.
type breaking struct {
	Copy
	after int
	cut   func()
}

func (c breaking) Tour() *tour.Tour {
	locate, seen := strewn{}.Tour().Locate, 0
	return tour.New(func(blocks []vol.BlockNo) []tour.Spot {
		if seen += len(blocks); seen > c.after {
			c.cut()
		}
		return locate(blocks)
	}, 1<<30)
}

// TestScatteredBreaksOff (Y10): a resync ends, although no attempt lasts long enough to survey the volume.
func TestScatteredBreaksOff(t *testing.T) {
	t.Parallel()
	const chunks = 3 * surveyedChunks
	b := newBench(t)
	var a *testNode
	b.wrapPool(1, func(p Pool) Pool {
		return wrappedPool{p, func(c Copy) Copy {
			return breaking{c, shortTour * 3 / 2, func() {
				v := a.Volume(1)
				v.mu.Lock()
				defer v.mu.Unlock()
				v.owner.syncing[2].breakOff()
			}}
		}}
	})
	a = b.start(1)
	a.SendMissed()
	b.create(chunks*chunkBytes, 1)
	b.owner(1)
	for i := range uint64(chunks) {
		a.write(t, i*chunkBytes, pattern(i, blockSize))
	}
	b.start(2)
	b.inSync(1, 2)
	b.equal()
}

// TestScatteredUnreadable (Y14): a block that cannot be read holds up only its chunk.
func TestScatteredUnreadable(t *testing.T) {
	t.Parallel()
	const at = 5 * chunkBytes
	b := newBench(t)
	bad := &rotten{block: at / blockSize}
	b.wrapPool(1, bad.around)
	a := b.strewnOwner(t, 8, 100, func([]uint32) {})
	bad.good.Store(false)
	a.SendMissed()
	c := b.start(2)
	eventually(t, "the event", func() bool { return strings.Contains(b.eventsOf(1), "resync-blocked") })
	if sent := a.Resyncs().SentBytes / blockSize; sent < 7*100 {
		t.Errorf("only %d blocks were sent", sent)
	}
	a.write(t, at, pattern(99, blockSize))
	b.inSync(1, 2)
	if b.equal(); !bytes.Equal(c.read(t, at, blockSize), pattern(99, blockSize)) {
		t.Error("the block has other content")
	}
}
