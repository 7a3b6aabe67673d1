package pages

import (
	"unsafe"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// table has the state and the directory entry of each page, by its id. It grows by parts, which never move.
//
// A small table is on the Go heap, where the race detector sees it. Further parts are in huge pages outside of it. On
// the heap they would take twice their RAM, because the collector lets garbage grow to the size of the live heap
// (BOUNDED).
type table struct {
	// By part. The nil check of a pointer would load the first line of a part, and all of these compete for one set of
	// the processor's cache.
	states [][]page
	dirs   [][]format.DirEntry

	huge   [][]byte    // memory of the parts from hugeParts on
	unused []tablePart // rest of the last huge page
}

// tablePart must contain no pointers: the collector does not look at it.
type tablePart struct {
	pages [perPart]page
	dir   [perPart]format.DirEntry // as of the running or last checkpoint; only the checkpoint writes it
}

const (
	perPart   = 4096
	partBytes = int(unsafe.Sizeof(tablePart{}))
	hugeParts = 2 << 20 / partBytes // in a huge page
)

func (t *table) page(id uint32) *page { return &t.states[id/perPart][id%perPart] }

func (t *table) entry(id uint32) *format.DirEntry { return &t.dirs[id/perPart][id%perPart] }

// entries are the directory entries of page j of the directory.
func (t *table) entries(j int) []format.DirEntry {
	first := j * format.DirEntriesPerPage
	return t.dirs[first/perPart][first%perPart:][:format.DirEntriesPerPage]
}

// grow makes room for the ids below n.
func (t *table) grow(n uint32) {
	for len(t.states)*perPart < int(n) {
		part := t.newPart()
		t.states, t.dirs = append(t.states, part.pages[:]), append(t.dirs, part.dir[:])
	}
}

func (t *table) newPart() *tablePart {
	if len(t.states) < hugeParts {
		return new(tablePart)
	}
	if len(t.unused) == 0 {
		mem := device.AlignedBuffer(hugeParts * partBytes)
		t.huge = append(t.huge, mem)
		t.unused = unsafe.Slice((*tablePart)(unsafe.Pointer(&mem[0])), hugeParts)
	}
	part := &t.unused[0]
	t.unused = t.unused[1:]
	return part
}

// free leaves an empty table.
func (t *table) free() {
	for _, mem := range t.huge {
		device.FreeAligned(mem)
	}
	*t = table{}
}
