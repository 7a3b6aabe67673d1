package replication

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// TestClonesOnNewPool (C8): a node with a new pool gets the origin first. Of each clone only the chunks that it has
// changed are compared, also if it has grown, and the maps are shared as at the owner.
func TestClonesOnNewPool(t *testing.T) {
	t.Parallel()
	for name, breaks := range map[string]bool{"at once": false, "at the second attempt": true} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { clonesOnNewPool(t, breaks) }) })
	}
}

func clonesOnNewPool(t *testing.T, breaks bool) {
	const size, first, clones = 8 * chunkBytes, vol.ID(20), 5
	b := newBench(t)
	b.inVirtualTime()
	defer b.stopAll()
	var mu sync.Mutex
	done := map[vol.ID]string{}
	b.told = func(_ NodeID, code, text string) {
		var id vol.ID
		if _, err := fmt.Sscanf(text, "volume %d:", &id); err == nil && code == "resync-done" {
			mu.Lock()
			defer mu.Unlock()
			done[id] = text
		}
	}
	_, start, _ := b.onDisks(2)
	a, c := b.pairBy(start, size)
	a.useAllInResyncs()
	a.write(t, 0, pattern(1, size))
	if err := a.Volume(1).TakeSnapshot(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	b.resize(2 * size) // by their sizes, the clones would be first
	for id := first; id < first+clones; id++ {
		b.cloneAs(id, size+uint64(id-first)*blockSize, 10)
		a.writeTo(t, id, uint64(id-first)*chunkBytes, pattern(uint64(id), blockSize))
	}
	b.stop(2, c)
	for id := first; id < first+clones; id++ {
		b.inSyncAs(id, 1)
	}
	mu.Lock()
	clear(done)
	mu.Unlock()

	_, startNew, _ := b.onDisks(2)
	release := a.stopsAt(t, 0, func() { c = startNew(2) })
	time.Sleep(2 * originPatience)
	if v := a.Volume(1); breaks {
		v.mu.Lock()
		v.owner.syncing[2].breakOff()
		v.mu.Unlock()
	}
	release()
	for id := first; id < first+clones; id++ {
		var text string
		eventually(t, "the clone is filled", func() bool {
			mu.Lock()
			defer mu.Unlock()
			text = done[id]
			return text != ""
		})
		if !strings.Contains(text, " 1 chunks compared") {
			t.Error(text)
		}
		b.equalAs(id)
	}
	if own, got := a.store.Stats().Pages, c.store.Stats().Pages; own+own/10 < got {
		t.Errorf("the new pool has %d pages of metadata, the owner's %d", got, own)
	}
}

// TestOrphansOnNewPool (Y17): the origin of clones is deleted. On a new pool they wait for the volume of which it was a
// snapshot, and begin as that.
func TestOrphansOnNewPool(t *testing.T) {
	t.Parallel()
	const size, clone = 8 * chunkBytes, vol.ID(20)
	b := newBench(t)
	done, begin := b.watchDone(clone)
	nodes, _, leave := b.listing(size)
	a := nodes[1]
	a.write(t, 0, pattern(1, size))
	if err := a.Volume(1).TakeSnapshot(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	b.resize(2 * size) // by its size, the clone would be first
	b.cloneAs(clone, size, 10)
	a.write(t, chunkBytes, pattern(2, blockSize))
	a.writeTo(t, clone, 5*chunkBytes, pattern(3, blockSize))
	if err := a.pool.DeleteSnapshot(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	leave(2)
	b.inSyncAs(clone, 1)
	begin()
	b.start(2)
	b.inSyncAs(clone, 1, 2)
	if text := <-done; !strings.Contains(text, " 2 chunks compared") {
		t.Error(text)
	}
	b.equalAs(clone)
}

// TestPromotedClone (C8, B3): the copy of a clone is promoted before it has been filled. The other node's new copy
// begins as the origin, and must lose that content.
func TestPromotedClone(t *testing.T) {
	t.Parallel()
	const size, clone = 4 * chunkBytes, vol.ID(20)
	b := newBench(t)
	nodes, start, leave := b.listing(size)
	leave(2)
	nodes[1].write(t, 0, pattern(1, size))
	if err := nodes[1].Volume(1).TakeSnapshot(t.Context(), 10); err != nil {
		t.Fatal(err)
	}
	b.recordClone(clone, size, 10)
	eventually(t, "the clone is served", func() bool { return b.recordOf(clone).Epoch > 1 })
	b.stop(1, nodes[1])

	start(2, false)
	eventually(t, "there is an empty copy", func() bool { return nodes[2].pool.Copy(clone) != nil })
	b.amendAs(clone, func(r *Record) {
		r.Owner, r.InSync, r.Forced, r.Kept = 2, []NodeID{2}, true, vol.OpID{}
		r.Replicas[0].ID[0]++
	})
	if got := nodes[2].readFrom(t, clone, 0, size); !bytes.Equal(got, make([]byte, size)) {
		t.Fatal("the promoted copy is not empty")
	}
	start(1, false)
	b.inSyncAs(clone, 1, 2)
	b.equalAs(clone)
}
