package catalogue

import "encoding/binary"

// Mark says which entries of a page of identities were added. The zero value means none.
//
// It is stored as slots u64, bits u64, stamp u32, newest u16, little endian.
type Mark struct {
	Slots  uint64 // bit i: entry i
	Bits   uint64 // bit i: one bit of the fingerprint of entry i
	Stamp  uint32 // of the page's content when the mark was made; 0: none
	Newest uint16 // highest generation of these entries
}

const markBytes = 22

// MarksPerGroup is the number of marks that the catalogue keeps as one record.
const MarksPerGroup = 32

// GroupMarks are the marks of one group.
type GroupMarks struct {
	Group uint64
	Marks [MarksPerGroup]Mark
}

// groupBytes is the length of a group's record: its number u64, then its marks.
const groupBytes = keyBytes + MarksPerGroup*markBytes

func appendMarks(record []byte, g *GroupMarks) []byte {
	le := binary.LittleEndian
	record = le.AppendUint64(record, g.Group)
	for _, m := range g.Marks {
		record = le.AppendUint64(le.AppendUint64(record, m.Slots), m.Bits)
		record = le.AppendUint16(le.AppendUint32(record, m.Stamp), m.Newest)
	}
	return record
}

func parseMarks(dst *[MarksPerGroup]Mark, record []byte) {
	for i := range dst {
		le, m := binary.LittleEndian, record[keyBytes+i*markBytes:]
		dst[i] = Mark{le.Uint64(m), le.Uint64(m[8:]), le.Uint32(m[16:]), le.Uint16(m[20:])}
	}
}
