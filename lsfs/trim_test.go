package lsfs

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// remoteTime is how long each read or flush of a slow remote takes, however many are under way.
const remoteTime = 100 * time.Microsecond

// remote is a device whose reads and flushes take time as soon as slow is set.
type remote struct {
	device.Device
	slow *atomic.Bool
}

func (d remote) ReadAt(p []byte, off int64) error {
	d.wait()
	return d.Device.ReadAt(p, off)
}

func (d remote) Flush() error {
	d.wait()
	return d.Device.Flush()
}

func (d remote) wait() {
	if d.slow.Load() {
		time.Sleep(remoteTime)
	}
}

// TestDeletionLeavesTime gives a volume back whose blocks have their identities all over the metadata, of which nothing
// is in RAM, in virtual time. Clients have half of the time meanwhile.
func TestDeletionLeavesTime(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, 1, 96<<20)
		slow := new(atomic.Bool)
		r.cfg.IndexBytes = 1 << 20
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			return remote{d, slow}, err
		}
		s := r.start()
		const blocks = 64 * 512
		c := newClient(t, s)
		rng := testRand(1)
		for id, order := range [][]int{nil, rng.Perm(blocks), rng.Perm(blocks)} {
			if id == 0 {
				continue
			}
			mustCreate(t, s, vol.ID(id), blocks)
			for at := 0; at < blocks; at += 256 {
				var data []byte
				for _, n := range order[at:][:256] {
					data = append(data, small(uint64(n)+1)...)
				}
				c.must(c.write(vol.ID(id), vol.Seq(at/256+1), vol.BlockNo(at), data))
			}
		}
		gone := func(id vol.ID) bool {
			s.mu.RLock()
			defer s.mu.RUnlock()
			return s.volumes[id] == nil
		}
		if err := s.DeleteVolume(context.Background(), 1); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the first volume is given back", func() bool { return gone(1) })
		mustCreate(t, s, 3, 100)
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		evict(s)
		slow.Store(true)
		if err := s.DeleteVolume(context.Background(), 2); err != nil {
			t.Fatal(err)
		}
		// A write needs a flush and a few page reads. If it takes longer, it has waited for the deletion.
		const own = 5 * remoteTime
		var waited time.Duration
		start, left, falls := time.Now(), uint64(blocks), 0
		for seq := vol.Seq(1); !gone(2); seq++ {
			evict(s)
			op := c.write(3, seq, vol.BlockNo(seq%100), noise(uint64(seq)))
			before := time.Now()
			c.must(op)
			if took := time.Since(before); took > own {
				waited += took
			}
			if n := s.Stats().ReclaimBlocks; n < left {
				left, falls = n, falls+1
			}
		}
		all := time.Since(start)
		t.Logf("writes have waited for %d %% of %v", 100*waited/all, all)
		if waited > all/2 {
			t.Error("writes had less than half of the time")
		}
		if falls < 5 {
			t.Errorf("what is still to come fell %d times", falls)
		}
		mustClose(t, s)
	})
}

// TestFreeingNeedsNoFlush: the steps that free a deleted volume wait for no flush. A power cut takes them back, and the
// next start frees the volume again.
func TestFreeingNeedsNoFlush(t *testing.T) { synctest.Test(t, freeingNeedsNoFlush) }

func freeingNeedsNoFlush(t *testing.T) {
	ctx := context.Background()
	r := newRig(t, 1, 32<<20)
	r.opts = neverFlush
	r.configure()
	s := r.start()
	defer mustClose(t, s)
	const leaves = 4 * shedLeaves
	mustCreate(t, s, 1, leaves*format.WordsPerPage)
	c := newClient(t, s)
	for i := range uint64(leaves) {
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i*format.WordsPerPage), noise(i+1)))
	}
	freed := func(s *Store) func() bool {
		return func() bool { return s.stored.Load() == 0 && len(core{s}.wasteful()) == 0 }
	}
	was := flushed(s)
	if err := s.DeleteVolume(ctx, 1); err != nil {
		t.Fatal(err)
	}
	until(t, "the volume is freed", freed(s))
	if n := flushed(s) - was; n != 1 {
		t.Errorf("%d flushes, want that of the deletion alone", n)
	}
	after := r.crash(devicetest.CrashOptions{}).start()
	defer mustClose(t, after)
	if after.Volume(1) != nil {
		t.Error("the volume is back")
	}
	until(t, "the volume is freed again", freed(after))
	mustCheck(t, after)
}
