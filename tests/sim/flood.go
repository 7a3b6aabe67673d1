package sim

import (
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// Hosts with many commands in flight. A host that waits for a deposed owner asks it nothing more.
// These go on asking, and so meet every step of a node that is deposed, asked for its promise, made
// equal, or about to lose its power. They work just after a change (world.stir).

const (
	floodHost   = 10 // the first of them
	floodHosts  = 3
	floodBlocks = 48  // that each has beside what every host has,
	floodStart  = 520 // from here on
	floodWrites = 40  // at a time, at most
)

// flood is one such host.
type flood struct {
	*client
	stirred chan struct{}

	mu   sync.Mutex
	idle [][]*register // by volume: blocks without a running write
}

func newFlood(w *world, i int) *flood {
	f := &flood{client: newClient(w, floodHost+i), stirred: make(chan struct{}, 1),
		idle: make([][]*register, birthsMax+1)}
	for v := 1; v <= w.volumes(); v++ {
		if w.ram[v] {
			continue // other hosts test volumes that lose writes with the power
		}
		for k := range floodBlocks {
			f.regs[v] = append(f.regs[v], newRegister(vol.ID(v), vol.BlockNo(floodStart+i*floodBlocks+k), f.id))
		}
		f.idle[v] = append(f.idle[v], f.regs[v]...)
	}
	return f
}

// run is the host's life.
func (f *flood) run() {
	w := f.w
	for !w.over() {
		select {
		case <-f.stirred:
		case <-time.After(f.r.exp(10 * time.Second)):
		case <-w.stop:
			return
		}
		if v := 1 + f.r.n(w.volumes()); f.hasIdle(v) && w.grown(v) && f.r.chance(0.7) {
			f.pour(v, []time.Duration{5 * time.Millisecond, 100 * time.Millisecond, time.Second,
				5 * time.Second}[f.r.n(4)])
		}
	}
}

// pour begins writes for some time, and waits for none.
func (f *flood) pour(v int, span time.Duration) {
	end := time.Now().Add(span)
	for n := 0; n < floodWrites && !f.w.over() && !time.Now().After(end); n++ {
		reg := f.take(v)
		if reg == nil {
			break
		}
		s := f.session(reg.vol)
		if s == nil {
			return
		}
		data := f.content()
		i := reg.sent(data)
		f.w.group.Go(func() {
			r := &replication.Request{Op: replication.OpWrite, Off: off(reg), Len: blockBytes, Data: data}
			if f.ask(s, reg.vol, r) == nil && r.Err == nil {
				reg.good(i)
			}
			f.mu.Lock()
			f.idle[v] = append(f.idle[v], reg)
			f.mu.Unlock()
		})
		time.Sleep(f.r.exp(span / floodWrites))
	}
	f.w.note("poured", uint64(f.id), uint64(v))
}

func (f *flood) hasIdle(v int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.idle[v]) > 0
}

// take returns a block without a running write, or nil.
func (f *flood) take(v int) *register {
	f.mu.Lock()
	defer f.mu.Unlock()
	list := f.idle[v]
	if len(list) == 0 {
		return nil
	}
	i := f.r.n(len(list))
	reg := list[i]
	list[i] = list[len(list)-1]
	f.idle[v] = list[:len(list)-1]
	return reg
}

// look reads the blocks that a flood writes.
func (f *flood) look() {
	c := newClient(f.w, f.id)
	for !f.w.over() {
		if v := 1 + c.r.n(f.w.volumes()); len(f.regs[v]) > 0 && f.w.grown(v) {
			i := c.r.n(len(f.regs[v])/runBlocks) * runBlocks
			c.read(f.regs[v][i:i+runBlocks], false)
		}
		select {
		case <-time.After(c.r.exp(2 * f.w.think)):
		case <-f.w.stop:
		}
	}
}

// stir tells the floods that something has just changed, or is about to.
func (w *world) stir() {
	for _, f := range w.floods {
		wakeup(f.stirred)
	}
}
