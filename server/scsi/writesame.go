package scsi

import (
	"encoding/binary"

	"github.com/twinsan/twinsan/server/scsi/cdb"
)

// Bits of byte 1 of WRITE SAME.
const (
	sameUnmap  = 0x08
	sameNoData = 0x01 // NDOB, only in the 16-byte CDB
)

// beginWriteSame is begin of WRITE SAME. Length 0 is to the end of the unit, up
// to the limit.
func beginWriteSame(_ *Server, t *Task) Verdict {
	u := t.state.unit
	lba, count := cdb.Range(&t.CDB)
	unmap := t.CDB[1]&sameUnmap != 0
	if unmap && !u.Thin {
		sense := invalidField(1)
		sense.Bit, sense.HasBit = 3, true
		return t.refuse(&sense)
	}
	blocks := uint64(count)
	if capacity := u.blocks(); blocks == 0 && lba < capacity {
		blocks = capacity - lba
	}
	if !t.within(lba, blocks, u.sameMax, lengthField(t.CDB[0])) {
		return Finished
	}
	noData := t.CDB[0] == cdb.WriteSame16 && t.CDB[1]&sameNoData != 0
	switch {
	case noData || unmap && t.outExpected() == 0:
		return Ready
	case t.outExpected() != u.LogicalBlock:
		t.Transfer = u.LogicalBlock
		return t.misfit()
	}
	t.Transfer, t.OutLen = u.LogicalBlock, u.LogicalBlock
	return WantData
}

// runWriteSame stores one block many times. A block of zeros, given or implied,
// becomes an unmap: the ranges read as zeros and take no room, with UNMAP=1 or
// without. UNMAP=1 with other data is a plain write.
func runWriteSame(_ *Server, t *Task) {
	st := &t.state
	t.Req.FUA = false
	t.Req.Borrowed = false
	if t.OutLen == 0 || allZero(st.data) {
		t.submit(OpUnmap, st.off, st.length, nil)
		return
	}
	t.ownData()
	t.submit(OpWriteSame, st.off, st.length, st.data)
}

// allZero needs a length that is a multiple of 8.
func allZero(b []byte) bool {
	for ; len(b) >= 8; b = b[8:] {
		if binary.LittleEndian.Uint64(b) != 0 {
			return false
		}
	}
	return true
}
