package lsfs

import (
	"bytes"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// readApart reads n blocks of a poured volume that are so many blocks apart, as a resync does, and compares them.
func readApart(t *testing.T, v *Volume, start, n, apart int) {
	index, got := make([]uint32, n), make([]dedup.Block, n)
	for i := range index {
		index[i] = uint32(i * apart)
	}
	err := v.ReadChosen(t.Context(), vol.BlockNo(start), index, got, make([]byte, n*dedup.BlockSize))
	for i := range got {
		if !bytes.Equal(got[i].Data, noise(uint64(start+i*apart))) {
			t.Errorf("block %d: other content: %v", start+i*apart, err)
			return
		}
	}
}

// TestScatteredFlash: beside thousands of reads of single blocks on flash, a short read waits for few of them.
func TestScatteredFlash(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const each, apart, blocks = 100 * time.Microsecond, 8, 8 * readBlocks
		r := newTiers(t, 48<<20)
		r.cfg.ScrubInterval, r.cfg.ReadAhead = -1, -1
		var disk *devicetest.Paced
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			disk = devicetest.Pace(d)
			return disk, err
		}
		s := r.start()
		v, _ := poured(t, s, blocks)
		disk.SetSeek(each)
		var long sync.WaitGroup
		for start := range apart {
			long.Go(func() { readApart(t, v, start, readBlocks, apart) })
		}
		synctest.Wait()
		began := time.Now()
		readApart(t, v, 0, shortBatch, apart)
		short := time.Since(began)
		long.Wait()
		if all := time.Since(began); short > (scatteredMost+pieceReads)*each || all < blocks*each/2 {
			t.Errorf("a short read took %v, and the long reads %v", short, all)
		}
		mustClose(t, s)
	})
}

// A read that fails in one piece of a batch is reported, and the later pieces are read all the same.
func TestFlashReadsFail(t *testing.T) {
	t.Parallel()
	const reads, bad = 3 * pieceReads, pieceReads + 1
	pool, disk := device.NewReadPool(0), devicetest.New(1, reads*device.Align)
	defer pool.Close()
	disk.FailRange(devicetest.Read, bad*device.Align, (bad+1)*device.Align, nil)
	buf := device.AlignedBuffer(reads * device.Align)
	defer device.FreeAligned(buf)
	batch := make([]*device.Read, reads)
	for i := range batch {
		batch[i] = &device.Read{Device: disk, P: buf[i*device.Align:][:device.Align], Off: int64(i) * device.Align}
	}
	err := newFlashReads(pool).read(batch)
	if err == nil || !errors.Is(err, batch[bad].Err) {
		t.Errorf("the batch ends with %v", err)
	}
	for i, r := range batch {
		if !r.Ended() || (r.Err != nil) != (i == bad) {
			t.Errorf("read %d: ended %v, %v", i, r.Ended(), r.Err)
		}
	}
}
