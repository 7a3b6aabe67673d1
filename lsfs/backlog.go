package lsfs

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/format"
)

// backlog is the log behind the last cut, which a start would have to replay. Reading it takes time by its bytes, and
// applying it by its blocks, however short these are stored. So both have a limit (BOUNDED). A short record may free
// gigabytes, and replay reads each page that it drops: these pages count as blocks.
type backlog struct {
	bytes, blocks       atomic.Int64
	bytesMax, blocksMax int64
	state               *state
}

// What takes as long to replay as the write of a block, by measurement.
const (
	deadPageBlocks = 16 // so many written blocks as one page that is read and emptied
	clonedPerBlock = 32 // so many cloned blocks as one written one, if the clone shares no leaves
)

func (b *backlog) reset() {
	b.bytes.Store(0)
	b.blocks.Store(0)
}

// count adds the blocks that a record writes or clones.
func (b *backlog) count(r format.Record) {
	switch r.Kind {
	case format.RecordWrite, format.RecordCopy:
		b.blocks.Add(int64(r.Op().Count))
	case format.RecordClone, format.RecordReclone:
		b.blocks.Add(int64(r.Op().Count / clonedPerBlock))
	}
}

// fills says whether the backlog has reached one nth of a limit.
func (b *backlog) fills(n int64) bool {
	return b.bytesMax/n <= b.bytes.Load() || b.blocksMax/n <= b.blocks.Load()+deadPageBlocks*b.state.pg.DeadPages()
}
