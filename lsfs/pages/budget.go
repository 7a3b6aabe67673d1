package pages

import (
	"unsafe"

	"github.com/twinsan/twinsan/lsfs/format"
)

// EntryBytes is the RAM that a page takes beside its content.
const EntryBytes = int64(unsafe.Sizeof(page{}) + unsafe.Sizeof(format.DirEntry{}))

// SetBytes bounds the RAM for the content of pages. A pager works with at least 4 MiB.
func (pg *Pager) SetBytes(n int64) { pg.SetFrames(max(int(n/format.PageSize), slabFrames)) }

// SetFrames bounds the number of pages in RAM. A change goes beyond the bound rather than fail.
func (pg *Pager) SetFrames(n int) { pg.max = n }

// Frames is how many pages may be in RAM.
func (pg *Pager) Frames() int { return pg.max }

// FrameBytes is the RAM that the content of pages takes now.
func (pg *Pager) FrameBytes() int64 { return int64(len(pg.slabs)) * slabBytes }

// TableBytes is the RAM of the page directory.
func (pg *Pager) TableBytes() int64 {
	return int64(len(pg.states))*perPart*EntryBytes + pg.families.bytes()
}
