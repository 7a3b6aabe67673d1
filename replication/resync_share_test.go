package replication

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// shareCase is a resync beside hosts that write all that the link, or the replica's disk, takes.
type shareCase struct {
	name       string
	line, disk int64 // bytes a second
	depth      int   // writes of 1 MiB in flight
	listed     bool
}

// TestResyncShare (Y6): long writes of hosts do not starve a resync, nor does it starve them.
func TestResyncShare(t *testing.T) {
	t.Parallel()
	for _, c := range []shareCase{
		{name: "one write fills the link", line: gigabit, depth: 1, listed: true},
		{name: "many wait for the link", line: gigabit, depth: 32},
		{name: "some wait for the disk", disk: gigabit, depth: 8},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) { c.run(t, dir) })
		})
	}
}

func (c *shareCase) run(t *testing.T, dir string) {
	const volume, pool, window = 256 << 20, 2 << 30, 2 * time.Second
	b, line := newBench(t), &lab.Line{}
	b.behind(line)
	defer b.stopAll()
	a, own := b.onPaced(1, dir, pool)
	a.sendMissed.Store(c.listed)
	n, disk := b.onPaced(2, dir, pool)
	b.create(volume, 1)
	b.inSync(1, 2)
	limit := func() {
		line.Set(c.line, 100*time.Microsecond)
		own.Set(400<<20, 100*time.Microsecond)
		disk.Set(c.disk, 100*time.Microsecond)
	}
	limit()
	c.write(t, a, time.Second/2)
	b.stop(2, n)
	b.inSync(1)
	fillVolume(t, a, volume, blockSize)
	b.wrap = func(_ NodeID, p Pool) Pool { return &orderedPool{Pool: p, t: t} }
	_, disk = b.onPaced(2, dir, pool)
	limit()
	c.write(t, a, 2*time.Second)
	began, sent := time.Now(), a.Resyncs().SentBytes
	written := c.write(t, a, window)
	sent = a.Resyncs().SentBytes - sent
	all := int64(gigabit * time.Since(began).Seconds())
	t.Logf("the resync has %d %% of what is to be had, and hosts have %d %%", 100*sent/all, 100*written/all)
	if sent < all/5 || written < all/3 { // four chunks may share the disk with 12 MiB of the stream
		t.Error("one of them starves")
	}
}

// TestShareOfManyStreams (Y6): the live streams of many volumes leave their resyncs a good part of the replica's disk.
func TestShareOfManyStreams(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		const volumes, chunks, pool = 12, 16, 2 << 30
		b := newBench(t)
		b.inVirtualTime()
		defer b.stopAll()
		a, _ := b.onPaced(1, dir, pool)
		n, _ := b.onPaced(2, dir, pool)
		for id := range vol.ID(volumes) {
			b.mirror(a, 1+id, chunks*chunkBytes)
		}
		b.stop(2, n)
		for i := range uint64(volumes * chunks) {
			a.writeTo(t, vol.ID(1+i/chunks), i%chunks*chunkBytes, pattern(i, chunkBytes))
		}
		_, disk := b.onPaced(2, dir, pool)
		disk.Set(gigabit, 100*time.Microsecond)
		eventually(t, "the resyncs send", func() bool { return a.Resyncs().SentBytes > 0 })
		ctx, cancel := context.WithCancel(t.Context())
		var hosts sync.WaitGroup
		var written atomic.Int64
		for id := range vol.ID(volumes) {
			hosts.Go(func() {
				for ctx.Err() == nil {
					a.writeTo(t, 1+id, 0, pattern(uint64(time.Now().UnixNano())+uint64(id), chunkBytes))
					written.Add(chunkBytes)
				}
			})
		}
		time.Sleep(time.Second) // the streams fall behind
		sent, wrote := a.Resyncs().SentBytes, written.Load()
		time.Sleep(time.Second)
		sent, wrote = a.Resyncs().SentBytes-sent, written.Load()-wrote
		cancel()
		hosts.Wait()
		if t.Logf("the resyncs sent %d MiB, and hosts wrote %d", sent>>20, wrote>>20); sent < wrote/2 || wrote < sent/2 {
			t.Error("one of them starves")
		}
	})
}

// orderedPool fails the test if a chunk overtakes a write to it that the stream brings (Y5).
type orderedPool struct {
	Pool
	t      *testing.T
	copied [256]vol.Seq // versions, by chunk; Volume.mu guards them
}

func (p *orderedPool) Append(op *lsfs.Op) {
	switch chunk := op.Start / lsfs.ChunkBlocks; {
	case op.Kind == lsfs.OpCopy:
		p.copied[chunk] = op.ID.Seq
	case op.Kind == lsfs.OpWrite && op.ID.Seq <= p.copied[chunk]:
		p.t.Errorf("chunk %d came before its operation %d", chunk, op.ID.Seq)
	}
	p.Pool.Append(op)
}

// write has hosts write new content to the first chunks of volume 1 for a while, and returns the bytes.
func (c *shareCase) write(t *testing.T, n *testNode, while time.Duration) int64 {
	ctx, cancel := context.WithTimeout(t.Context(), while)
	defer cancel()
	var hosts sync.WaitGroup
	var written atomic.Int64
	for i := range uint64(c.depth) {
		hosts.Go(func() {
			for ctx.Err() == nil {
				n.write(t, i*chunkBytes, pattern(uint64(time.Now().UnixNano())+i, chunkBytes))
				written.Add(chunkBytes)
			}
		})
	}
	hosts.Wait()
	return written.Load()
}
