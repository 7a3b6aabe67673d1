package catalogue

import "encoding/binary"

// Mark says which entries of a page of identities were looked up. The zero value means none.
//
// It is stored as slots u64, bits u64, newest u16, little endian.
type Mark struct {
	Slots  uint64 // bit i: entry i
	Bits   uint64 // bit i: one bit of the fingerprint of entry i
	Newest uint16 // highest generation of these entries
}

const markBytes = 18

// MarksPerGroup is the number of marks that the catalogue keeps as one value.
const MarksPerGroup = 32

// GroupMarks are the marks of one group.
type GroupMarks struct {
	Group uint64
	Marks [MarksPerGroup]Mark
}

func encodeMarks(marks *[MarksPerGroup]Mark) []byte {
	le, v := binary.LittleEndian, make([]byte, 0, MarksPerGroup*markBytes)
	for _, m := range marks {
		v = le.AppendUint16(le.AppendUint64(le.AppendUint64(v, m.Slots), m.Bits), m.Newest)
	}
	return v
}

// parseMarks returns zero marks for a value of another length, such as the digests that the first release keeps.
func parseMarks(v []byte) (marks [MarksPerGroup]Mark) {
	if len(v) != MarksPerGroup*markBytes {
		return marks
	}
	for i := range marks {
		le, m := binary.LittleEndian, v[i*markBytes:]
		marks[i] = Mark{le.Uint64(m), le.Uint64(m[8:]), le.Uint16(m[16:])}
	}
	return marks
}
