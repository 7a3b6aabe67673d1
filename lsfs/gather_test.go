package lsfs

import (
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// crowd is hosts that write to blocks of their own, and answer each finished write with the next one after 50 to 250
// us. The device takes 90 us for a write, besides its flush.
type crowd struct {
	t      *testing.T
	s      *Store
	c      *client
	device *devicetest.Paced
	hosts  int

	mu     sync.Mutex
	wrote  []vol.BlockNo // by sequence number, from 1
	issued atomic.Uint64
	done   atomic.Uint64
}

// slowWrites adds the time of a write.
type slowWrites struct{ device.Device }

func (d slowWrites) WriteAt(p []byte, off int64) error {
	time.Sleep(90 * time.Microsecond)
	return d.Device.WriteAt(p, off)
}

func newCrowd(t *testing.T, r *rig, hosts int) *crowd {
	c := &crowd{t: t, hosts: hosts}
	r.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := r.open(path)
		if err != nil {
			return nil, err
		}
		c.device = devicetest.Pace(slowWrites{d})
		return c.device, nil
	}
	c.s = r.start()
	mustCreate(t, c.s, 1, uint64(hosts))
	c.c = newClient(t, c.s)
	return c
}

// run lets the hosts write for a while. It returns the writes a second, and the writes for each flush.
func (c *crowd) run(flush, length time.Duration) (rate, each float64) {
	c.device.Set(0, flush)
	begin, was, flushes := time.Now(), c.done.Load(), flushed(c.s)
	var group sync.WaitGroup
	for i := range c.hosts {
		group.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(i), 1))
			done := make(chan error, 1)
			for time.Since(begin) < length {
				c.mu.Lock()
				c.wrote = append(c.wrote, vol.BlockNo(i))
				seq := vol.Seq(len(c.wrote))
				op := c.c.write(1, seq, vol.BlockNo(i), small(uint64(seq)))
				op.Done = func(_ *Op, err error) {
					c.done.Store(uint64(seq)) // they are done in their order
					done <- err
				}
				c.issued.Store(uint64(seq))
				c.s.Append(op)
				c.mu.Unlock()
				c.s.Kick()
				if err := <-done; err != nil {
					c.t.Error(err)
					return
				}
				time.Sleep(time.Duration(50+rng.IntN(200)) * time.Microsecond)
			}
		})
	}
	group.Wait()
	n := float64(c.done.Load() - was)
	return n / time.Since(begin).Seconds(), n / float64(flushed(c.s)-flushes)
}

func flushed(s *Store) (n uint64) {
	for _, k := range s.stats.flush.read().Counts {
		n += k
	}
	return n
}

// at is the content after so many writes.
func (c *crowd) at(seq vol.Seq) []uint64 {
	want := make([]uint64, c.hosts)
	for i, b := range c.wrote[:seq] {
		want[b] = uint64(i + 1)
	}
	return want
}

// TestGather: where flushes are slow, one serves all that the hosts have under way; where they are fast, nobody waits.
// A power cut at any moment, also while a commit waits, leaves a prefix with all that was acknowledged (DURABLE,
// ORDERED).
func TestGather(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hosts = 24
		r := newRig(t, 1, 12<<20)
		c := newCrowd(t, r, hosts)
		type span struct{ done, issued vol.Seq }
		every := 3
		if brief() {
			every = 29
		}
		moments := newRecorder(r, 1, every, func() span { return span{vol.Seq(c.done.Load()), vol.Seq(c.issued.Load())} })
		moments.start()
		for _, x := range []struct {
			flush time.Duration
			slow  bool
		}{
			{10 * time.Microsecond, false},
			{2 * time.Millisecond, true},
			{400 * time.Microsecond, true},
			{10 * time.Microsecond, false},
			{10 * time.Millisecond, true},
		} {
			c.run(x.flush, 24*x.flush+10*time.Millisecond) // learns the time
			rate, each := c.run(x.flush, 50*x.flush+5*time.Millisecond)
			t.Logf("flush %v: %.0f writes/s, %.1f for each flush", x.flush, rate, each)
			if all := each > 0.6*hosts; all != x.slow {
				t.Errorf("flush %v: %.1f writes for each, of %d under way", x.flush, each, hosts)
			}
		}
		moments.stop()
		mustEqualAs(t, c.s.Volume(1), c.at(vol.Seq(len(c.wrote))), small)
		mustCheck(t, c.s)
		mustClose(t, c.s)
		moments.each(t, func(_ int, m *moment[span], s *Store) {
			k := s.Volume(1).Meta().Durable.Seq
			if k < m.before.done || m.after.issued < k {
				t.Fatalf("it stands at %d", k)
			}
			mustEqualAs(t, s.Volume(1), c.at(k), small)
			mustCheck(t, s)
			mustClose(t, s)
		})
	})
}

// TestGatherInVain: hosts that do not come back soon are hardly waited for.
func TestGatherInVain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCrowd(t, newRig(t, 1, 12<<20), 8)
		c.run(2*time.Millisecond, 50*time.Millisecond)
		waits := 0
		const bursts = 200
		for i := range bursts {
			var group sync.WaitGroup
			c.mu.Lock()
			for b := range c.hosts {
				c.wrote = append(c.wrote, vol.BlockNo(b))
				op := c.c.write(1, vol.Seq(len(c.wrote)), vol.BlockNo(b), small(uint64(len(c.wrote))))
				group.Add(1)
				op.Done = func(*Op, error) { group.Done() }
				c.s.Append(op)
			}
			c.mu.Unlock()
			c.s.Kick()
			group.Wait()
			// One host alone comes back. The others think for long.
			begin := time.Now()
			c.wrote = append(c.wrote, 0)
			c.c.must(c.c.write(1, vol.Seq(len(c.wrote)), 0, small(uint64(len(c.wrote)))))
			if took := time.Since(begin); took > 20*time.Millisecond { // beside a checkpoint it takes several flushes
				t.Fatalf("a write has waited for %v", took)
			} else if took > 2*time.Millisecond+500*time.Microsecond {
				waits++
			}
			time.Sleep(time.Duration(10+i%3) * time.Millisecond)
		}
		if waits == 0 || waits > bursts/10 {
			t.Errorf("%d of %d writes waited", waits, bursts)
		}
		mustClose(t, c.s)
	})
}

