package lsfs

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// TestSpans: a copy of every sixteenth block takes few seeks on a rotating disk, and does not fail for a bad sector
// between its blocks. A capacity disk without seeks gets no tour, and no gap of it is read.
func TestSpans(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const rate, seek, apart, blocks = 128 << 20, 8 * time.Millisecond, 16, 16 * readBlocks
		r := newTiers(t, 48<<20, 40<<20)
		r.cfg.ScrubInterval, r.cfg.ReadAhead = -1, -1
		var disk *devicetest.Paced
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			paced := devicetest.Pace(d)
			if path == "capacity" {
				disk = paced
			}
			return paced, err
		}
		s := r.start()
		v, _ := poured(t, s, blocks)
		emptyByCrew(s, withBlocks(s, disks.Flash), toMakeWay)
		disk.Set(rate, 0)
		first := 0 // of each sixteen; the buffers still have the blocks of the last read
		read := func(what string, toured bool, most time.Duration) {
			first++
			time.Sleep(probeEvery)
			if (v.Tour() != nil) != toured {
				t.Errorf("%s: a tour is wanted: %v", what, toured)
			}
			index, got := make([]uint32, readBlocks), make([]dedup.Block, readBlocks)
			for i := range index {
				index[i] = uint32(first + i*apart)
			}
			began := time.Now()
			err := v.ReadChosen(t.Context(), 0, index, got, make([]byte, readBlocks*dedup.BlockSize))
			if err != nil || most < time.Since(began) {
				t.Errorf("%s: after %v: %v", what, time.Since(began), err)
			}
			for k, i := range index {
				if !bytes.Equal(got[k].Data, noise(uint64(i))) {
					t.Errorf("%s: block %d has other content", what, i)
				}
			}
		}
		read("without seeks", false, 2*time.Second*readBlocks*dedup.BlockSize/rate)
		disk.SetSeek(seek)
		read("with seeks", true, readBlocks*seek/6)
		l, _ := v.locate(apart+1, nil)
		_, off := s.segs.Locate(l.e.Addr)
		r.disks["capacity"].FailRange(devicetest.Read, off, off+dedup.BlockSize, nil)
		read("with a bad sector", true, readBlocks*seek/3)
		mustClose(t, s)
	})
}

// TestNoTourWithoutFlash: a pool without flash has tours only while its metadata is in RAM.
func TestNoTourWithoutFlash(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		r := newTiers(t, 16<<20, 48<<20)
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			paced := devicetest.Pace(d)
			paced.SetSeek(8 * time.Millisecond)
			return paced, err
		}
		s := r.start()
		v, _ := poured(t, s, 1000)
		if err := s.DrainDevice(t.Context(), deviceAt(t, s, "flash").ID); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Minute)
		inRAM := v.Tour() != nil
		if forgetPages(s); !inRAM || v.Tour() != nil {
			t.Errorf("a tour with metadata in RAM: %v; without: %v", inRAM, v.Tour() != nil)
		}
		mustClose(t, s)
	})
}
