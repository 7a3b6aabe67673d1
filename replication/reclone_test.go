package replication

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// imageChunks is the length of the image that the tests clone. It takes two calls, wherever it begins.
const imageChunks = 70

// missedClones has two nodes with two volumes. Each volume begins with an image, and node 2 is away.
type missedClones struct {
	*bench
	owner *testNode
	nodes []*testNode
	back  func() // starts node 2
}

func newMissedClones(t *testing.T, b *bench) missedClones {
	nodes, start, leave := b.listing(4 * imageChunks * chunkBytes)
	b.mirror(nodes[1], 2, imageChunks*chunkBytes)
	for chunk := range uint64(imageChunks) {
		for id := range vol.ID(2) {
			nodes[1].writeTo(t, id+1, chunk*chunkBytes+chunk*blockSize, pattern(2*chunk+uint64(id), 2*blockSize))
		}
	}
	b.inSync(1, 2) // a busy machine may have struck the replica
	b.inSyncAs(2, 1, 2)
	leave(2)
	b.inSyncAs(2, 1)
	return missedClones{b, nodes[1], nodes, func() { start(2, false) }}
}

// cloneImage clones the length of an image to volume 1, in pieces of so many bytes, the last piece first.
func (m missedClones) cloneImage(to uint64, source vol.ID, from, piece uint64) {
	m.t.Helper()
	for left := uint64(imageChunks * chunkBytes); left > 0; left -= min(left, piece) {
		n := min(left, piece)
		err := m.owner.do(&Request{Op: OpClone, Off: to + left - n, Len: n, Source: source, SourceOff: from + left - n})
		if err != nil {
			m.t.Fatal(err)
		}
	}
}

// resync brings node 2 back, and returns the event at the end of the resync of volume 1.
func (m missedClones) resync(done <-chan string) string {
	m.back()
	m.inSync(1, 2)
	m.inSyncAs(2, 1, 2)
	m.equal()
	return <-done
}

// watchDone returns the events at the ends of resyncs that fill node 2's copy of volume 1, once begin is called.
func (b *bench) watchDone() (done <-chan string, begin func()) {
	told := make(chan string, 100)
	b.told = func(_ NodeID, code, text string) {
		if code == "resync-done" && strings.HasPrefix(text, "volume 1:") {
			told <- text
		}
	}
	return told, func() {
		for len(told) > 0 {
			<-told
		}
	}
}

// TestMissedClones (Y17): a replica repeats the clones that it has missed. It compares only the chunks that differ from
// their source by then.
func TestMissedClones(t *testing.T) {
	const image, to = imageChunks * chunkBytes, 2 * imageChunks * chunkBytes
	for name, c := range map[string]struct {
		miss     func(t *testing.T, m missedClones)
		compared int
		sent     bool // the replica lacks some content
	}{
		"inside a volume":     {miss: func(_ *testing.T, m missedClones) { m.cloneImage(to, 1, 0, CloneBytesMax) }},
		"from another volume": {miss: func(_ *testing.T, m missedClones) { m.cloneImage(to, 2, 0, CloneBytesMax) }},
		"by short commands":   {miss: func(_ *testing.T, m missedClones) { m.cloneImage(to, 2, 0, 3*chunkBytes/4) }},
		"to another offset in a chunk": {miss: func(_ *testing.T, m missedClones) {
			m.cloneImage(to+5*blockSize, 1, 0, CloneBytesMax)
		}},
		"by a token": {miss: func(t *testing.T, m missedClones) {
			m.cloneImage(AnnexOff, 2, 0, CloneBytesMax)
			m.cloneImage(to, 1, AnnexOff, CloneBytesMax)
			m.owner.unmap(t, AnnexOff, image)
		}},
		"the source is unmapped": {miss: func(t *testing.T, m missedClones) {
			m.cloneImage(to, 1, 0, CloneBytesMax)
			m.owner.unmap(t, 0, image)
		}},
		"the clone is written to": {compared: 1, sent: true, miss: func(t *testing.T, m missedClones) {
			m.cloneImage(to, 1, 0, CloneBytesMax)
			m.owner.write(t, to+9*chunkBytes, pattern(1000, blockSize))
		}},
		"the source was written to": {compared: 1, sent: true, miss: func(t *testing.T, m missedClones) {
			m.owner.write(t, 9*chunkBytes, pattern(1000, blockSize))
			m.cloneImage(to, 1, 0, CloneBytesMax)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			done, begin := b.watchDone()
			var copied atomic.Int64
			b.wrapPool(2, func(p Pool) Pool {
				return meddled{Pool: p, append: func(op *lsfs.Op) {
					if op.Kind == lsfs.OpCopy && op.Start >= to/blockSize {
						copied.Add(1)
					}
				}}
			})
			m := newMissedClones(t, b)
			left := m.owner.pool.Copy(1).Meta().Durable.Seq
			c.miss(t, m)
			begin()
			copied.Store(0)
			text := m.resync(done)
			if !strings.Contains(text, fmt.Sprintf(" %d chunks compared", c.compared)) ||
				strings.Contains(text, " 0 bytes sent") == c.sent {
				t.Errorf("%s; want %d chunks, and content: %t", text, c.compared, c.sent)
			}
			if n := copied.Load(); n > 4 { // at both ends of the clone, or in the chunk that differs
				t.Errorf("the replica has stored %d runs of blocks in the clone", n)
			}
			changed, err := m.nodes[2].pool.Copy(1).ChangedChunks(t.Context(), left)
			clone := vol.Chunks{{First: to / chunkBytes, End: to/chunkBytes + imageChunks}}
			if old := clone.Without(changed); err != nil || len(old) > 0 {
				t.Errorf("chunks %v of the replica have kept their version (%v)", old, err)
			}
		})
	}
}

