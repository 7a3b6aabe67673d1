package lsfs

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// stripeOften makes a pool with small segments write about every second commit of four blocks or more in stripes.
func (r *rig) stripeOften() *rig {
	r.few = shipped
	r.few.stripe, r.few.stripeSegments, r.few.trials = 2*dedup.BlockSize, 16, 1
	r.cfg.portions, r.cfg.ScrubInterval = r.few, -1
	return r
}

// wrapAll puts a model before each disk that the rig opens.
func (r *rig) wrapAll(model func(device.Device) device.Device) {
	r.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := r.open(path)
		if err != nil {
			return nil, err
		}
		return model(d), nil
	}
}

// paceAll gives each disk a rate in bytes a second, and a time for its flushes.
func (r *rig) paceAll(rate int64, flush time.Duration) {
	r.wrapAll(func(d device.Device) device.Device {
		paced := devicetest.Pace(d)
		paced.Set(rate, flush)
		return paced
	})
}

// stripeDisks lists the disks with open stripes, sorted.
func stripeDisks(s *Store) (paths []string) {
	s.enter()
	defer s.leave()
	for _, st := range s.stripes.all {
		if st.segment != format.NoSegment {
			paths = append(paths, s.segs.Path(st.segment))
		}
	}
	slices.Sort(paths)
	return paths
}

// stripeNext makes the next long commit take stripes.
func stripeNext(s *Store) {
	s.enter()
	defer s.leave()
	clear(s.stripes.trials[:])
}

// pourAtOnce queues so many writes of eight blocks to volume 1, and waits for them.
func pourAtOnce(t *testing.T, s *Store, writes int) {
	c, done := newClient(t, s), make(chan error, writes)
	s.enter()
	for i := range writes {
		var data []byte
		for k := range 8 {
			data = append(data, noise(uint64(8*i+k))...)
		}
		op := c.write(1, vol.Seq(i+1), vol.BlockNo(8*i), data)
		op.Done = func(_ *Op, err error) { done <- err }
		s.Append(op)
	}
	s.leave()
	s.Kick()
	for range writes {
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
}

// TestStripesRate: in virtual time, four disks are much faster than one. Commits stay long, and segments are filled.
// With slow flushes most commits stay in the log: stripes alone would give 0.6 of the computed rate of one disk.
func TestStripesRate(t *testing.T) {
	oneClient(t)
	const rate, writes, segment = 32 << 20, 2048, 2 << 20
	const bytes, commits = writes * 8 * dedup.BlockSize, writes / 15
	for name, x := range map[string]struct {
		flush time.Duration
		gain  float64
	}{"fast flushes": {0, 2.4}, "slow flushes": {50 * time.Millisecond, 0.7}} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, 1, 64<<20, 64<<20, 64<<20, 64<<20).stripeOften()
			r.format(segment)
			r.cfg.portions.stripe, r.cfg.portions.trials = 32<<10, trialsApart
			r.paceAll(rate, x.flush)
			s := r.start()
			v, began := mustCreate(t, s, 1, 8*writes), time.Now()
			pourAtOnce(t, s, writes)
			gain := float64(bytes/rate*time.Second+commits*x.flush) / float64(time.Since(began))
			made, garbage := s.log.clock.Load(), s.Room().Garbage
			if gain < x.gain || x.flush == 0 && made > commits+5 || garbage > bytes/12 {
				t.Errorf("%s: %.2f times the rate of one disk, %d commits, %d bytes of garbage", name, gain, made, garbage)
			}
			mustRead(t, v, 8*writes, noise)
			mustCheck(t, s)
			mustClose(t, s)
		})
	}
}

// motley is block i of write seq. The blocks of a write are raw, compressed, holes, equal to another one of it, and
// equal to one of the write before.
func motley(seq, i uint64) []byte {
	switch {
	case seq == 0 || i == 5:
		return make([]byte, dedup.BlockSize)
	case i%7 == 6:
		return motley(seq, i-3)
	case i == 8:
		return motley(seq-1, 0)
	case i%3 == 1:
		return pattern(seq<<16 + i)
	}
	return noise(seq<<16 + i)
}

// TestStripesCrash cuts the power at every second write or flush, while commits in stripes overwrite each other. After
// each start the pool takes more writes, and the cleaner finds all blocks.
func TestStripesCrash(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const run, places, writes = 24, 5, 36
	r := newRig(t, 1, 7<<20, 7<<20, 7<<20).stripeOften()
	r.cfg.CheckpointBytes = 512 << 10
	write := func(s *Store, seq uint64, relaxed bool) {
		var data []byte
		for i := range uint64(run) {
			data = append(data, motley(seq, i)...)
		}
		c := newClient(t, s)
		op := c.write(1, vol.Seq(seq), vol.BlockNo(seq%places*run), data)
		op.Relaxed = relaxed
		stripeNext(s)
		c.must(op)
	}
	s := r.start()
	mustCreate(t, s, 1, run*places)
	var acked atomic.Uint64
	moments := newRecorder(r, 1, 2, acked.Load)
	moments.start()
	for seq := uint64(1); seq <= writes; seq++ {
		relaxed := seq%4 == 1
		if write(s, seq, relaxed); !relaxed {
			acked.Store(seq)
		}
		if on := stripeDisks(s); !slices.Equal(on, r.names) {
			t.Fatalf("write %d has stripes on %v", seq, on)
		}
	}
	moments.stop()
	if cuts, _ := s.ckpt.numbers(); cuts == 0 {
		t.Fatal("no checkpoint has begun")
	}
	mustClose(t, s)
	moments.each(t, func(_ int, m *moment[uint64], s *Store) {
		seq := uint64(s.Volume(1).Meta().Durable.Seq) + 1
		if seq <= m.before {
			t.Fatalf("write %d is lost", seq)
		}
		mustCheck(t, s)
		write(s, seq, false)
		mustScrub(t, s)
		for _, n := range withBlocks(s, disks.Flash) {
			s.rooms().cleaner.empty(n, toClean)
		}
		mustRead(t, s.Volume(1), run*places, func(i uint64) []byte {
			return motley(seq-min(seq, (seq+places-i/run)%places), i%run)
		})
		if n := s.stats.damage.checksums.Load(); n != 0 {
			t.Fatalf("%d reports of damage", n)
		}
		mustClose(t, s)
	})
}

