package lsfs

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// mirror is two stores. A write goes to both, and is done when both have it.
type mirror struct {
	copies [2]*crowd

	mu    sync.Mutex
	seq   vol.Seq
	spent time.Duration // by all writes
}

// mirrorLoad is the disks and hosts of a mirror.
type mirrorLoad struct {
	flush time.Duration
	hosts int
	// Between two writes a host takes its way, and a random time to think, whose mean is given.
	way, think time.Duration
}

func (m *mirror) write(t *testing.T, block vol.BlockNo) {
	began, done := time.Now(), make(chan error, len(m.copies))
	m.mu.Lock()
	m.seq++
	for _, c := range m.copies {
		op := c.c.write(1, m.seq, block, small(uint64(m.seq)))
		op.Done = func(_ *Op, err error) { done <- err }
		c.s.Append(op)
		c.s.Wake()
	}
	m.mu.Unlock()
	for range m.copies {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.spent += time.Since(began)
}

// run returns the mean time of a write, with or without commits that wait.
func (l mirrorLoad) run(t *testing.T, waiting bool) (mean time.Duration) {
	synctest.Test(t, func(t *testing.T) {
		m := &mirror{}
		for i := range m.copies {
			c := newCrowd(t, newRig(t, 1, 32<<20), l.hosts)
			defer mustClose(t, c.s)
			c.device.Set(0, l.flush)
			c.s.queue.gather.flush.Store(int64(l.flush))
			if m.copies[i] = c; !waiting {
				c.s.queue.gather.profit.rest = time.Hour
			}
		}
		var group sync.WaitGroup
		end := time.Now().Add(2000 * l.flush)
		group.Go(func() { // brings the copies out of step
			for i := 0; time.Now().Before(end); i++ {
				_ = m.copies[i%2].device.Flush()
				time.Sleep(100 * l.flush)
			}
		})
		for i := range l.hosts {
			group.Go(func() {
				for rng := rand.New(rand.NewPCG(uint64(i), 1)); time.Now().Before(end); {
					time.Sleep(l.way + time.Duration(rng.ExpFloat64()*float64(l.think)))
					m.write(t, vol.BlockNo(i))
				}
			})
		}
		group.Wait()
		mean = m.spent / time.Duration(m.seq)
	})
	return mean
}

// TestGatherMirror: hosts that answer at once share a flush on both copies, even two hosts, and even from afar. Waiting
// costs other hosts little.
func TestGatherMirror(t *testing.T) {
	if lab.Race {
		t.Skip("it compares times; TestGather runs the same code under the detector")
	}
	const us, ms = time.Microsecond, time.Millisecond
	for _, x := range []struct {
		mirrorLoad
		most float64 // of the time without waiting
	}{
		{mirrorLoad{2 * ms, 1, 100 * us, 10 * us}, 1.01},
		{mirrorLoad{2 * ms, 2, 100 * us, 10 * us}, 0.65},
		{mirrorLoad{2 * ms, 16, 100 * us, 50 * us}, 0.65},
		{mirrorLoad{600 * us, 4, 400 * us, 10 * us}, 0.8},
		{mirrorLoad{150 * us, 4, 50 * us, 10 * us}, 0.7},
		{mirrorLoad{150 * us, 16, 100 * us, ms}, 1.1},
		{mirrorLoad{10 * ms, 16, 100 * us, 30 * ms}, 1.1},
	} {
		t.Run(fmt.Sprintf("flush=%v,hosts=%d,way=%v,think=%v", x.flush, x.hosts, x.way, x.think), func(t *testing.T) {
			with, without := x.run(t, true), x.run(t, false)
			t.Logf("a write takes %v, and %v without waiting: %.2f", with, without, float64(with)/float64(without))
			if float64(with) > x.most*float64(without) {
				t.Errorf("want at most %.2f", x.most)
			}
		})
	}
}
