package replication

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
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
	return m.await(done)
}

// await is resync for a node that is back.
func (m missedClones) await(done <-chan string) string {
	m.inSync(1, 2)
	m.inSyncAs(2, 1, 2)
	m.equal()
	return <-done
}

// watchDone returns the events at the ends of resyncs of a volume. begin drops those so far.
func (b *bench) watchDone(id vol.ID) (done <-chan string, begin func()) {
	return b.collect("resync-done", fmt.Sprintf("volume %d:", id))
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
			done, begin := b.watchDone(1)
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

// TestVolumesMadeInAbsence (Y17): a replica has nothing of a new volume, and clones what the volume got by clones. That
// includes the origin of a clone, if that snapshot is gone.
func TestVolumesMadeInAbsence(t *testing.T) {
	const id, size = 3, imageChunks * chunkBytes
	for name, create := range map[string]func(m missedClones) error{
		"a host copies to it": func(m missedClones) error {
			m.recordClone(id, size, 0)
			m.inSyncAs(id, 1)
			return errors.Join(m.owner.on(id, &Request{Op: OpClone, Len: CloneBytesMax, Source: 2}),
				m.owner.on(id, &Request{Op: OpClone, Off: CloneBytesMax, Len: size - CloneBytesMax, Source: 2,
					SourceOff: CloneBytesMax}))
		},
		"its origin is deleted": func(m missedClones) error {
			if err := m.owner.Volume(2).TakeSnapshot(m.t.Context(), 10); err != nil {
				return err
			}
			m.recordClone(id, size, 10)
			m.inSyncAs(id, 1)
			m.owner.writeTo(m.t, id, 0, pattern(1000, blockSize)) // it has begun
			return m.owner.pool.DeleteSnapshot(m.t.Context(), 10)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			done, _ := b.watchDone(id)
			m := newMissedClones(t, b)
			if err := create(m); err != nil {
				t.Fatal(err)
			}
			m.owner.writeTo(t, id, blockSize, pattern(1001, blockSize))
			m.back()
			b.inSyncAs(id, 1, 2)
			if text := <-done; !strings.Contains(text, " 1 chunks compared") {
				t.Error(text)
			}
			b.equalAs(id)
		})
	}
}

// TestRecloneOnce (Y10, Y17): the replica clones all chunks, and one of them differs. The link breaks while that chunk
// is copied. The next attempt clones nothing, and compares no other chunk. No attempt begins while a reclone is under
// way (Y4).
func TestRecloneOnce(t *testing.T) {
	t.Parallel()
	const to = imageChunks * chunkBytes
	b := newBench(t)
	done, begin := b.watchDone(1)
	var owner atomic.Pointer[testNode]
	var cloned atomic.Int64
	b.wrapPool(2, func(p Pool) Pool {
		return meddled{Pool: p, append: func(op *lsfs.Op) {
			if op.Kind == lsfs.OpReclone {
				cloned.Add(int64(op.Count) * blockSize / chunkBytes)
				if mu := &op.Ctx.(*work).v.copy.filling.mu; mu.TryLock() {
					mu.Unlock()
					t.Error("another attempt could begin")
				}
			}
			if op.Kind == lsfs.OpCopy && op.Start >= to/blockSize {
				if n := owner.Swap(nil); n != nil {
					n.linkTo(2).Fail(errors.New("cut by the test"))
				}
			}
		}}
	})
	m := newMissedClones(t, b)
	m.cloneImage(to, 2, 0, CloneBytesMax)
	m.owner.write(t, to+9*chunkBytes, pattern(1000, blockSize))
	owner.Store(m.owner)
	begin()
	text := m.resync(done)
	if owner.Load() != nil || cloned.Load() != imageChunks || !strings.Contains(text, " 1 chunks compared") &&
		!strings.Contains(text, " 0 chunks compared") {
		t.Errorf("%d chunks were cloned; %s", cloned.Load(), text)
	}
}

// TestCloneRolledBack (Y17): a replica does not repeat a clone that a rollback has undone. The snapshot takes the
// place of its source.
func TestCloneRolledBack(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	done, begin := b.watchDone(1)
	m := newMissedClones(t, b)
	v := m.owner.Volume(1)
	if err := v.TakeSnapshot(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	m.cloneImage(0, 2, 0, CloneBytesMax)
	if err := v.RollBack(t.Context(), 10, nil); err != nil {
		t.Fatal(err)
	}
	v.mu.Lock()
	clones := v.missed.away[2].clones
	v.mu.Unlock()
	begin()
	undone := cloneList{{end: imageChunks * wire.ChunkBlocks, source: 10}}
	if text := m.resync(done); !slices.Equal(clones, undone) || !strings.Contains(text, " 0 bytes sent") {
		t.Errorf("the owner has noted %v; %s", clones, text)
	}
}

// TestStepsBesideWrites (Y6): the live stream waits for each reclone and each clear. So beside the writes of hosts they
// are short, and each takes a place at the gate.
func TestStepsBesideWrites(t *testing.T) {
	const image = imageChunks * chunkBytes
	for name, c := range map[string]struct {
		kind lsfs.OpKind
		want []uint32 // chunks of each operation, sorted
	}{
		"reclones": {lsfs.OpReclone, []uint32{10, 12, 16, 16, 16}},
		"clears":   {lsfs.OpClear, []uint32{6, 64}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			var m missedClones
			lengths := make(chan uint32, imageChunks)
			b.wrapPool(2, func(p Pool) Pool {
				return meddled{Pool: p, append: func(op *lsfs.Op) {
					if op.Kind == c.kind && op.Volume == 1 {
						lengths <- op.Count / wire.ChunkBlocks
						if q := &m.owner.resyncs; q.scheduled.underWay()+q.unscheduled.underWay() == 0 {
							t.Error("the call has not passed the gate")
						}
					}
				}}
			})
			m = newMissedClones(t, b)
			m.cloneImage(image, 2, 0, CloneBytesMax)
			m.owner.unmap(t, 0, image)
			m.owner.SetResyncLatency(BearableLatency)
			m.owner.throttle.mu.Lock()
			m.owner.throttle.write = foreground{usual: float64(time.Millisecond), heard: m.owner.now().After(time.Hour)}
			m.owner.throttle.mu.Unlock()
			m.back()
			m.inSync(1, 2)
			var got []uint32
			for len(lengths) > 0 {
				got = append(got, <-lengths)
			}
			if slices.Sort(got); !slices.Equal(got, c.want) {
				t.Errorf("operations of %v chunks, want %v", got, c.want)
			}
			m.equal()
		})
	}
}

func (g *chunkGate) underWay() int32 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.flying
}

// TestRecloneFails (Y17): the chunks of a clone that the replica cannot store are compared, in the same attempt.
func TestRecloneFails(t *testing.T) {
	t.Parallel()
	for _, reason := range []error{lsfs.ErrNoSpace, lsfs.ErrNoVolume, lsfs.ErrRange, lsfs.ErrReferences} {
		t.Run(fmt.Sprint(reason), func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			done, begin := b.watchDone(1)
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
	done, begin := b.watchDone(1)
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
	begin()
	m.back()
	close(back)
	if text := m.await(done); !strings.Contains(text, " 1 chunks compared, 0 bytes sent") {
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
	done, begin := b.watchDone(1)
	m := newMissedClones(t, b)
	m.owner.reclone.Store(false)
	m.cloneImage(imageChunks*chunkBytes, 2, 0, CloneBytesMax)
	begin()
	if text := m.resync(done); !strings.Contains(text, " 64 chunks compared") { // the shorter clone is listed
		t.Error(text)
	}
}
