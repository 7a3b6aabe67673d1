package replication

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

const (
	// lostMax bounds the lost blocks of a volume and its snapshots that replicas take over before one
	// of them is in sync: 4 MiB.
	lostMax = 1024
	// lostAgain is how long a resync waits before it tries unreadable blocks again. Meanwhile others
	// have its place in the queue.
	lostAgain = 3 * time.Second
	// lostTold bounds the blocks that an event names.
	lostTold = 32
)

// givenUp has the blocks of a volume and its snapshots that replicas took over as lost, and that no
// event has reported yet.
type givenUp struct {
	site
	mu     sync.Mutex
	blocks map[lsfs.Place]struct{} // one block each
	told   string                  // text of the newest resync-blocked event
}

// add records a lost block and returns true if replicas may take it over.
func (g *givenUp) add(bad *lsfs.CorruptError) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.blocks == nil {
		g.blocks = map[lsfs.Place]struct{}{}
	}
	p := lsfs.Place{Volume: bad.Volume, Start: bad.Block, Blocks: 1}
	if _, known := g.blocks[p]; !known && len(g.blocks) >= lostMax {
		return false
	}
	g.blocks[p] = struct{}{}
	return true
}

// take returns the blocks in order and clears the list.
func (g *givenUp) take() []lsfs.Place {
	g.mu.Lock()
	defer g.mu.Unlock()
	list := slices.SortedFunc(maps.Keys(g.blocks), func(a, b lsfs.Place) int {
		return cmp.Or(cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Start, b.Start))
	})
	g.blocks = nil
	return list
}

// tellBlocked reports once why a resync cannot finish.
func (g *givenUp) tellBlocked(text string) {
	g.mu.Lock()
	told := g.told == text
	g.told = text
	g.mu.Unlock()
	if !told {
		g.event(levelError, "resync-blocked", text)
	}
}

// tellLost reports the blocks that replicas have taken over as lost.
func (g *givenUp) tellLost() {
	list := g.take()
	for len(list) > 0 {
		of, blocks := list[0].Volume, []vol.BlockNo(nil)
		for len(list) > 0 && list[0].Volume == of {
			blocks, list = append(blocks, list[0].Start), list[1:]
		}
		where := ""
		if of != g.id {
			where = fmt.Sprintf(" of its snapshot %d", of)
		}
		g.event(levelError, "blocks-lost",
			fmt.Sprintf("volume %d: no node in reach has the content of %d blocks (of 4 KiB)%s: %s; hosts get MEDIUM "+
				"ERROR there, from every node. Restore them: a block is good again once it is written", g.id,
				len(blocks), where, named(blocks)))
	}
}

// named lists the numbers of the first lostTold blocks.
func named(blocks []vol.BlockNo) string {
	names := make([]string, 0, lostTold)
	for _, b := range blocks[:min(len(blocks), lostTold)] {
		names = append(names, fmt.Sprint(uint64(b)))
	}
	return strings.Join(names, ", ")
}

// lostBlocks has the blocks that stop a resync, one per chunk.
type lostBlocks struct {
	mu     sync.Mutex
	blocks map[uint32]vol.BlockNo // by chunk
}

// add records the chunk and returns true if err means that a block of it cannot be read.
func (l *lostBlocks) add(chunk uint32, err error) bool {
	var bad *badBlock
	if !errors.As(err, &bad) {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.blocks == nil {
		l.blocks = map[uint32]vol.BlockNo{}
	}
	l.blocks[chunk] = bad.block
	return true
}

// take returns the recorded chunks and blocks and clears the list.
func (l *lostBlocks) take() (chunks vol.Chunks, blocks []vol.BlockNo) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range slices.Sorted(maps.Keys(l.blocks)) {
		chunks.Add(c, c+1)
		blocks = append(blocks, l.blocks[c])
	}
	l.blocks = nil
	return chunks, blocks
}
