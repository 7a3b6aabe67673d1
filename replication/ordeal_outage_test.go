//go:build simruntime

package replication

import (
	"flag"
	"math/rand/v2"
	"strings"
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

// beginOutage has a disk answer nothing of one kind, or refuse the reads of all or some of its segments.
func (m *machine) beginOutage(r *rand.Rand) (end func()) {
	d := m.someDisk(r)
	if r.IntN(3) == 0 {
		kind := []devicetest.Kind{devicetest.Read, devicetest.Write, devicetest.Flush}[r.IntN(3)]
		m.o.logf("node %d: %s answers no %v", m.id, d.Path(), kind)
		return d.Hold(kind)
	}
	oneIn := 1 << r.IntN(3)
	m.o.logf("node %d: %s refuses the reads of one MiB in %d", m.id, d.Path(), oneIn)
	m.o.shaken.Store(true)
	for at := int64(0); at < d.Size(); at += 1 << 20 {
		if r.IntN(oneIn) == 0 || at == 0 { // without the first page the errors count as damage
			d.FailRange(devicetest.Read, at, at+1<<20, syscall.EIO)
		}
	}
	return d.Heal
}

// miscounted returns true for a wrong number of mapped blocks. That stays when a map has dropped an unread page.
func miscounted(f lsfs.Finding) bool {
	return f.Kind == lsfs.FoundCounter && strings.Contains(f.Text, " maps ")
}
