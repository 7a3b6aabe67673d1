package replication

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
)

// TestRepeatsTravelOnce (Y3): a replica has missed contents that many blocks have. Each is sent once.
func TestRepeatsTravelOnce(t *testing.T) {
	t.Parallel()
	const size, distinct = 16 << 20, 64 * blockSize
	for name, c := range map[string]struct {
		listed bool
		stride uint64
		times  uint64
	}{
		"in parcels": {true, 1 << 20, 16},
		"in a chunk": {false, distinct, 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t)
			next := b.watch("resync-done")
			nodes, start, leave := b.listing(size)
			nodes[1].write(t, size-blockSize, pattern(1, blockSize))
			leave(2)
			nodes[1].sendMissed.Store(c.listed)
			for i := range c.times {
				nodes[1].write(t, i*c.stride, pattern(2, distinct))
			}
			text := next(func() { start(2, false) })
			if !strings.Contains(text, fmt.Sprintf(" %d bytes sent", distinct)) ||
				strings.Contains(text, " 0 chunks compared") != c.listed {
				t.Error(text)
			}
			b.equal()
			if !bytes.Equal(nodes[2].all(t, size), nodes[1].all(t, size)) {
				t.Error("the content differs")
			}
		})
	}
}

// TestRepeatsOfLostBlock (Y8): several blocks of a chunk have a content that is lost. The replica gets these, and not
// the whole chunk, which would be read with its range locked.
func TestRepeatsOfLostBlock(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	b := newBench(t)
	next := b.watch("resync-done")
	disks, _, open := b.onDisks(2)
	start := b.carryingLost(open)
	a, c := b.pairBy(start, size)
	a.write(t, 0, pattern(1, size))
	b.stop(2, c)
	content, places := pattern(2, blockSize), []uint64{7, 100, 255}
	for _, no := range places {
		a.write(t, no*blockSize, content)
	}
	b.inSync(1)
	disks[1].FlipBit(placeOn(t, disks[1], content[:64]), 8*2000)
	text := next(func() { c = start(2) })
	lostBytes := len(places) * len(dedup.LostBlock(dedup.Fingerprint{}).Data)
	if !strings.Contains(text, fmt.Sprintf(" %d bytes sent", lostBytes)) {
		t.Error(text)
	}
	b.equal()
	for _, no := range places {
		var bad *lsfs.CorruptError
		if err := c.store.Volume(1).Read(t.Context(), no*blockSize, make([]byte, blockSize)); !errors.As(err, &bad) {
			t.Errorf("the replica reads block %d: %v", no, err)
		}
	}
}

func TestSentBlocks(t *testing.T) {
	t.Parallel()
	good, lost := dedup.Fingerprint{1}, dedup.Fingerprint{2}
	sc := wire.SyncChunk{Fingerprints: []dedup.Fingerprint{good, good, lost, lost, {}}, Index: []uint32{1, 2},
		Blocks: []dedup.Block{{Fingerprint: good, Encoding: dedup.Raw, Data: make([]byte, blockSize)},
			dedup.LostBlock(lost)}}
	want := [wire.ChunkBlocks]*dedup.Block{&sc.Blocks[0], &sc.Blocks[0], &sc.Blocks[1]}
	if got, err := sentBlocks(&sc); err != nil || got != want {
		t.Errorf("got %v, %v; want %v", got[:5], err, want[:5])
	}
	sc.Blocks = nil
	if _, err := sentBlocks(&sc); !errors.Is(err, wire.ErrFrame) {
		t.Errorf("an index without contents: %v", err)
	}
}
