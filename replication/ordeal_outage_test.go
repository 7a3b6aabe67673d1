//go:build simruntime

package replication

import (
	"flag"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
)

var ordealOutages = flag.Bool("ordeal.outages", false, "in TestOrdeal disks have outages instead of damage")

// interrupt brings outages of disks until the run calms down. Then it lets the nodes get over them.
func (o *ordeal) interrupt(r *rand.Rand) {
	for apart := 2 * time.Second << r.IntN(4); o.sleep(r, apart) && !o.calm.Load(); {
		m := o.someMachine(r)
		if p := m.process(); p != nil {
			end := m.beginOutage(r)
			o.within(100*time.Millisecond<<r.IntN(8), p.gone)
			end()
			o.logf("node %d: the outage is over", m.id)
		}
	}
	pause(o.ctx, 5*time.Minute)
	recounts := func(p *process) bool { return p.store.Scrub().Recount }
	for end := time.Now().Add(30 * time.Minute); slices.ContainsFunc(o.running(), recounts) && pause(o.ctx, time.Second); {
		if time.Now().After(end) {
			o.failf("a pool still doubts its counters")
		}
	}
	o.logf("no harm of the outages may be left")
	o.shaken.Store(false)
}

// beginOutage has a disk answer nothing of one kind, refuse reads at random, or refuse those of all or some of its
// segments.
func (m *machine) beginOutage(r *rand.Rand) (end func()) {
	d := m.someDisk(r)
	if r.IntN(3) == 0 {
		kind := []devicetest.Kind{devicetest.Read, devicetest.Write, devicetest.Flush}[r.IntN(3)]
		m.o.logf("node %d: %s answers no %v", m.id, d.Path(), kind)
		return d.Hold(kind)
	}
	oneIn := 1 << r.IntN(3)
	if r.IntN(3) == 0 {
		m.o.logf("node %d: %s refuses one read in %d", m.id, d.Path(), 2*oneIn)
		d.FailSome(devicetest.Read, 2*oneIn, r.Uint64())
		return d.Heal
	}
	m.o.logf("node %d: %s refuses the reads of one MiB in %d", m.id, d.Path(), oneIn)
	for at := int64(0); at < d.Size(); at += 1 << 20 {
		if r.IntN(oneIn) == 0 || at == 0 { // without the superblocks the errors count as damage
			d.FailRange(devicetest.Read, at, at+1<<20, syscall.EIO)
		}
	}
	return d.Heal
}

// openInOutage opens the store. In runs with outages half of the starts have a glitch, and are repeated if they fail.
func (m *machine) openInOutage(c lsfs.Config) (*lsfs.Store, error) {
	o := m.o
	if o.outages && !o.calm.Load() && m.draw(2) == 0 {
		begin, reads := 1+m.draw(16<<m.draw(6)), 2+m.draw(2<<m.draw(8))
		d := m.someDisk(m.r)
		o.logf("node %d: %s will refuse %d reads after %d of its start", m.id, d.Path(), reads, begin)
		met := d.FailRun(devicetest.Read, begin, reads)
		store, err := lsfs.Open(o.ctx, c)
		if d.Heal(); err == nil || !met() {
			return store, err
		}
		o.logf("node %d does not start: %v", m.id, err)
		c, _ = m.config() // the failed start may have recorded its disks
	}
	return lsfs.Open(o.ctx, c)
}
