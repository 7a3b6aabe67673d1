package lsfs

import (
	"encoding/binary"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/vol"
)

// withoutFlash stores blocks on the capacity disks of a pool, which then loses its flash.
func (r *rig) withoutFlash(t *testing.T, blocks int, fill func(c *client, seq *vol.Seq, blocks int, shift uint64)) {
	r.cfg.ScrubInterval = -1
	r.persist()
	s := r.start()
	mustCreate(t, s, 1, uint64(blocks))
	fill(newClient(t, s), new(vol.Seq), blocks, 1)
	if err := (core{s}).turnTheLog(); err != nil {
		t.Fatal(err)
	}
	for _, n := range withBlocks(s, disks.Flash) {
		s.rooms().cleaner.empty(n, toMakeWay)
	}
	mustClose(t, s)
	r.lose("flash")
}

func rotatingDisk(d device.Device) device.Device {
	paced := devicetest.Pace(d)
	paced.Set(150<<20, 8*time.Millisecond)
	paced.SetSeek(8 * time.Millisecond)
	return paced
}

// TestSalvageRate: a salvage reads rotating disks side by side, in virtual time.
func TestSalvageRate(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks, size = 96 << 10, 2 << 30
		r := newTiersOf(t, 16<<20, 1<<30, size, size, size, size)
		r.cfg.MetadataBytes, r.cfg.IndexBytes = 256<<20, 4<<20
		r.withoutFlash(t, blocks, fillNoise)
		r.wrapAll(rotatingDisk)
		began := time.Now()
		_, err := Salvage(t.Context(), r.cfg, true, nil)
		survey := time.Since(began)
		if err = errors.Join(err, Salvageable(t.Context(), r.cfg)); err != nil || time.Since(began) > survey*3/2 {
			t.Errorf("a look at the pool takes %v, a dry run %v: %v", time.Since(began)-survey, survey, err)
		}
		var walk time.Duration
		began = time.Now()
		report, err := Salvage(t.Context(), r.cfg, false, func(SalvageProgress) { walk = time.Since(began) - survey })
		if err != nil || report.Blocks != blocks {
			t.Fatalf("%+v, %v", report, err)
		}
		rate := float64(report.Read>>20) / walk.Seconds()
		if t.Logf("%.0f MiB/s", rate); rate < 280 {
			t.Error("too slow for four disks")
		}
	})
}

// mustSalvageWhole salvages the pool, and checks the new one.
func (r *rig) mustSalvageWhole(t *testing.T) (report *SalvageReport, took time.Duration) {
	t.Helper()
	began := time.Now()
	report, err := Salvage(t.Context(), r.cfg, false, nil)
	if took = time.Since(began); err != nil {
		t.Fatal(err)
	}
	r.cfg.OpenDevice = r.open
	s := r.start()
	defer mustClose(t, s)
	if blocks, _ := s.Salvaged(); int64(blocks) != report.Blocks {
		t.Errorf("%d blocks are held: %+v", blocks, report)
	}
	mustCheck(t, s)
	return report, took
}

// TestSalvageFillsIndex: a salvage reads no more than a resync can find.
func TestSalvageFillsIndex(t *testing.T) {
	r := newTiers(t, 96<<20, 96<<20)
	r.withoutFlash(t, 9000, fillNoise)
	report, _ := r.mustSalvageWhole(t)
	if !report.LacksRAM || report.Bytes < report.Findable || report.Read > report.Size*2/3 || report.LetGo == 0 {
		t.Errorf("%+v", report)
	}
}

// scatterIdentities fills volume 1 with short blocks, and overwrites a twentieth of them all over it.
func scatterIdentities(c *client, seq *vol.Seq, blocks int, _ uint64) {
	data := make([]byte, 256*dedup.BlockSize)
	for no := range blocks {
		if binary.LittleEndian.PutUint64(data[no%256*dedup.BlockSize:], uint64(1+no)); no%256 == 255 {
			*seq++
			c.must(c.write(1, *seq, vol.BlockNo(no-255), data))
		}
	}
	for _, no := range testRand(1).Perm(blocks)[:blocks/20] {
		*seq++
		c.must(c.write(1, *seq, vol.BlockNo(no), noise(uint64(no))))
	}
}

// TestSalvageWithLittleRAM: metadata that does not stay in RAM is read side by side from flash. On a rotating disk the
// salvage ends early.
func TestSalvageWithLittleRAM(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks = 256 << 10
		r := newTiers(t, 512<<20, 512<<20)
		r.cfg.MetadataBytes = 64 << 20
		r.withoutFlash(t, blocks, scatterIdentities)
		salvageOn := func(model func(device.Device) device.Device) (*SalvageReport, time.Duration) {
			c := r.crashAll(devicetest.CrashOptions{})
			c.persist()
			c.cfg.MetadataBytes, c.cfg.IndexBytes = framesMin, 8<<20
			c.wrapAll(model)
			return c.mustSalvageWhole(t)
		}
		report, took := salvageOn(func(d device.Device) device.Device { return parallelFlash{d} })
		if report.LacksRAM || report.Blocks < blocks || took > 400*time.Millisecond {
			t.Errorf("%v on flash: %+v", took, report)
		}
		if report, took = salvageOn(rotatingDisk); !report.LacksRAM {
			t.Errorf("%v on a rotating disk: %+v", took, report)
		}
	})
}
