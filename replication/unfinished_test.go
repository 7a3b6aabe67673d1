package replication

import (
	"fmt"
	"math"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/replication/link"
)

// TestResyncGoesOn (Y10): the link breaks in the middle of a resync. The next attempt compares the remaining chunks and
// those that were written meanwhile. When the replica's process has ended, it compares everything.
func TestResyncGoesOn(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		const chunks = 48
		b := newBench(t)
		var cut atomic.Bool
		var left fuse // of all connections of the owner while cut is set
		left.left.Store(30 << 20)
		b.wire = func(from, _ NodeID, c net.Conn) net.Conn {
			if from != 1 || !cut.Load() {
				return c
			}
			return &sharedFuse{c, &left}
		}
		var mu sync.Mutex
		var begun []int // chunks that each attempt had to compare
		b.told = func(_ NodeID, code, text string) {
			var volume, node, from, n int
			if _, err := fmt.Sscanf(text, "volume %d: node %d is filled from operation %d on: %d MiB", &volume, &node,
				&from, &n); code == "resync-started" && err == nil {
				mu.Lock()
				begun = append(begun, n)
				mu.Unlock()
			}
		}
		path := filepath.Join(t.TempDir(), "b")
		a, c := b.start(1), b.startOn(2, path, true)
		b.create(chunks<<20, 1)
		b.inSync(1, 2)
		b.stop(2, c)
		b.inSync(1)
		for i := range uint64(chunks) {
			a.write(t, i<<20, pattern(i, 1<<20))
		}
		mu.Lock()
		begun = nil
		mu.Unlock()
		cut.Store(true)
		c = b.startOn(2, path, false)
		eventually(t, "the link breaks", func() bool { return left.left.Load() < 0 })
		a.write(t, 0, pattern(100, 8192))
		if restart {
			b.stop(2, c)
		}
		cut.Store(false)
		if restart {
			c = b.startOn(2, path, false)
		}
		b.inSync(1, 2)
		b.equal()
		mu.Lock()
		last := begun[len(begun)-1]
		if begun[0] != chunks || restart != (last == chunks) {
			t.Errorf("restart %t: %v chunks were to be compared", restart, begun)
		}
		mu.Unlock()
		b.stop(2, c)
		b.stop(1, a)
	}
}

// TestMissedGoOn (Y10, Y11): the link breaks when a part of the missed blocks is sent. Meanwhile a host writes one
// block in each chunk. The next attempt sends only the unsent blocks and the new ones.
func TestMissedGoOn(t *testing.T) {
	t.Parallel()
	const chunks, missed = 96, 48 // MiB
	b := newBench(t)
	var left fuse
	left.left.Store(math.MaxInt64)
	b.wire = func(from, _ NodeID, c net.Conn) net.Conn {
		if from != 1 {
			return c
		}
		return &sharedFuse{c, &left}
	}
	var last atomic.Pointer[string]
	b.told = func(_ NodeID, code, text string) {
		if code == "resync-started" {
			last.Store(&text)
		}
	}
	filled := b.asked(1)
	nodes, start, leave := b.listing(chunks << 20)
	leave(2)
	for half := range uint64(2) { // so that two parcels have blocks of each chunk
		for i := range uint64(chunks) {
			nodes[1].write(t, i<<20+half<<18, pattern(2*i+half, 1<<18))
		}
	}
	streamed := func() {
		for i := range uint64(chunks) {
			nodes[1].serve(t, Request{Op: OpWrite, Off: i<<20 + 1<<19, Len: blockSize, Data: pattern(1000+i, blockSize)})
		}
		left.left.Store(36 << 20)
	}
	filled.Store(&streamed)
	start(2, false)
	eventually(t, "the link breaks", func() bool { return left.left.Load() < 0 })
	for i := range uint64(chunks) {
		nodes[1].write(t, i<<20+3<<18, pattern(2000+i, blockSize))
	}
	left.left.Store(math.MaxInt64)
	b.inSync(1, 2)
	b.equal()
	_, work, _ := strings.Cut(*last.Load(), " on: ")
	var compared, sent int
	if _, err := fmt.Sscanf(work, "%d MiB to compare, %d MiB", &compared, &sent); err != nil || compared > 0 ||
		missed-36+sentChunks+2 < sent {
		t.Errorf("of %d MiB the last attempt had %s (%v)", missed, work, err)
	}
}

// TestComparedStaysCompared (Y4, Y10): an attempt has begun to compare a chunk in place of sending its listed blocks.
// The next one compares that chunk too.
func TestComparedStaysCompared(t *testing.T) {
	t.Parallel()
	const at = 2 << 20
	b := newBench(t)
	next := b.watch("resync-started")
	bad := &rotten{block: at / blockSize}
	bad.good.Store(true)
	b.wrapPool(1, bad.around)
	nodes, start, leave := b.listing(4 << 20)
	leave(2)
	nodes[1].write(t, at, pattern(1, blockSize))
	bad.good.Store(false)
	start(2, false)
	eventually(t, "the event", func() bool { return strings.Contains(b.eventsOf(1), "resync-blocked") })
	text := next(func() {
		nodes[1].linkTo(2).Fail(link.ErrSilent)
		bad.good.Store(true)
	})
	if !strings.HasSuffix(text, " 1 MiB to compare, 0 MiB that it missed") {
		t.Error(text)
	}
	b.equal()
}
