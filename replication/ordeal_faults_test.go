//go:build simruntime

package replication

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// strike brings the faults of an ordeal, until the run calms down.
func (o *ordeal) strike(r *rand.Rand) {
	for o.sleep(r, time.Second<<r.IntN(5)) && !o.calm.Load() {
		m := o.someMachine(r)
		if !o.mayFail(m.id) {
			m = o.machines[badNode]
		}
		p := m.process()
		switch k := r.IntN(12); {
		case p == nil, o.ram && !o.healthy():
		case k < 2 && o.rot:
			o.machines[badNode].damage(r)
		case k < 4:
			m.cut(p, killed)
		case k < 5:
			p.use(func() { m.retire(p) })
			m.cut(p, stopped)
		case k < 6 && !o.ram:
			m.failWrite(r, p)
		case k < 10 || o.ram || !o.mayFail(1):
			m.burnFuse(r)
		case k < 11:
			o.logf("node %d is isolated", m.id)
			m.isolated.Store(true)
			o.sleep(r, 100*time.Millisecond<<r.IntN(7))
			m.isolated.Store(false)
		default:
			for _, p := range o.running() {
				o.machines[p.self].cut(p, powerCut)
			}
		}
	}
}

// mayFail returns false for a node that has to keep a sound copy beside the damaged one.
func (o *ordeal) mayFail(id NodeID) bool { return !o.rot || o.alone || id == badNode }

// retire prepares a planned stop (M9), as far as that succeeds in a few seconds.
func (m *machine) retire(p *process) {
	ctx, cancel := context.WithTimeout(m.o.ctx, 3*time.Second)
	defer cancel()
	for id := range m.o.model.volumes() {
		v, others := p.Volume(id), slices.DeleteFunc(slices.Clone(m.o.recordOf(id).InSync), func(n NodeID) bool {
			return n == m.id
		})
		if v != nil && len(others) > 0 {
			m.o.logf("node %d leaves volume %d: %v, %v", m.id, id, v.MoveTo(ctx, others[0]), v.Leave(ctx))
		}
	}
}

// burnFuse cuts the power with one of the next writes or flushes.
func (m *machine) burnFuse(r *rand.Rand) {
	m.fuse.Store(1 + r.Int64N(2<<r.IntN(8)))
	m.o.within(3*time.Second, func() bool { return m.process() == nil })
	m.fuse.Store(0)
}

func (m *machine) someDisk(r *rand.Rand) *devicetest.Disk {
	m.mu.Lock()
	defer m.mu.Unlock()
	h := m.hardware
	return h.disks[h.paths()[r.IntN(len(h.disks))]]
}

// failWrite has one of the next writes or flushes fail.
func (m *machine) failWrite(r *rand.Rand, p *process) {
	d, kind := m.someDisk(r), []devicetest.Kind{devicetest.Write, devicetest.Flush}[r.IntN(2)]
	m.o.logf("node %d: a %v of %s will fail", m.id, kind, d.Path())
	m.doomed.Store(true)
	d.FailNth(kind, 1+r.IntN(20), syscall.EIO)
	m.o.within(3*time.Second, p.gone)
	m.cut(p, powerCut)
	m.doomed.Store(false)
}

// harmWhileDown may damage a disk of a node that does not run, or take one away. It returns the latter.
func (m *machine) harmWhileDown(r *rand.Rand) *disks.Info {
	o := m.o
	if !o.rot || m.id != badNode || o.calm.Load() {
		return nil
	}
	m.mu.Lock()
	h := m.hardware
	m.mu.Unlock()
	if len(h.listed) < 2 || r.IntN(3) > 0 || slices.ContainsFunc(h.listed, func(d disks.Info) bool {
		return d.State != disks.OK
	}) || !o.within(10*time.Second, func() bool { return !o.counts(m.id) }) {
		m.damage(r)
		return nil
	}
	lost := h.listed[r.IntN(len(h.listed))]
	o.logf("node %d loses %s", m.id, lost.Path)
	m.damaged.Store(true)
	o.short.Store(true)
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(h.disks, lost.Path)
	h.record.Forget = append(slices.Clip(h.record.Forget), lost.ID)
	return &lost
}

// damage overwrites some places of a disk that are in use, or has their reads fail.
func (m *machine) damage(r *rand.Rand) {
	d := m.someDisk(r)
	var blocks, pages []int64 // metadata has many zeros, and the data of hosts has few
	page := make([]byte, blockSize)
	for at := int64(1 << 20); at < d.Size()-2<<20; at += blockSize {
		if d.Peek(page, at); bytes.Count(page, []byte{0}) < blockSize/8 {
			blocks = append(blocks, at)
		} else if !dedup.IsZero(page) {
			pages = append(pages, at)
		}
	}
	places, times, most := blocks, 1+r.IntN(4), 64
	if r.IntN(2) == 0 {
		places, times, most = pages, 1+len(pages)>>(5+r.IntN(4)), 4
	}
	if len(places) == 0 {
		return
	}
	m.damaged.Store(true)
	refuse := r.IntN(3) == 0
	m.o.logf("node %d: %d places of %s are damaged, of up to %d pages; reads fail: %v", m.id, times, d.Path(), most,
		refuse)
	for range times {
		at, n := places[r.IntN(len(places))], (1+r.IntN(most))*blockSize
		if refuse {
			d.FailRange(devicetest.Read, at, at+int64(n), syscall.EIO)
		} else {
			d.Overwrite(at, pattern(0, n))
		}
	}
}
