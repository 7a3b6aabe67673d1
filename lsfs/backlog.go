package lsfs

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
)

// backlog is the log behind the last cut, which a start would have to replay. Reading it takes time by its bytes, and
// applying it by its blocks, however short these are stored. So both have a limit (BOUNDED).
type backlog struct {
	bytes, blocks       atomic.Int64
	bytesMax, blocksMax int64
}

func (b *backlog) reset() {
	b.bytes.Store(0)
	b.blocks.Store(0)
}

// count adds the blocks that a record writes.
func (b *backlog) count(r format.Record) {
	if r.Kind == format.RecordWrite || r.Kind == format.RecordCopy {
		b.blocks.Add(int64(r.Op().Count))
	}
}

// fills says whether the backlog has reached one nth of a limit.
func (b *backlog) fills(n int64) bool {
	return b.bytesMax/n <= b.bytes.Load() || b.blocksMax/n <= b.blocks.Load()
}
