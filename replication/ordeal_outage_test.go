//go:build simruntime

package replication

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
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
	m.o.shaken.Store(true)
	oneIn := 1 << r.IntN(3)
	if r.IntN(3) == 0 {
		m.o.logf("node %d: %s refuses one read in %d", m.id, d.Path(), 2*oneIn)
		d.FailSome(devicetest.Read, 2*oneIn, r.Uint64())
		return d.Heal
	}
	m.o.logf("node %d: %s refuses the reads of one MiB in %d", m.id, d.Path(), oneIn)
	for at := int64(0); at < d.Size(); at += 1 << 20 {
		if r.IntN(oneIn) == 0 || at == 0 { // without the first page the errors count as damage
			d.FailRange(devicetest.Read, at, at+1<<20, syscall.EIO)
		}
	}
	return d.Heal
}

// glitch lets a disk refuse all reads for a part of a start.
type glitch struct {
	mu         sync.Mutex
	begin, end int // in so many reads
	disk       *devicetest.Disk
}

// count is called after each read of the machine.
func (g *glitch) count(d *devicetest.Disk) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.begin--; g.begin == 0 {
		g.disk = d
		d.FailRange(devicetest.Read, 0, d.Size(), syscall.EIO)
	}
	if g.end--; g.end == 0 && g.disk != nil {
		g.disk.Heal()
	}
}

// set ends the glitch, if there is one, and plans the next one. It returns true if there was one.
func (g *glitch) set(begin, reads int) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	d := g.disk
	if g.begin, g.end, g.disk = begin, begin+reads, nil; d != nil {
		d.Heal()
	}
	return d != nil
}

// openInOutage opens the store. In runs with outages half of the starts have a glitch, and are repeated if they fail.
func (m *machine) openInOutage(c lsfs.Config) (*lsfs.Store, error) {
	o := m.o
	if o.outages && !o.calm.Load() && m.draw(2) == 0 {
		begin, reads := 1+m.draw(16<<m.draw(6)), 2+m.draw(2<<m.draw(8))
		o.logf("node %d: %d reads will fail after %d of its start", m.id, reads, begin)
		o.shaken.Store(true)
		m.glitch.set(begin, reads)
		store, err := lsfs.Open(o.ctx, c)
		if met := m.glitch.set(0, 0); err == nil || !met {
			return store, err
		}
		o.logf("node %d does not start: %v", m.id, err)
		c, _ = m.config() // the failed start may have recorded its disks
	}
	return lsfs.Open(o.ctx, c)
}

// leaked returns true for a reference count that is too high. It waits for the next scrub if it has changed during the
// last one, if that one met an outage, or if the node has restarted before a scrub began.
func leaked(f lsfs.Finding) bool {
	var slot, counted, named int
	_, err := fmt.Sscanf(f.Text, "identity %d counts %d references, %d map entries", &slot, &counted, &named)
	return err == nil && named < counted
}

// checkAfterScrub lets a scrub correct the counts of a store, and checks it.
func (o *ordeal) checkAfterScrub(p *process) (*lsfs.Report, error) {
	o.logf("node %d scrubs for counts that are too high", p.self)
	o.shaken.Store(true) // else a correction is a violation
	defer o.shaken.Store(false)
	p.store.StartScrub(true)
	if err := p.store.WaitScrub(o.ctx); err != nil {
		return nil, err
	}
	return p.store.Check(o.ctx)
}

// miscounted returns true for a wrong number of mapped blocks. That stays when a map has dropped an unread page.
func miscounted(f lsfs.Finding) bool {
	return f.Kind == lsfs.FoundCounter && strings.Contains(f.Text, " maps ")
}
