package lsfs

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// discarding calls begun before each discard.
type discarding struct {
	device.Device
	begun func()
}

func (d discarding) Discard(off, n int64) error {
	d.begun()
	return d.Device.Discard(off, n)
}

// TestDiscardHoldsNobodyUp: reads go on while a device discards a freed segment, however long it takes.
func TestDiscardHoldsNobodyUp(t *testing.T) {
	r := newRig(t, 1, 64<<20)
	var v *Volume
	var on atomic.Bool
	var discards atomic.Int64
	r.cfg.Discard = true
	r.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := r.open(path)
		return discarding{d, func() {
			if !on.Load() {
				return
			}
			discards.Add(1)
			read := make(chan error, 1)
			go func() { read <- v.Read(t.Context(), 0, make([]byte, dedup.BlockSize)) }()
			select {
			case err := <-read:
				if err != nil {
					t.Error(err)
				}
			case <-time.After(time.Minute):
				on.Store(false)
				t.Error("a read waits for a discard")
			}
		}}, err
	}
	s := r.start()
	defer func() { mustClose(t, s) }()
	const blocks = 2048
	v = mustCreate(t, s, 1, blocks)
	c, rng := newClient(t, s), rand.NewChaCha8([32]byte{1})
	data := make([]byte, 32*dedup.BlockSize)
	seq := vol.Seq(0)
	for at := 0; at < blocks; at += 32 {
		_, _ = rng.Read(data)
		seq++
		c.must(c.write(1, seq, vol.BlockNo(at), data))
	}
	on.Store(true)
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq + 1}, Start: 256, Count: blocks - 256})
	for range 3 {
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
	}
	on.Store(false)
	if discards.Load() == 0 {
		t.Error("no freed segment was discarded")
	}
	mustCheck(t, s)
}

// TestDiscardLater: while much is written, segments are discarded only when they have stayed free, or at the end. What
// is written during such a discard goes elsewhere.
func TestDiscardLater(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks, count = 1024, 16
		r := newRig(t, 1, 256<<20)
		var during atomic.Pointer[func()]
		r.cfg.Discard = true
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			return discarding{d, func() {
				if f := during.Swap(nil); f != nil {
					(*f)()
				}
			}}, err
		}
		s := r.start()
		v, c := mustCreate(t, s, 1, blocks), newClient(t, s)
		want, seq := make([]uint64, blocks), vol.Seq(0)
		write := func(bytes int) {
			for range bytes / (count * dedup.BlockSize) {
				seq++
				at, data := int(seq)*count%blocks, []byte(nil)
				for i := range count {
					want[at+i] = uint64(seq)*count + uint64(i)
					data = append(data, noise(want[at+i])...)
				}
				c.must(c.write(1, seq, vol.BlockNo(at), data))
			}
		}
		rest := func() (discards int) {
			for range tightRounds + 1 {
				if err := s.checkpoint(); err != nil {
					t.Fatal(err)
				}
			}
			return r.disks["disk0"].Counts(devicetest.Discard)
		}
		write(busyBytes)
		was := rest()
		write(busyBytes)
		if n := rest() - was; n != 0 {
			t.Errorf("%d discards while much is written", n)
		}

		some := func() { write(1 << 20) }
		during.Store(&some)
		time.Sleep(3 * s.cfg.CheckpointInterval)
		synctest.Wait()
		if during.Load() != nil {
			t.Error("no segment was discarded that stayed free")
		}
		mustEqualAs(t, v, want, noise)
		mustCheck(t, s)

		write(busyBytes)
		was = rest()
		mustClose(t, s)
		if r.disks["disk0"].Counts(devicetest.Discard) == was {
			t.Error("no segment was discarded at the end")
		}
	})
}