// TestStripesFollowDisks: stripes leave a disk that is taken out, and come to a new one.
func TestStripesFollowDisks(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 12<<20, 12<<20, 12<<20).stripeOften()
	s := r.start()
	const blocks = 320
	v, c := poured(t, s, blocks)
	mustTakeOut(t, s, s.Devices()[1].ID)
	mustRead(t, v, blocks, noise)
	r.disks["new"] = devicetest.New(9, 12<<20)
	r.disks["new"].SetPath("new")
	if _, err := s.AddDevice(t.Context(), "new", disks.NewDisk{}); err != nil {
		t.Fatal(err)
	}
	seq := v.Meta().Durable.Seq
	fillNoise(c, &seq, blocks, 1<<20)
	if on := stripeDisks(s); !slices.Equal(on, []string{"disk0", "disk2", "new"}) {
		t.Errorf("stripes on %v", on)
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestStripesNeedRoom: a pool has no stripes with capacity disks or near its reserve, and few if it is small.
func TestStripesNeedRoom(t *testing.T) {
	t.Parallel()
	tight := newRig(t, 1, 12<<20, 12<<20)
	for r, want := range map[*rig]int{tight: 0, newTiers(t, 12<<20, 12<<20): 0, newRig(t, 1, 4<<20, 4<<20, 4<<20): 2} {
		s := r.stripeOften().start()
		if r == tight {
			leaveFree(s, disks.Flash, s.reserve()+2)
		}
		if poured(t, s, 20); len(stripeDisks(s)) != want {
			t.Errorf("%v: stripes on %v", r.names, stripeDisks(s))
		}
		mustClose(t, s)
	}
}

// TestStripesInFullPool: a pool of unequal disks that is 95 % full is overwritten, and refuses nothing.
func TestStripesInFullPool(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newRig(t, 1, 36<<20, 12<<20, 6<<20).stripeOften()
	r.cfg.portions.stripeSegments = stripeSegments
	s := r.start()
	blocks := int(s.Room().Usable * 95 / 100 / (dedup.BlockSize + identityCost))
	v, c := poured(t, s, blocks)
	seq := v.Meta().Durable.Seq
	fillNoise(c, &seq, blocks, 1<<20)
	mustRead(t, v, blocks, func(i uint64) []byte { return noise(i + 1<<20) })
	if st := s.Stats(); st.Striped < st.StoredBytes/8 {
		t.Errorf("%d of %d bytes were striped", st.Striped, st.StoredBytes)
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestStripeHangsAndFails: a write waits for the flush of each stripe, Pending names the disk, and an error stops the
// store.
func TestStripeHangsAndFails(t *testing.T) {
	t.Parallel()
	for _, disk := range []string{"disk1", "disk2"} {
		r := newRig(t, 1, 12<<20, 12<<20, 12<<20).stripeOften()
		s := r.start()
		mustCreate(t, s, 1, 100)
		c, written := newClient(t, s), make(chan error, 1)
		release := r.disks[disk].Hold(devicetest.Write)
		go func() {
			written <- c.do(c.write(1, 1, 0, slices.Concat(noise(1), noise(2), noise(3), noise(4), noise(5), noise(6))))
		}()
		eventually(t, "the disk is named", func() bool { return named(s, disk, 20) })
		r.disks[disk].FailNth(devicetest.Flush, 1, nil)
		release()
		if err := <-written; !errors.Is(err, ErrPoisoned) {
			t.Errorf("%s has failed, and the write ends with %v", disk, err)
		}
		_ = s.Close()
	}
}

// TestSalvageStripes: a salvage keeps the blocks of stripes that are newer than the root.
func TestSalvageStripes(t *testing.T) {
	t.Parallel()
	r := &salvageRig{rig: newRig(t, 1, 16<<20, 16<<20, 16<<20).stripeOften()}
	r.persist()
	s := r.start()
	mustCreate(t, s, 1, 200)
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	pour(newClient(t, s), new(vol.Seq), 200)
	if n := s.ckpt.backlog.bytes.Load(); n < 200*dedup.BlockSize {
		t.Errorf("only %d bytes count towards the next root", n)
	}
	held := censusOf(t, s)
	r.rig = r.crashAll(devicetest.CrashOptions{})
	mustClose(t, s)
	r.lose("disk0")
	lost, _ := held.on("disk0")
	if report := r.salvage(t); !report.Hint || report.Bytes+lost != 200*dedup.BlockSize {
		t.Errorf("%d bytes were lost: %+v", lost, report)
	}
}
