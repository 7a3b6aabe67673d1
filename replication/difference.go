package replication

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// difference is where a replica's copy may differ from the owner's, or a snapshot from the base that it is forged of
// (Y7). Versions name chunks. Random writes change a few blocks in each, so the owner narrows them down where it can.
// A chunk that was changed back keeps one block, because its version has to move (Y11). Only a younger base needs none.
type difference struct {
	chunks vol.Chunks    // to compare as a whole
	listed []chunkBlocks // of the other chunks
}

// blocks returns the number of blocks to look at.
func (d *difference) blocks() int { return d.chunks.Count()*wire.ChunkBlocks + d.listedBlocks() }

// work returns the progress that a resync makes with d, and with the holes and clones that were taken out of it.
func (d *difference) work(holes vol.Chunks, clones cloneList) int64 {
	return int64(d.blocks()+holes.Count())*blockSize + int64(clones.chunks().Count())*recloneWork
}

// all returns the chunks that differ in any way.
func (d *difference) all() vol.Chunks {
	var listed vol.Chunks
	for _, x := range d.listed {
		listed.Add(x.chunk, x.chunk+1)
	}
	return d.chunks.Union(listed)
}

// remove leaves chunks out.
func (d *difference) remove(chunks vol.Chunks) {
	d.chunks = d.chunks.Without(chunks)
	d.listed = slices.DeleteFunc(d.listed, func(x chunkBlocks) bool { return chunks.Has(x.chunk) })
}

func (d *difference) listedBlocks() (n int) {
	for i := range d.listed {
		n += d.listed[i].blocks.count()
	}
	return n
}

// list adds blocks to the listed ones, and puts these in order, each chunk once. It leaves out the chunks that are
// compared anyway.
func (d *difference) list(more []chunkBlocks) {
	all := append(d.listed, more...)
	slices.SortFunc(all, func(a, b chunkBlocks) int { return cmp.Compare(a.chunk, b.chunk) })
	d.listed = all[:0]
	for _, x := range all {
		switch last := len(d.listed) - 1; {
		case d.chunks.Has(x.chunk):
		case last >= 0 && d.listed[last].chunk == x.chunk:
			d.listed[last].blocks.join(&x.blocks)
		default:
			d.listed = append(d.listed, x)
		}
	}
}

// narrowAtOnce is how many chunks are looked up in a list while hosts wait for its mutex.
const narrowAtOnce = 4096

// narrowByList replaces chunks by their blocks in the list of an absence, which mu guards. A chunk stays if the list
// does not have it, or if the snapshot, which has so many blocks, ends in it.
func (d *difference) narrowByList(mu *sync.Mutex, list *blockSet, blocks uint64) {
	var whole vol.Chunks
	for some := range d.chunks.Parts(narrowAtOnce) {
		mu.Lock()
		for c := range some.All() {
			if set, known := list.chunks[c]; known && uint64(c) < blocks/wire.ChunkBlocks {
				d.listed = append(d.listed, chunkBlocks{c, set})
			} else {
				whole.Add(c, c+1)
			}
		}
		mu.Unlock()
	}
	d.chunks = whole
}

// mostListed is how many blocks of a chunk may differ from the base, if they are to be sent singly.
const mostListed = wire.ChunkBlocks / 2

// narrowByMaps replaces chunks by the blocks in which the maps of a base and a snapshot differ. A chunk stays if most
// of it differs. If the maps cannot be compared all chunks stay, and comparing these meets the cause.
// A chunk without a difference keeps a block only if the base is older: the version of a younger one is high enough.
func (d *difference) narrowByMaps(ctx context.Context, pool SnapshotPool, base vol.ID, x SnapshotCopy, older bool) {
	maps := mapChanges{pool: pool, base: base, x: x, buf: make([]lsfs.Extent, 0, 1024)}
	// Allocated at once: growing a long list copies it, and the garbage collector can stop the process meanwhile.
	narrow := difference{listed: make([]chunkBlocks, 0, d.chunks.Count())}
	for c := range d.chunks.All() {
		set, err := maps.in(ctx, c)
		switch n := set.count(); {
		case err != nil:
			return
		case n > mostListed:
			narrow.chunks.Add(c, c+1)
		case n > 0:
			narrow.listed = append(narrow.listed, chunkBlocks{c, set})
		case older:
			narrow.listed = append(narrow.listed, chunkBlocks{c, blockBits{1}})
		}
	}
	*d = narrow
}

// mapChanges reads the differences between the maps of a base and a snapshot, in ascending order.
type mapChanges struct {
	pool SnapshotPool
	base vol.ID
	x    SnapshotCopy

	at   vol.BlockNo   // where runs begin
	runs []lsfs.Extent // in buf
	buf  []lsfs.Extent
}

// in returns the blocks of a chunk that differ.
func (m *mapChanges) in(ctx context.Context, chunk uint32) (set blockBits, err error) {
	first, end := chunkRange(chunk, m.x.Blocks())
	for m.at < end {
		if len(m.runs) == 0 {
			m.at = max(m.at, first)
			if m.runs, _, err = m.pool.ChangedRanges(ctx, m.base, m.x.ID(), m.at, m.buf); err != nil {
				return set, err
			}
			continue
		}
		run := &m.runs[0]
		next := min(m.at+vol.BlockNo(run.Blocks), end)
		if !run.Same && first < next {
			set.add(max(m.at, first)-first, next-first)
		}
		if run.Blocks -= uint64(next - m.at); run.Blocks == 0 {
			m.runs = m.runs[1:]
		}
		m.at = next
	}
	return set, nil
}