// TestRecloneFails (Y17): the chunks of a clone that the replica cannot store are compared, in the same attempt.
func TestRecloneFails(t *testing.T) {
	t.Parallel()
	for _, reason := range []error{lsfs.ErrNoSpace, lsfs.ErrNoVolume, lsfs.ErrRange, lsfs.ErrReferences} {
		t.Run(fmt.Sprint(reason), func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			done, begin := b.watchDone()
			b.wrapPool(2, func(p Pool) Pool {
				return meddled{Pool: p, append: func(op *lsfs.Op) {
					if op.Kind == lsfs.OpReclone {
						failWith(op, reason)
					}
				}}
			})
			m := newMissedClones(t, b)
			m.cloneImage(imageChunks*chunkBytes, 2, 0, CloneBytesMax)
			begin()
			if text := m.resync(done); !strings.Contains(text, fmt.Sprintf(" %d chunks compared", imageChunks)) {
				t.Error(text)
			}
		})
	}
}

// TestWrittenWhileRecloned (Y17): the owner has the digest of a chunk, and a host writes there before the replica is
// told to clone it. The clone would replace that write, and have the right digest.
func TestWrittenWhileRecloned(t *testing.T) {
	t.Parallel()
	const to = imageChunks * chunkBytes
	b := newBench(t)
	done, begin := b.watchDone()
	var then atomic.Pointer[func()]
	b.wrapPool(1, func(p Pool) Pool {
		return wrappedPool{p, func(c Copy) Copy { return digestedCopy{c, (to + 3*chunkBytes) / blockSize, &then} }}
	})
	m := newMissedClones(t, b)
	m.cloneImage(to, 2, 0, CloneBytesMax)
	late, back := pattern(1000, blockSize), make(chan struct{})
	then.Store(new(func() {
		<-back
		m.owner.write(t, to+3*chunkBytes, late)
		eventually(t, "the replica has the write", func() bool {
			got := make([]byte, blockSize)
			return m.nodes[2].pool.Copy(1).Read(t.Context(), to+3*chunkBytes, got) == nil && bytes.Equal(got, late)
		})
	}))
	start := m.back
	m.back = func() {
		start()
		close(back)
	}
	begin()
	if text := m.resync(done); !strings.Contains(text, " 1 chunks compared, 0 bytes sent") {
		t.Error(text)
	}
}

// digestedCopy calls a function once, between reading the fingerprints from a block on and returning them.
type digestedCopy struct {
	Copy
	block vol.BlockNo
	then  *atomic.Pointer[func()]
}

func (c digestedCopy) Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error {
	err := c.Copy.Fingerprints(ctx, start, dst)
	if start == c.block {
		if f := c.then.Swap(nil); f != nil {
			(*f)()
		}
	}
	return err
}

// TestRecloneNeedsLevel: a replica may run a program without the call, and would end the link.
func TestRecloneNeedsLevel(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	done, begin := b.watchDone()
	m := newMissedClones(t, b)
	m.owner.reclone.Store(false)
	m.cloneImage(imageChunks*chunkBytes, 2, 0, CloneBytesMax)
	begin()
	if text := m.resync(done); !strings.Contains(text, " 64 chunks compared") { // the shorter clone is listed
		t.Error(text)
	}
}