// TestGatherHolds: which operations wait for others, by the commit before them.
func TestGatherHolds(t *testing.T) {
	const fast, slow, short, long = 100 * time.Microsecond, 2 * time.Millisecond, 4096, 96 << 10
	for _, x := range []struct {
		name         string
		flush, pause time.Duration
		ops          int
		each         int64
		relaxed      bool
		want         bool
	}{
		{name: "two writes", flush: fast, ops: 2, each: short, want: true},
		{name: "one write", flush: slow, ops: 1, each: short},
		{name: "relaxed writes", flush: slow, ops: 8, each: short, relaxed: true},
		{name: "very fast flush", flush: fast / 4, ops: 8, each: short},
		{name: "far hosts", flush: fast, ops: 8, each: short, pause: time.Millisecond, want: true},
		{name: "after a pause", flush: slow, ops: 8, each: short, pause: time.Second},
		{name: "long writes, slow flush", flush: slow, ops: 4, each: long, want: true},
		{name: "long writes, fast flush", flush: fast, ops: 4, each: long},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &Store{}
			g := &s.queue.gather
			g.timer = time.NewTimer(time.Hour)
			g.flushed(x.flush)
			s.expectAnswers(&batch{ops: make([]*Op, x.ops), n: x.ops, bytes: int64(x.ops) * x.each, relaxed: x.relaxed})
			time.Sleep(x.pause)
			if got := g.holds(1, x.each); got != x.want {
				t.Errorf("%s: the next write waits: %v", x.name, got)
			}
			if g.expired() {
				t.Errorf("%s: the wait is over when it begins", x.name)
			}
			if g.holds(x.ops, x.each) {
				t.Errorf("%s: it waits although all have come", x.name)
			}
		})
	}
}

// TestGatherGivesUp: waits that always expire become rare, even if a few operations come by chance, and even after
// many good ones.
func TestGatherGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gather{timer: time.NewTimer(time.Hour)}
		g.flushed(10 * time.Millisecond)
		const commits, want = 1000, 8
		run := func(come int, after time.Duration) (waits int) {
			for range commits {
				if g.expect(want, 0); g.holds(3, 0) {
					waits++
					time.Sleep(after)
				}
				g.over(come)
			}
			return waits
		}
		for range 2 {
			if n := run(want, gatherMost/10); n < commits-pauseMost {
				t.Errorf("%d commits wait for hosts that answer", n)
			}
			if n := run(4, gatherMost); n > commits/20 {
				t.Errorf("%d commits wait in vain", n)
			}
		}
	})
}

// TestKickBesideSlowFlush: the caller of Kick waits for a fast flush, and not for a slow one.
func TestKickBesideSlowFlush(t *testing.T) {
	for _, x := range []struct {
		flush           time.Duration
		relaxed, inline bool
	}{
		{100 * time.Microsecond, false, true},
		{2 * time.Millisecond, false, false},
		{2 * time.Millisecond, true, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCrowd(t, newRig(t, 1, 12<<20), 1)
			c.run(x.flush, 10*x.flush)
			synctest.Wait()
			op, done := c.c.write(1, vol.Seq(len(c.wrote)+1), 0, noise(1)), make(chan error, 1)
			op.Relaxed, op.Done = x.relaxed, func(_ *Op, err error) { done <- err }
			c.s.Append(op)
			if c.s.Kick(); (len(done) > 0) != x.inline {
				t.Errorf("%+v: %d writes are done when Kick returns", x, len(done))
			}
			if err := <-done; err != nil {
				t.Error(err)
			}
			mustClose(t, c.s)
		})
	}
}

// TestFlushFailsBeforeRelaxed: the flush of a durable write fails while relaxed writes wait behind it. None of them is
// done, because their numbers would cover the durable one.
func TestFlushFailsBeforeRelaxed(t *testing.T) {
	r := newRig(t, 1, 12<<20)
	r.opts = neverFlush
	r.configure()
	s := r.start()
	mustCreate(t, s, 1, 100)
	c, d := newClient(t, s), r.disks["disk0"]
	const behind = 8
	results := make(chan error, 1+behind)
	add := func(op *Op) {
		op.Done = func(_ *Op, err error) { results <- err }
		s.Append(op)
	}
	d.FailNth(devicetest.Flush, 1, unix.EIO)
	fail := d.Hold(devicetest.Flush)
	add(c.write(1, 1, 0, noise(1)))
	s.Wake()
	eventually(t, "the flush", func() bool { return s.log.flush.pending.device.Load() != nil })
	for i := range vol.Seq(behind) {
		op := c.write(1, 2+i, vol.BlockNo(1+i), small(uint64(2+i)))
		op.Relaxed = true
		add(op)
	}
	s.Wake()
	fail()
	for i := range 1 + behind {
		if err := <-results; !errors.Is(err, ErrPoisoned) {
			t.Errorf("write %d ends with %v", 1+i, err)
		}
	}
	if at := s.Volume(1).Meta().Durable.Seq; at != 0 {
		t.Errorf("Meta shows number %d, and nothing is durable", at)
	}
	_ = s.Close()
}
