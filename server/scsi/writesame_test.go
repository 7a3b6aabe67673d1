package scsi_test

import (
	"bytes"
	"testing"

	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/server/scsi/cdb"
)

func TestWriteSame(t *testing.T) {
	for _, block := range []uint32{512, 4096} {
		r := newRig(t, 32*mib, func(c *scsi.LUConfig) { c.LogicalBlock = block })
		b := int(block)
		one, zero := pattern(b, 3), make([]byte, b)
		limit := uint32(16 * mib / b)
		for _, c := range [][]byte{rw10(cdb.WriteSame10, 0, 3, 5), rw16(cdb.WriteSame16, 0, 3, 5),
			rw16(cdb.WriteSame16, 8, 3, 5)} {
			r.good(r.write(rw10(cdb.Write10, 0, 0, 16), pattern(16*b, 8)))
			r.good(r.write(c, one)) // UNMAP=1 with other data is a plain write
			want := pattern(16*b, 8)
			copy(want[3*b:], bytes.Repeat(one, 5))
			if got := r.read(rw10(cdb.Read10, 0, 0, 16), 16*b).in; !bytes.Equal(got, want) {
				t.Errorf("CDB %x: wrong blocks", c)
			}
		}
		if n := r.lu.Count(scsi.OpWriteSame); n != 3 {
			t.Errorf("%d write same requests", n)
		}
		for i, c := range []struct {
			cdb []byte
			out []byte
		}{
			{rw10(cdb.WriteSame10, 0, 3, 5), zero}, {rw10(cdb.WriteSame10, 8, 3, 5), zero},
			{rw10(cdb.WriteSame10, 8, 3, 5), nil},
			{rw16(cdb.WriteSame16, 0, 3, 5), zero}, {rw16(cdb.WriteSame16, 8, 3, 5), zero},
			{rw16(cdb.WriteSame16, 8, 3, 5), nil},
			{rw16(cdb.WriteSame16, 1, 3, 5), nil}, {rw16(cdb.WriteSame16, 9, 3, 5), nil},
			{rw16(cdb.WriteSame16, 9, 3, 5), one},
		} {
			r.good(r.write(rw10(cdb.Write10, 0, 0, 16), pattern(16*b, 8)))
			r.good(r.write(c.cdb, c.out))
			want := pattern(16*b, 8)
			clear(want[3*b : 8*b])
			if got := r.read(rw10(cdb.Read10, 0, 0, 16), 16*b).in; !bytes.Equal(got, want) {
				t.Errorf("case %d: wrong blocks zeroed", i)
			}
		}
		if n := r.lu.Count(scsi.OpUnmap); n != 9 {
			t.Errorf("%d unmap requests, want 9", n)
		}
		for _, c := range [][]byte{rw10(cdb.WriteSame10, 0, 3, 5), rw16(cdb.WriteSame16, 0, 3, 5)} {
			for _, n := range []int{0, 1, b / 2, b - 1} {
				r.refused(r.write(c, one[:n]), badUnit)
			}
			r.refused(r.write(c, make([]byte, 2*b)), badUnit)
		}
		for _, f := range []byte{0x02, 0x04, 0x10, 0x20} { // LBDATA, PBDATA, ANCHOR, WRPROTECT
			r.refused(r.write(rw16(cdb.WriteSame16, f, 3, 5), one), badField)
			r.refused(r.write(rw10(cdb.WriteSame10, f, 3, 5), one), badField)
		}
		r.good(r.write(rw16(cdb.WriteSame16, 0, 0, limit), one))
		r.refused(r.write(rw16(cdb.WriteSame16, 0, 0, limit+1), one), badField)
		r.refused(r.write(rw16(cdb.WriteSame16, 0, 0, 0), one), badField) // to the end: too long
		last := uint64(32*mib/b - 1)
		r.good(r.write(rw16(cdb.WriteSame16, 0, last-1, 0), one))
		if got := r.read(rw16(cdb.Read16, 0, last-1, 2), 2*b).in; !bytes.Equal(got, append(bytes.Clone(one), one...)) {
			t.Error("length 0 is not to the end")
		}
		r.refused(r.write(rw16(cdb.WriteSame16, 0, last+1, 0), one), badLBA)
		r.refused(r.write(rw16(cdb.WriteSame16, 0, last, 2), one), badLBA)
	}
	thick := newRig(t, mib, func(c *scsi.LUConfig) { c.Thin = false })
	thick.refused(thick.write(rw16(cdb.WriteSame16, 8, 0, 1), make([]byte, 512)), badField)
	thick.good(thick.write(rw16(cdb.WriteSame16, 0, 0, 1), make([]byte, 512)))
}
