package pages

import (
	"sync"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// supplySlabs is how many slabs a supply keeps ready (BOUNDED): enough for the pages of one window of a replay.
const supplySlabs = 4

// supply makes slabs on another processor before they are needed. The first write to fresh memory has the kernel find
// and zero it. That can be a third of a start's processor time. Without a supply, replay holds the lock meanwhile.
type supply struct {
	ready  chan []byte
	stop   chan struct{}
	making sync.WaitGroup
}

// newSupply begins to make so many slabs.
func newSupply(slabs int) *supply {
	s := &supply{ready: make(chan []byte, supplySlabs-1), stop: make(chan struct{})}
	s.making.Go(func() {
		for range slabs {
			slab := device.AlignedBuffer(slabBytes)
			for at := 0; at < len(slab); at += format.PageSize {
				slab[at] = 0
			}
			select {
			case s.ready <- slab:
			case <-s.stop:
				device.FreeAligned(slab)
				return
			}
		}
	})
	return s
}

// take returns a slab, and does not wait for the supply. s may be nil. The caller has the pager's lock.
func (s *supply) take() []byte {
	if s != nil && len(s.ready) > 0 {
		return <-s.ready
	}
	return device.AlignedBuffer(slabBytes)
}

// end frees the slabs that were not taken.
func (s *supply) end() {
	close(s.stop)
	s.making.Wait()
	for len(s.ready) > 0 {
		device.FreeAligned(<-s.ready)
	}
}

// BeginSupply has memory for frames made ready ahead of the need until EndSupply, if more than one slab is in use. It
// is for a start, where no other goroutine uses the pager. Further calls do nothing.
func (pg *Pager) BeginSupply() {
	if pg.supply == nil && len(pg.slabs) > 1 {
		pg.supply = newSupply(pg.max/slabFrames - len(pg.slabs))
	}
}

// EndSupply frees the memory that was made ready and is not in use.
func (pg *Pager) EndSupply() {
	if pg.supply != nil {
		pg.supply.end()
		pg.supply = nil
	}
}
