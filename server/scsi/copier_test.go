package scsi_test

import (
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/server/scsi/memlu"
)

// TestCopyLosesItsRights takes a right away during each request of a copy in turn. The copy fails, and sends no
// further request to the unit that it may no longer use.
func TestCopyLosesItsRights(t *testing.T) {
	hide := func(r *copyRig) { r.s.SetAccess(1, scsi.Visibility{}) }
	protect := func(r *copyRig) {
		c := unitConfig(1, r.other)
		c.VolumeUUID[15], c.ReadOnly = 1, true
		if err := r.s.SetLU(c); err != nil {
			t.Error(err)
		}
	}
	// A copy of two pieces by data asks for extents, reads and writes, twice.
	for _, c := range []struct {
		name     string
		from, to uint16
		lose     func(*copyRig) // of unit 1
		requests int32          // before the last one to unit 1
		want     code
	}{
		{"the source is hidden", 1, 0, hide, 4, notReachable},
		{"the destination is hidden", 0, 1, hide, 5, notReachable},
		{"the destination is write-protected", 0, 1, protect, 5, copyAborted},
	} {
		t.Run(c.name, func(t *testing.T) {
			for n := range c.requests {
				r := newCopyRig(t, 4*mib, nil)
				fill([]*memlu.LU{r.lu, r.other}[c.from], 0, pattern(3*mib, 1))
				var seen atomic.Int32
				meet := func(*scsi.Request) error {
					if seen.Add(1) == n+1 {
						c.lose(r)
					}
					return nil
				}
				r.lu.SetFail(meet)
				r.other.SetFail(func(q *scsi.Request) error {
					if seen.Load() > n {
						t.Errorf("lost in request %d: operation %d follows", n, q.Op)
					}
					return meet(q)
				})
				r.refused(r.xcopy(xcopyList(0, 3, bothUnits, blocks(c.from, c.to, 1, 0, 2*2048))), c.want)
			}
		})
	}
}

// TestResetStopsBackgroundCopy: a reset of a unit stops a copy whose command has ended already.
func TestResetStopsBackgroundCopy(t *testing.T) {
	r := newTokenRig(t, 64*mib, nil)
	fill(r.lu, 0, pattern(mib, 1))
	token := r.token(0, [2]uint64{0, 2048})
	r.other.SetFail(func(q *scsi.Request) error {
		if q.Op == scsi.OpClone {
			return scsi.ErrBusy // the copy waits for the next tick
		}
		return nil
	})
	r.good(r.on(r.n, lun1).use(4, writeList(1, 0, token, [2]uint64{0, 2048})))
	eventually(t, "the first attempt", func() bool { return r.other.Count(scsi.OpClone) == 1 })
	r.other.SetFail(nil)
	reset := make(chan scsi.TaskResponse, 1)
	r.s.TaskManagement(r.n, scsi.LogicalUnitReset, lun1, nil, func(f scsi.TaskResponse) { reset <- f })
	if f := <-reset; f != scsi.FunctionComplete {
		t.Fatalf("response %d", f)
	}
	eventually(t, "the end of the copy", func() bool {
		r.s.Tick()
		return r.s.CopiesUnderWay() == 0
	})
	if n := r.other.Allocated(); n != 0 {
		t.Errorf("%d blocks were written after the reset", n)
	}
}
