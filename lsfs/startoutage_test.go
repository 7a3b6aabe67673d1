package lsfs

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// crashedWithTail returns a pool that has lost power with one acknowledged write behind its checkpoint, the content of
// its volume, and the leaf that the write has changed.
func crashedWithTail(t *testing.T) (crashed *rig, want []uint64, leaf format.Addr) {
	const blocks = 600
	r := newRig(t, 1, 8<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	s := r.start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	seq := putRun(c, 1, 1, 0, 1, blocks)
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	id, _, _, _ := s.pg.LeafOf(s.volumes[1].mapTree, 0)
	leaf = s.pg.Entry(id).Addr
	s.mu.RUnlock()
	for n := range uint64(blocks) {
		want = append(want, 1+n)
	}
	want[0] = 2 * blocks
	c.must(c.write(1, seq, 0, small(want[0])))
	return r.crash(devicetest.CrashOptions{}), want, leaf
}

// mustBeUnharmed expects no trace of earlier read errors in a store, and closes it.
func mustBeUnharmed(t *testing.T, s *Store, want []uint64) {
	t.Helper()
	defer mustClose(t, s)
	mustEqualAs(t, s.Volume(1), want, small)
	if mixed, halted := s.Volume(1).Meta().Inconsistent, s.doubts.low.Load(); mixed || halted {
		t.Errorf("the copy is mixed: %t; no space is freed: %t", mixed, halted)
	}
}

// TestStartInOutage: a disk refuses some reads in a row, from any read of a start on. The start may fail, but it gives
// up neither the end of the log nor metadata.
func TestStartInOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { // no read is slow there, so the pager repeats no error
		crashed, want, _ := crashedWithTail(t)
		for _, count := range []int{2, 3, 5, 8, 13, 21} {
			for after, met := 1, true; met; after++ {
				t.Logf("%d reads fail after read %d", count, after)
				r := crashed.crash(devicetest.CrashOptions{})
				d := r.disks["disk0"]
				failed := d.FailRun(devicetest.Read, after, count)
				s, err := Open(t.Context(), r.cfg)
				met = failed()
				if d.Heal(); err != nil {
					s = r.start()
				}
				mustBeUnharmed(t, s, want)
			}
		}
	})
}

// TestStartBesideOutage: a disk stops answering when a start needs a leaf, but the log can be read, as if it were on
// another disk. The start does not give the leaf up.
func TestStartBesideOutage(t *testing.T) {
	t.Parallel()
	r, want, leaf := crashedWithTail(t)
	d := r.refuseLeaf(leaf)
	d.Observe(func(op devicetest.Op) {
		if op.Err != nil {
			d.FailRange(devicetest.Read, 0, format.SuperblockArea, nil)
		}
	})
	s, err := Open(t.Context(), r.cfg)
	if err == nil {
		mustClose(t, s)
	}
	if !errors.Is(err, ErrOutage) {
		t.Errorf("the start ends with: %v", err)
	}
	d.Observe(nil)
	d.Heal()
	mustBeUnharmed(t, r.start(), want)
}

// TestStartWithBadFirstPage: lasting errors of a leaf and of one copy of the superblock are no outage.
func TestStartWithBadFirstPage(t *testing.T) {
	t.Parallel()
	r, _, leaf := crashedWithTail(t)
	r.refuseLeaf(leaf).FailRange(devicetest.Read, 0, format.PageSize, nil)
	s := r.start()
	defer mustClose(t, s)
	if !s.Volume(1).Meta().Inconsistent {
		t.Error("the leaf was not given up")
	}
}

// poolOfOneBlock returns an open pool, its volume, and the one block of that.
func poolOfOneBlock(t *testing.T) (*rig, *Volume, suspect) {
	t.Helper()
	r := newRig(t, 1, 16<<20)
	s := r.start()
	v := mustCreate(t, s, 1, 1)
	fillNoise(newClient(t, s), new(vol.Seq), 1, 1)
	l, err := v.locate(0, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r, v, l
}

// TestOutageAtRunTime: a block is not given up while its disk refuses all reads. One bad copy of the superblock is no
// outage.
func TestOutageAtRunTime(t *testing.T) {
	t.Parallel()
	for refused, want := range map[int64]error{format.PageSize: nil, format.SuperblockArea: ErrOutage} {
		r, v, l := poolOfOneBlock(t)
		s := v.s
		d := r.refusePages(s, l.e.Addr, 2)
		d.FailRange(devicetest.Read, 0, refused, nil)
		if _, err := v.GiveUp(t.Context(), 0, l.e.Fingerprint, ForGood); !errors.Is(err, want) {
			t.Errorf("the first %d bytes are refused: %v, want %v", refused, err, want)
		}
		d.Heal()
		mustClose(t, s)
	}
}

// TestGiveUpAfterGlitch: a read was refused by chance. The block is not given up, whether the disk goes on failing at
// random, or has recovered.
func TestGiveUpAfterGlitch(t *testing.T) {
	t.Parallel()
	for seed := range uint64(12) {
		r, v, l := poolOfOneBlock(t)
		s := v.s
		d, want := r.disks["disk0"], error(nil)
		if seed > 0 {
			r.refusePages(s, l.e.Addr, 2).FailSome(devicetest.Read, 4, seed)
			want = ErrOutage
		}
		again, err := v.GiveUp(t.Context(), 0, l.e.Fingerprint, ForGood)
		d.Heal()
		if l, _ = v.locate(0, nil); again != (want == nil) || !errors.Is(err, want) || l.e.Lost() {
			t.Errorf("seed %d: again %t, lost %t, %v", seed, again, l.e.Lost(), err)
		}
		mustClose(t, s)
	}
}

// TestLastReads: a disk passes the probe, but refuses a block several times. Only a loss for good waits for further
// reads, and only for one of them if the disk is slow to refuse. The mark of an earlier reader does not prevent them.
func TestLastReads(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		loss           Loss
		takes          time.Duration // each refusal
		refusals, want int
		again          bool
	}{
		{ForNow, 0, 1, 0, false},
		{ForGood, 0, lastReads - 1, lastReads - 1, true},
		{ForGood, 0, lastReads + 1, lastReads, false},
		{ForGood, 7 * time.Second, 2, 1, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, v, l := poolOfOneBlock(t)
			defer mustClose(t, v.s)
			if _, err := v.GiveUp(t.Context(), 0, l.e.Fingerprint, ForNow); err != nil {
				t.Fatal(err)
			}
			d, refused := r.refusePages(v.s, l.e.Addr, 2), 0
			defer d.Heal()
			d.Observe(func(op devicetest.Op) {
				if op.Err == nil {
					return
				}
				if refused++; refused == c.refusals {
					d.Heal()
				}
				time.Sleep(c.takes)
			})
			again, err := v.GiveUp(t.Context(), 0, l.e.Fingerprint, c.loss)
			if again != c.again || refused != c.want || err != nil {
				t.Errorf("%+v: again %t after %d refused reads, %v", c, again, refused, err)
			}
		})
	}
}

// refuseLeaf makes a leaf unreadable in a closed pool, and the page behind it, which parity would need.
func (r *rig) refuseLeaf(leaf format.Addr) *devicetest.Disk {
	d, at := r.disks["disk0"], format.SuperblockArea+int64(leaf.Segment())*format.SegmentMin+int64(leaf.Offset())
	d.FailRange(devicetest.Read, at, at+2*format.PageSize, nil)
	return d
}
