package scsi_test

import (
	"bytes"
	"testing"

	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/server/scsi/cdb"
)

func TestUnmap(t *testing.T) {
	r := newRig(t, 16*mib, nil)
	const last = 16*mib/512 - 1
	unmap := func(ranges ...[2]uint64) result {
		b := cdb.AppendUnmap(nil, ranges...)
		return r.write(unmapCDB(len(b)), b)
	}
	r.good(r.write(rw10(cdb.Write10, 0, 0, 64), pattern(64*512, 1)))
	r.good(unmap([2]uint64{16, 3}, [2]uint64{0, 8}, [2]uint64{100, 0}, [2]uint64{17, 8}))
	if n := r.lu.Count(scsi.OpUnmap); n != 3 {
		t.Errorf("%d requests, want 3", n)
	}
	want := pattern(64*512, 1)
	clear(want[:8*512])
	clear(want[16*512 : 25*512])
	if got := r.read(rw10(cdb.Read10, 0, 0, 64), 64*512).in; !bytes.Equal(got, want) {
		t.Error("wrong blocks unmapped")
	}
	// Nothing is unmapped when one range is bad.
	n := r.lu.Count(scsi.OpUnmap)
	r.refused(unmap([2]uint64{40, 8}, [2]uint64{last, 2}), badLBA)
	r.refused(unmap([2]uint64{40, 8}, [2]uint64{1<<64 - 1, 1}), badLBA)
	if r.lu.Count(scsi.OpUnmap) != n {
		t.Error("a refused UNMAP reached the volume")
	}
	r.good(unmap([2]uint64{last, 1}))
	r.good(unmap([2]uint64{last + 1, 0}, [2]uint64{1<<64 - 1, 0})) // no blocks: no check
	r.good(unmap())
	many := make([][2]uint64, 257)
	for i := range many {
		many[i] = [2]uint64{uint64(i), 1}
	}
	n = r.lu.Count(scsi.OpUnmap)
	r.good(unmap(many[:256]...))
	r.good(unmap([2]uint64{0, 8}, [2]uint64{8, 1}, [2]uint64{9, 0}, [2]uint64{4, 8}, [2]uint64{13, 2},
		[2]uint64{15, 1}))
	if n = r.lu.Count(scsi.OpUnmap) - n; n != 3 {
		t.Errorf("ranges that follow on one another took %d requests, want 1 + 2", n)
	}
	if res := r.refused(unmap(many...), badParam); !res.sense.InData {
		t.Error("field pointer is not into the list")
	}
	r.good(r.write(unmapCDB(0), nil))
	r.refused(r.write(unmapCDB(7), make([]byte, 7)), badListLen)
	r.refused(r.write(unmapCDB(24), make([]byte, 23)), badListLen)
	c := unmapCDB(24)
	c[1] = 1 // ANCHOR
	r.refused(r.write(c, make([]byte, 24)), badField)

	big := newRig(t, 1<<40, nil)
	b := cdb.AppendUnmap(nil, [2]uint64{0, 1 << 19}, [2]uint64{1 << 30, 1 << 19})
	big.good(big.write(unmapCDB(len(b)), b))
	b = cdb.AppendUnmap(nil, [2]uint64{0, 1 << 19}, [2]uint64{1 << 30, 1<<19 + 1})
	big.refused(big.write(unmapCDB(len(b)), b), badParam)

	thick := newRig(t, mib, func(c *scsi.LUConfig) { c.Thin = false })
	thick.refused(thick.write(unmapCDB(24), make([]byte, 24)), badOpcode)
}

// scatteredRanges returns ranges of so many sectors, with as many between them.
func scatteredRanges(count int, sectors uint64) (list [][2]uint64) {
	for i := range uint64(count) {
		list = append(list, [2]uint64{2 * i * sectors, sectors})
	}
	return list
}

func unmapCommand(list []byte) command {
	return command{cdb: unmapCDB(len(list)), write: true, expected: uint32(len(list)), out: list}
}

// The error of one range ends the command, after the ranges that were under way with it.
func TestUnmapFails(t *testing.T) {
	r := newRig(t, mib, nil)
	n := 0
	r.lu.SetFail(func(*scsi.Request) error {
		if n++; n == 2 {
			return scsi.ErrMedium
		}
		return nil
	})
	b := cdb.AppendUnmap(nil, scatteredRanges(40, 8)...)
	if res := r.refused(r.write(unmapCDB(len(b)), b), code{3, 0x0c, 0}); res.sense.Info != 16 {
		t.Errorf("the sense data names sector %d", res.sense.Info)
	}
	if n != 32 {
		t.Errorf("%d requests after the failure of the second", n)
	}
}

// Short ranges of a list reach the volume together, and long ones after each other.
func TestUnmapSideBySide(t *testing.T) {
	for _, c := range []struct {
		ranges  int
		sectors uint64
		want    int
	}{{5, 8, 5}, {256, 8, 32}, {8, 32 * mib / 512, 2}, {4, 64 * mib / 512, 1}} {
		r := newRig(t, 1<<30, nil)
		b := cdb.AppendUnmap(nil, scatteredRanges(c.ranges, c.sectors)...)
		r.lu.Hold()
		f := r.host("iqn.a", 9).launch(unmapCommand(b), true)
		if got := r.lu.Queued(); got != c.want {
			t.Errorf("%+v: %d are under way", c, got)
		}
		r.lu.Release()
		if <-f.done; f.status != cdb.Good || f.completed != 1 || r.lu.Count(scsi.OpUnmap) != uint64(c.ranges) {
			t.Errorf("%+v: status %02x after %d requests", c, f.status, r.lu.Count(scsi.OpUnmap))
		}
	}
}

// A reservation that comes while the ranges are on their way stops each of them.
func TestUnmapMeetsReservation(t *testing.T) {
	c := newCluster(t)
	near, far := c.a.host("iqn.a", 1), c.b.host("iqn.b", 2)
	near.pr(register, 0, 0, 1)
	near.good(near.run(command{cdb: rw10(cdb.Write10, 0, 0, 64), write: true, expected: 64 * 512,
		out: pattern(64*512, 1)}))
	before, b := c.lu.Allocated(), cdb.AppendUnmap(nil, scatteredRanges(3, 8)...)
	c.path.Hold(scsi.OpUnmap)
	f := far.launch(unmapCommand(b), true)
	near.pr(reserve, 1, 1, 0)
	c.path.Release()
	if <-f.done; f.status != cdb.ReservationConflict || c.lu.Allocated() != before {
		t.Errorf("status %02x; %d of %d blocks are left", f.status, c.lu.Allocated(), before)
	}
}

// If the outcome of one range is unknown, the error of another one is not answered.
func TestUnmapUnavailable(t *testing.T) {
	r := newRig(t, mib, nil)
	r.lu.SetFail(func(q *scsi.Request) error {
		return []error{scsi.ErrNoSpace, scsi.ErrUnavailable, scsi.ErrMedium}[q.Off/(16*512)]
	})
	b := cdb.AppendUnmap(nil, scatteredRanges(3, 8)...)
	f := r.host("iqn.a", 9).launch(unmapCommand(b), true)
	if <-f.done; !f.aborted {
		t.Errorf("it is answered with status %02x", f.status)
	}
}
