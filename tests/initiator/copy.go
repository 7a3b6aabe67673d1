package initiator

import "encoding/binary"

// NAA returns the designator that copy commands use for a unit, from its page of device identification; nil if the page
// has none.
func NAA(page []byte) []byte {
	for b := page[4:]; len(b) >= 4; b = b[4+int(b[3]):] {
		if b[1]&0x3f == 3 {
			return b[4 : 4+int(b[3])]
		}
	}
	return nil
}

// Segment is a part of an EXTENDED COPY, in blocks of 512 bytes.
type Segment struct {
	From, To uint64
	Blocks   uint16
}

// ExtendedCopy is EXTENDED COPY(LID1) between two units, without a list identifier.
func ExtendedCopy(from, to []byte, segments []Segment) (cdb, list []byte) {
	list = make([]byte, 16)
	list[1] = 0x18 // LIST ID USAGE 11b
	binary.BigEndian.PutUint16(list[2:], 64)
	binary.BigEndian.PutUint32(list[8:], uint32(28*len(segments)))
	for _, naa := range [][]byte{from, to} {
		d := make([]byte, 32)
		d[0], d[4], d[5], d[7] = 0xe4, 1, 3, byte(len(naa))
		copy(d[8:], naa)
		d[30] = 2 // 512 bytes
		list = append(list, d...)
	}
	for _, s := range segments {
		d := make([]byte, 28)
		d[0], d[3], d[7] = 2, 0x18, 1
		binary.BigEndian.PutUint16(d[10:], s.Blocks)
		binary.BigEndian.PutUint64(d[12:], s.From)
		binary.BigEndian.PutUint64(d[20:], s.To)
		list = append(list, d...)
	}
	cdb = make([]byte, 16)
	cdb[0] = 0x83
	binary.BigEndian.PutUint32(cdb[10:], uint32(len(list)))
	return cdb, list
}
