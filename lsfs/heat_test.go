package lsfs

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// TestWorkingSetReturns: hosts read far more blocks than the RAM holds, again and again. These return to flash, which
// costs the capacity disk no further read. Scans bring next to nothing back.
func TestWorkingSetReturns(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks = 32 << 10
		r := newTiersOf(t, 4<<20, 1<<30, 1<<30)
		r.cfg.ScrubInterval, r.cfg.MetadataBytes, r.cfg.L1Bytes = -1, 32<<20, 16<<20
		s := r.start()
		defer mustClose(t, s)
		v, rng := mustCreate(t, s, 1, blocks), testRand(1)
		fill(newClient(t, s), 1, new(vol.Seq), blocks, noiseAt)
		if err := errors.Join(core{s}.turnTheLog(), s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
		sealOnCapacity(s)
		buf := make([]byte, 2*readBlocks*dedup.BlockSize)
		read := func(at, n int) {
			if err := v.Read(t.Context(), uint64(at)*dedup.BlockSize, buf[:n*dedup.BlockSize]); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Duration(n) * time.Millisecond)
		}
		mustBeBack := func(after string, least, most int) {
			time.Sleep(time.Second)
			percent := 100 * where(t, v, 0, blocks)[disks.Flash] / blocks
			if t.Logf("after %s: %d %% on flash", after, percent); percent < least || most < percent {
				t.Errorf("want %d to %d %%", least, most)
			}
		}
		for _, n := range []int{8, 8, 2 * readBlocks, 2 * readBlocks} {
			for at := 0; at < blocks; at += n {
				read(at, n)
			}
		}
		mustBeBack("four scans", 0, 5)
		before := deviceAt(t, s, "capacity").Usage.Reads
		readAll := func() {
			for _, at := range rng.Perm(blocks) {
				read(at, 1)
			}
		}
		readAll()
		mustBeBack("one read of each block", 0, 5)
		readAll()
		mustBeBack("two", 80, 100)
		if reads := deviceAt(t, s, "capacity").Usage.Reads - before; reads > 2*blocks {
			t.Errorf("%d reads of the capacity disk", reads)
		}
		mustRead(t, v, blocks, noiseAt)
	})
}

// TestPromotionVerifies: bytes that have changed since the read are not stored.
func TestPromotionVerifies(t *testing.T) {
	for _, content := range []func(uint64) []byte{noiseAt, prose} {
		s := newDemoted(t, content, nil).s
		block, _ := s.Volume(1).locate(0, nil)
		var h heat
		h.init()
		_, err := core{s}.readBlocks(t.Context(), []BID{block.bid},
			func(rc *readContext, l *located, stored []byte) error {
				h.want(rc, l, stored)
				stored[9]++
				h.want(rc, l, stored)
				return nil
			})
		if err != nil || len(h.wanted) != 1 {
			t.Errorf("encoding %v: %d blocks are queued, %v", block.e.Encoding, len(h.wanted), err)
		}
	}
}
