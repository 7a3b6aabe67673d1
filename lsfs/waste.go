package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// wasteful reports whether the volume or snapshot has anything to be freed. The caller has Store.mu.
func (v *Volume) wasteful() bool {
	return v.deleting || v.stale || len(v.old) > 0 || v.size.Load() < v.tailEnd
}

// wasteful lists the volumes and snapshots that have anything to be freed.
func (c core) wasteful() (list []*Volume) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, v := range c.volumes {
		if v.wasteful() {
			list = append(list, v)
		}
	}
	for _, n := range c.snapshots {
		if n.content.wasteful() {
			list = append(list, &n.content)
		}
	}
	return list
}

// nextTrim returns the next step of freeing what a volume or snapshot does not need: shed a tree, remove a volume,
// delete a stale snapshot, or trim a tail. If t is nil, nothing is left. The step needs room for the pages that change
// with so many leaves. It may read pages.
func (c core) nextTrim(v *Volume) (t *task, leaves int64, err error) {
	c.mu.RLock()
	empty := v.mapTree.Top == 0 && v.versions.Top == 0
	shed := len(v.old) > 0 || v.deleting && !empty
	stale, gone := v.stale && !v.deleting, v.deleting && !shed
	c.mu.RUnlock()
	switch {
	case stale:
		return &task{kind: taskForget, volume: v.id, of: v.id}, 1, nil
	case shed:
		c.fetchShed(v, c.cfg.portions.shed)
		return &task{kind: taskShed, volume: v.id}, 1, nil
	case gone:
		return &task{kind: taskGone, volume: v.id}, 0, nil
	}
	start, end, floor, err := c.nextTail(v)
	if err != nil || start == end {
		return nil, 0, err
	}
	return &task{kind: taskTrim, volume: v.id, start: start, end: end, floor: floor}, c.cfg.portions.shed, nil
}

// nearlyFull reports whether a tenth or less of the usable size is left.
func (c core) nearlyFull() bool { return c.charged() >= c.usable.Load()/10*9 }

// nextTail finds the last slice of the tail that holds anything. If the tail is empty, it returns an empty slice at
// the new end.
func (s core) nextTail(v *Volume) (start, end uint64, floor vol.Seq, err error) {
	s.mu.RLock()
	size := v.size.Load()
	end, floor = v.tailEnd, v.floor
	s.mu.RUnlock()
	if end <= size {
		return size, size, floor, nil
	}
	for at := end; size < at; {
		s.mu.RLock()
		blocks, _, missing, span := s.pg.Lookup(v.mapTree, pages.WordShift, at-1)
		mlow := v.mapTree.EmptyBelow(pages.WordShift, at-1, span)
		var versions []byte
		var vlow uint64
		if missing == 0 {
			c := (at - 1) >> chunkShift
			versions, _, missing, span = s.pg.Lookup(v.versions, pages.WordShift, c)
			vlow = v.versions.EmptyBelow(pages.WordShift, c, span)
		}
		s.mu.RUnlock()
		if missing != 0 {
			if err := s.pg.Fault(missing, false); err != nil {
				return 0, 0, floor, err
			}
			continue
		}
		slice := max(size, (at-1)&^(s.cfg.portions.unmap-1))
		if blocks == nil && (versions == nil || !versionsIn(versions, slice, at)) {
			// Nothing is here, nor anywhere below that both trees lack: skip that range.
			low := slice
			if versions == nil {
				low = vlow << chunkShift
			}
			at = max(low, mlow)
			continue
		}
		return slice, at, floor, nil
	}
	// An empty trim at the new end records that the tail is gone.
	return size, size + 1, floor, nil
}

// versionsIn reports whether a leaf of versions has one for a chunk that begins in [from, to).
func versionsIn(leaf []byte, from, to uint64) bool {
	for c := (from + ChunkBlocks - 1) >> chunkShift; c<<chunkShift < to; c++ {
		if format.Word(leaf, int(c)&(format.WordsPerPage-1)) != 0 {
			return true
		}
	}
	return false
}

// freePages asks for a checkpoint if one can free space.
func (c core) freePages() {
	if c.pg.DirtyPages() > 0 || c.reclaimable() {
		c.askCheckpoint()
	}
}
