package lsfs

import (
	"maps"
	"slices"
	"sync"

	"github.com/twinsan/twinsan/vol"
)

// lostNoted bounds the lost blocks whose places the store remembers, so that an administrator can restore them. When
// some of them are restored, the next scrub finds others.
const lostNoted = 4096

// lostList remembers the places of lost blocks.
type lostList struct {
	mu     sync.Mutex
	blocks map[Place]BID // one block each; 0: its identity is not known
	// displaced are blocks whose noted place has another content now. A snapshot or a clone may still have them. At
	// most lostNoted.
	displaced map[BID]struct{}
}

// note remembers the blocks of p, up to lostNoted blocks in all. b is their identity, or 0.
func (l *lostList) note(p Place, b BID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := vol.BlockNo(0); i < vol.BlockNo(p.Blocks) && len(l.blocks) < lostNoted; i++ {
		l.putLocked(Place{p.Volume, p.Start + i, 1}, b)
	}
}

func (l *lostList) putLocked(p Place, b BID) {
	if l.blocks[p] != b {
		l.displaceLocked(p)
	}
	if l.blocks == nil {
		l.blocks = map[Place]BID{}
	}
	l.blocks[p] = b
}

// displaceLocked notes that the block that was noted at p is no longer there.
func (l *lostList) displaceLocked(p Place) {
	if b := l.blocks[p]; b != 0 && len(l.displaced) < lostNoted {
		if l.displaced == nil {
			l.displaced = map[BID]struct{}{}
		}
		l.displaced[b] = struct{}{}
	}
}

// takeDisplaced returns the blocks that have lost their last noted place since the call before.
func (l *lostList) takeDisplaced() []BID {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, b := range l.blocks {
		delete(l.displaced, b)
	}
	defer clear(l.displaced)
	return slices.Sorted(maps.Keys(l.displaced))
}
