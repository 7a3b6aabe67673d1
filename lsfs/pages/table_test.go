package pages

import (
	"runtime"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// TestTableGrows: each id has a place of its own, which is empty at first and never moves.
func TestTableGrows(t *testing.T) {
	var x table
	defer x.free()
	places := make([]*page, 3*hugeParts*perPart+1)
	for id := range uint32(len(places)) {
		x.grow(id + 1)
		if *x.page(id) != (page{}) || *x.entry(id) != (format.DirEntry{}) {
			t.Fatalf("page %d begins as %v with entry %v", id, *x.page(id), *x.entry(id))
		}
		places[id] = x.page(id)
		places[id].parents, x.entry(id).Sum = id, ^id
	}
	for id := range uint32(len(places)) {
		entry := x.entries(int(id / format.DirEntriesPerPage))[id%format.DirEntriesPerPage]
		if p := x.page(id); p != places[id] || p.parents != id || entry.Sum != ^id {
			t.Fatalf("page %d is %v with entry %v; moved: %v", id, *p, entry, p != places[id])
		}
	}
}

// TestLargeTable (BOUNDED): the table of 1 TiB adds little to the Go heap, and the pager frees it.
func TestLargeTable(t *testing.T) {
	const pages = 4_700_000
	pg := New(new(sync.RWMutex), nil, 0)
	for i, free := range []func(){pg.Reset, pg.Close} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		pg.Load(&format.Root{Pages: pages})
		runtime.ReadMemStats(&after)
		if heap, all := int64(after.TotalAlloc-before.TotalAlloc), pg.TableBytes(); all < pages*EntryBytes || all/10 < heap {
			t.Errorf("load %d: the table has %d bytes, and the heap grew by %d", i, all, heap)
		}
		if free(); len(pg.huge) > 0 {
			t.Errorf("load %d: %d huge pages are left", i, len(pg.huge))
		}
	}
}
