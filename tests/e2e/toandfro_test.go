//go:build e2e

package e2e

import (
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// TestToAndFro hands a volume from one cluster to another and back, again and again, while nodes of both die and
// freeze. In between a host writes, and the volume grows and is rolled back. A switch loses nothing. A failover finds
// the volume as it was at one moment, which is not older than the last copy that was reported as complete.
func TestToAndFro(t *testing.T) {
	scenario(t)
	first := up(t, fragile(2, "demo:4M"))
	second := first.other(fragile(2, "own:4M"))
	first.knows(second, "site2")
	second.knows(first, "site1")
	first.cli("replicate", "add", "demo", "--to", "site2", "--every", "10s", "--keep", "2")
	first.cli("replicate", "run", "demo")
	sites := []*rig{first, second}
	here, there := first.admin("first", newMoments(4*mib)), second.admin("second", nil)

	var trades atomic.Int64
	work := meanwhile{r: first}
	defer work.rest()
	work.repeat(func() {
		here.handTo(there)
		here, there = there, here
		trades.Add(1)
	})
	seen, traded := int64(0), time.Now()
	for round := 0; (round < *rounds || trades.Load() < 2) && !t.Failed(); round++ {
		time.Sleep(time.Duration(first.rand.IntN(2000)) * time.Millisecond)
		if n := trades.Load(); n > seen {
			seen, traded = n, time.Now()
		}
		if time.Since(traded) < time.Minute { // an abandoned rollback ends only after 30 s under one leader
			sites[first.rand.IntN(2)].disturb()
		}
	}
	work.rest()
	for _, r := range sites {
		r.must(r.c.WaitServed(r.ctx, 2*time.Minute), "all is served")
		r.must(r.c.CheckEqual(r.ctx, "demo"), "volume check")
	}
	t.Logf("the volume changed sides %d times", trades.Load())
}

// handTo uses volume demo for a while. Then the cluster of b takes over, by a switch or by a failover.
func (a *admin) handTo(b *admin) {
	var lun int
	a.persist(func() error {
		v, err := a.r.c.Volume(a.r.ctx, "demo")
		if err == nil {
			lun = v.LUN
		}
		return err
	})
	h := a.r.host("user", lun, "a", "b")
	defer h.close()
	work := func() {
		for range a.rand.IntN(200) {
			a.use(h)
		}
	}
	work()
	since := a.past.now()
	a.insist("replicate", "run", "demo")
	work()
	var late sync.WaitGroup // a copy that is on its way meanwhile, and may fail
	defer late.Wait()
	late.Go(func() { _, _ = a.r.c.CLI(a.r.ctx, "replicate", "run", "demo") })
	work()
	a.insist("volume", "hosts", "demo", "--none", "--yes")

	open := []string{"volume", "hosts", "demo", "--any-host", "--yes"}
	if a.rand.IntN(2) == 0 {
		a.r.say("%s: switch", a.name)
		since = a.past.now()
		a.persist(func() error {
			if err := a.do("replicate", "switch", "demo", "--yes"); err != nil { // it may have happened nevertheless
				a.r.say("%v", err)
			}
			return b.do(open...)
		})
	} else {
		a.r.say("%s: failover", b.name)
		b.failOver()
		b.insist("replicate", "reverse", "demo", "--yes")
		b.insist(open...)
	}
	b.past = a.past
	b.persist(func() error { return b.look(b.here, "demo", since) })
	image, err := os.ReadFile(b.imageFile())
	if err != nil {
		b.r.Error(err)
	}
	b.past = newMoments(int64(len(image)))
	b.past.step(0, image, func() {})
}

// failOver repeats the failover until it is done. A try that failed may have lost only its answer.
func (a *admin) failOver() {
	tried := false
	a.persist(func() error {
		err := a.do("replicate", "failover", "demo", "--yes")
		if err == nil || tried && strings.Contains(err.Error(), "here already") {
			return nil
		}
		tried = true
		a.r.say("%v", err)
		return err
	})
}
