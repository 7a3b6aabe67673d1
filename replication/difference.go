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
// Each chunk keeps one block at least: its version has to move, even if it has been changed back (Y11).
type difference struct {
	chunks []uint32      // to compare as a whole; ascending until they are narrowed down
	listed []chunkBlocks // of the other chunks
}

// blocks returns the number of blocks to look at.
func (d *difference) blocks() int { return len(d.chunks)*wire.ChunkBlocks + d.listedBlocks() }

func (d *difference) listedBlocks() (n int) {
	for i := range d.listed {
		n += d.listed[i].blocks.count()
	}
	return n
}

// list adds blocks to the listed ones, and puts these in order, each chunk once. It leaves out the chunks that are
// compared anyway, which ascend.
func (d *difference) list(more []chunkBlocks) {
	all := append(d.listed, more...)
	slices.SortFunc(all, func(a, b chunkBlocks) int { return cmp.Compare(a.chunk, b.chunk) })
	d.listed = all[:0]
	for _, x := range all {
		switch last := len(d.listed) - 1; {
		case among(d.chunks, x.chunk):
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
	var whole []uint32
	for some := range slices.Chunk(d.chunks, narrowAtOnce) {
		mu.Lock()
		for _, c := range some {
			if set, known := list.chunks[c]; known && uint64(c) < blocks/wire.ChunkBlocks {
				d.listed = append(d.listed, chunkBlocks{c, set})
			} else {
				whole = append(whole, c)
			}
		}
		mu.Unlock()
	}
	d.chunks = whole
}

// narrowByMaps replaces chunks by the blocks in which the maps of a base and a snapshot differ. A chunk stays if most
// of it differs. If the maps cannot be compared all chunks stay, and comparing these meets the cause.
func (d *difference) narrowByMaps(ctx context.Context, pool SnapshotPool, base vol.ID, x SnapshotCopy) {
	sets := make([]blockBits, len(d.chunks))
	runs := make([]lsfs.Extent, 0, 1024)
	for i, at := 0, vol.BlockNo(0); i < len(d.chunks) && uint64(at) < x.Blocks(); {
		at = max(at, vol.BlockNo(d.chunks[i])*wire.ChunkBlocks)
		var err error
		if runs, _, err = pool.ChangedRanges(ctx, base, x.ID(), at, runs); err != nil {
			return
		}
		for _, run := range runs {
			end := at + vol.BlockNo(run.Blocks)
			for ; i < len(d.chunks); i++ {
				first := vol.BlockNo(d.chunks[i]) * wire.ChunkBlocks
				if !run.Same && first < end {
					sets[i].add(max(at, first)-first, min(end-first, wire.ChunkBlocks))
				}
				if end < first+wire.ChunkBlocks {
					break
				}
			}
			at = end
		}
	}
	var whole []uint32
	for i, c := range d.chunks {
		switch n := sets[i].count(); {
		case n > wire.ChunkBlocks/2:
			whole = append(whole, c)
			continue
		case n == 0:
			sets[i].add(0, 1)
		}
		d.listed = append(d.listed, chunkBlocks{c, sets[i]})
	}
	d.chunks = whole
}
