package lsfs

import (
	"math/rand/v2"
	"sync"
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
	r.cfg.Discard, r.cfg.CheckpointInterval = true, 50*time.Millisecond
	r.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := r.open(path)
		return discarding{d, func() {
			if !on.Load() {
				return
			}
			defer discards.Add(1)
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
	eventually(t, "a freed segment is discarded", func() bool { return discards.Load() > 0 })
	on.Store(false)
	mustCheck(t, s)
}

// TestDiscardLater: segments are discarded only when they have stayed free, or at the end. Writes during a discard go
// elsewhere.
func TestDiscardLater(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks, count, much = 1024, 16, 32 << 20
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
		write(much)
		if n := rest(); n != 0 {
			t.Errorf("%d discards of segments that were just freed", n)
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

		write(much)
		was := rest()
		mustClose(t, s)
		if r.disks["disk0"].Counts(devicetest.Discard) == was {
			t.Error("no segment was discarded at the end")
		}
	})
}

// TestSlowDiscards frees many segments at once on a disk that takes long for each discard. No checkpoint waits for more
// than one of them, hosts have the disk most of the time, and the disk is told about all segments.
func TestSlowDiscards(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks, slow = 6000, 100 * time.Millisecond
		r := newRig(t, 1, 64<<20)
		var mu sync.Mutex
		var begun []time.Time
		r.cfg.Discard = true
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			return discarding{d, func() {
				mu.Lock()
				begun = append(begun, time.Now())
				mu.Unlock()
				time.Sleep(slow)
			}}, err
		}
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, blocks)
		c, seq := newClient(t, s), vol.Seq(0)
		fillNoise(c, &seq, blocks, 1)
		c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: seq + 1}, Count: blocks})
		for end := time.Now().Add(4 * s.cfg.CheckpointInterval); time.Now().Before(end); time.Sleep(time.Second) {
			asked := time.Now()
			if err := s.checkpoint(); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(asked); took > slow {
				t.Errorf("a checkpoint took %v", took)
			}
		}
		mu.Lock()
		defer mu.Unlock()
		if freed := blocks*dedup.BlockSize/int(s.segs.Bytes) - 1; len(begun) < freed {
			t.Errorf("%d discards for %d segments", len(begun), freed)
		}
		for i := 1; i < len(begun); i++ {
			if apart := begun[i].Sub(begun[i-1]); apart < 4*slow {
				t.Fatalf("discard %d began %v after the one before", i, apart)
			}
		}
	})
}
