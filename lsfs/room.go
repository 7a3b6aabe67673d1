package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
)

// Room says how full the pool is, in bytes.
type Room struct {
	Size    int64 // of all segments
	Live    int64 // blocks that are referenced, and what their metadata takes in the long run
	Missing int64 // the part of Live that was on a lost device, and is not stored again yet
	Garbage int64 // dead data in used segments; the cleaner frees it
	Free    int64 // in free segments, and the unwritten rest of open ones
	Usable  int64 // Live may grow up to here; beyond it new data gets ErrNoSpace
	Kept    int64 // the part of that growth that only reserved volumes may use
	Whole   int64 // the most bytes of blocks that one operation can hold
}

// Room returns the levels of the pool. It is free, except that it looks at each volume if some are reserved.
func (s *Store) Room() Room {
	r := Room{
		Size:    s.segs.Size(),
		Live:    s.charged(),
		Missing: s.segs.Missing(),
		Free:    s.blank(),
		Usable:  s.usable.Load(),
		Kept:    s.kept(),
		Whole:   wholeBytes(s.commitMax),
	}
	r.Garbage = max(0, r.Size-r.Free-s.segs.Live())
	return r
}

// wholeBytes returns the bytes of blocks that fit into the commit of one operation, with their records.
func wholeBytes(commitMax int64) int64 {
	const each = dedup.BlockSize + format.BlockEntrySize
	return min((commitMax-format.CommitHeaderSize-format.OpFixed)/each, opBlocksMax) * dedup.BlockSize
}

// blank returns the bytes in all segments that have not been written since they were free.
func (s *Store) blank() int64 {
	t := s.segs
	// 1: the next segment of the log
	return int64(t.Free()+t.Idle()+1)*int64(t.Bytes) + s.log.left.Load() + s.rests.sum()
}
