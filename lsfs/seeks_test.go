package lsfs

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// TestScatteredReadsDelayNobody: a resync asks two rotating disks for thousands of blocks that each take a seek. In
// virtual time, writes and reads on flash do not wait for them, and short reads of those disks only for a few.
func TestScatteredReadsDelayNobody(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const seek, apart, blocks = 8 * time.Millisecond, 16, 16 * readBlocks
		r := newTiers(t, 48<<20, 40<<20, 40<<20)
		r.cfg.ScrubInterval, r.cfg.ReadAhead = -1, -1
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			paced := devicetest.Pace(d)
			if path != "flash" {
				paced.SetSeek(seek)
			}
			return paced, err
		}
		s := r.start()
		cold, c := poured(t, s, blocks)
		emptyByCrew(s, withBlocks(s, disks.Flash), toMakeWay)
		hot := mustCreate(t, s, 2, 1200)
		c.must(c.write(2, 1, 0, many(1, 1200)))
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		scattered := func(start, n int) { readApart(t, cold, start, n, apart) }
		within := func(what string, most time.Duration, f func()) {
			began := time.Now()
			if f(); most < time.Since(began) {
				t.Errorf("%s took %v", what, time.Since(began))
			}
		}
		read := func(v *Volume, n int) {
			if err := v.Read(t.Context(), 0, make([]byte, n*dedup.BlockSize)); err != nil {
				t.Error(err)
			}
		}
		var resync sync.WaitGroup
		for i := range apart {
			resync.Go(func() { within("the resync", blocks*seek*2/3, func() { scattered(i, readBlocks) }) })
		}
		synctest.Wait()
		_ = core{s}.inRole(func() error { return nil }) // releases the pages of the last commit
		evict(s)
		within("a write that reads metadata", 0, func() { c.must(c.write(2, 2, 0, many(5000, 1200))) })
		within("a long read of flash", 0, func() { read(hot, readBlocks) })
		within("a read of a block", (seeksMax+1)*seek, func() { read(cold, 1) })
		within("a repair of two blocks", 3*seeksMax*seek, func() { scattered(0, 2) })
		resync.Wait()
		mustClose(t, s)
	})
}

// TestScatteredReadsFail: the error of a capacity disk reaches a request with several reads.
func TestScatteredReadsFail(t *testing.T) {
	t.Parallel()
	r := newTiers(t, 16<<20, 16<<20)
	s := r.start()
	v, _ := poured(t, s, 200)
	emptyByCrew(s, withBlocks(s, disks.Flash), toMakeWay)
	r.disks["capacity"].FailRange(devicetest.Read, 0, 16<<20, nil)
	err := v.ReadChosen(t.Context(), 0, []uint32{0, 50, 199}, make([]dedup.Block, 3), make([]byte, 3*dedup.BlockSize))
	if bad := (*CorruptError)(nil); !errors.As(err, &bad) || !bad.Refused() {
		t.Errorf("the read ends with %v", err)
	}
	mustClose(t, s)
}
