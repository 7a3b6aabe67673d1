package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

// TestForgeryFollowsAbsence (Y7, Y11): the work for missed snapshots depends on what changed while the replica was away,
// not on what changed since the snapshot before. With a list no chunk is compared.
func TestForgeryFollowsAbsence(t *testing.T) {
	for _, c := range []struct {
		listed   bool
		compared int
	}{{true, 0}, {false, 4 + 2}} {
		t.Run(fmt.Sprint("listed ", c.listed), func(t *testing.T) {
			t.Parallel()
			const size = 32 << 20
			b := newBench(t)
			told := make(chan string, 10)
			b.told = func(_ NodeID, code, text string) {
				if code == "resync-done" {
					told <- text
				}
			}
			nodes, start, leave := b.listing(size)
			nodes[1].forgeMissed.Store(c.listed)
			live, snaps := make(image, size/blockSize), map[vol.ID]image{}
			var n uint64
			write := func(off uint64) {
				n++
				data := pattern(n, blockSize)
				nodes[1].write(t, off, data)
				live.write(off, data)
			}
			take := func(id vol.ID) {
				if err := nodes[1].Volume(1).TakeSnapshot(t.Context(), id); err != nil {
					t.Fatal(err)
				}
				snaps[id] = slices.Clone(live)
			}
			take(10)
			for off := uint64(0); off < size; off += chunkBytes {
				write(off)
			}
			leave(2)
			write(1 * chunkBytes)
			take(11) // from 12, or from the volume
			write(1 * chunkBytes)
			write(2*chunkBytes + blockSize)
			take(12) // from the volume, which differs in four chunks
			for chunk := range uint64(4) {
				write((1 + chunk) * chunkBytes)
			}
			for len(told) > 0 {
				<-told
			}
			start(2, false)
			b.inSync(1, 2)
			if text := <-told; !strings.Contains(text, fmt.Sprintf(" %d chunks compared", c.compared)) {
				t.Error(text)
			}
			sameSnapshots(t, snaps, nodes[1], nodes[2])
			// The replica's versions tell what lies between its snapshots: it may have to forge them elsewhere.
			for _, pair := range [][2]vol.ID{{10, 11}, {11, 12}} {
				since := nodes[1].pool.Snapshot(pair[0]).Point().Seq
				want, _ := nodes[1].pool.Snapshot(pair[1]).ChangedChunks(t.Context(), since)
				got, err := nodes[2].pool.Snapshot(pair[1]).ChangedChunks(t.Context(), since)
				if err != nil || len(want) == 0 || len(union(got, want, size/blockSize)) != len(got) {
					t.Errorf("snapshots %d differ in chunks %d, the replica knows of %d (%v)", pair, want, got, err)
				}
			}
			b.equal()
		})
	}
}

// TestForgeryForNewReplica (Y7): a new replica gets a row of snapshots with scattered changes between them. Their chunks
// are not compared, and it stores no more than the owner.
func TestForgeryForNewReplica(t *testing.T) {
	t.Parallel()
	const size, chunks = 8 << 20, 8
	b := newBench(t)
	told := make(chan string, 10)
	b.told = func(_ NodeID, code, text string) {
		if code == "resync-done" {
			told <- text
		}
	}
	nodes, _, leave := b.listing(size)
	leave(2)
	live, snaps := make(image, size/blockSize), map[vol.ID]image{}
	for id := vol.ID(10); id < 15; id++ {
		for chunk := range uint64(chunks) {
			off, data := chunk*chunkBytes+uint64(id)%3*blockSize, pattern(uint64(id)<<8+chunk, blockSize)
			nodes[1].write(t, off, data)
			live.write(off, data)
		}
		if err := nodes[1].Volume(1).TakeSnapshot(t.Context(), id); err != nil {
			t.Fatal(err)
		}
		snaps[id] = slices.Clone(live)
	}
	for len(told) > 0 {
		<-told
	}
	nodes[2] = b.start(2) // on another disk
	b.inSync(1, 2)
	if text := <-told; !strings.Contains(text, fmt.Sprintf(" %d chunks compared", chunks)) {
		t.Error(text)
	}
	sameSnapshots(t, snaps, nodes[1], nodes[2])
	if own, got := nodes[1].store.Stats().UniqueBytes, nodes[2].store.Stats().UniqueBytes; got > own {
		t.Errorf("the new replica stores %d bytes, the owner %d", got, own)
	}
	b.equal()
}
