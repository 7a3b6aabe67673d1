package wire

import (
	"encoding/binary"
	"fmt"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// RecloneBody is the meta part of Reclone.
type RecloneBody struct {
	Version      vol.Seq // that the chunks get
	First, Count uint32  // chunks
	Source       vol.ID
	SourceStart  vol.BlockNo // for the first block of chunk First
}

// recloneChunks bounds the chunks of one Reclone.
const recloneChunks = lsfs.ClonedBlocksMax / ChunkBlocks

// AppendReclone appends b.
func AppendReclone(dst []byte, b *RecloneBody) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, uint64(b.Version))
	dst = binary.LittleEndian.AppendUint32(dst, b.First)
	dst = binary.LittleEndian.AppendUint32(dst, b.Count)
	dst = binary.LittleEndian.AppendUint64(dst, uint64(b.Source))
	return binary.LittleEndian.AppendUint64(dst, uint64(b.SourceStart))
}

// DecodeReclone is the inverse of AppendReclone.
func DecodeReclone(meta []byte) (b RecloneBody, err error) {
	r := reader{b: meta}
	b = RecloneBody{Version: vol.Seq(r.u64()), First: r.u32(), Count: r.u32(), Source: vol.ID(r.u64()),
		SourceStart: vol.BlockNo(r.u64())}
	if r.err == nil && (b.Count == 0 || recloneChunks < b.Count || b.First+b.Count < b.First) {
		return b, fmt.Errorf("%w: reclone of chunks %d+%d", ErrFrame, b.First, b.Count)
	}
	return b, r.end()
}
