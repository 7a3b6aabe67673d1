package lsfs

import (
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/cache"
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// l2 is the second level of the cache. It keeps blocks that the RAM cache evicts after they were used, on a flash
// device of its own. It pays only where the pool's devices are slower than that flash.
//
// Blocks are looked up by the fingerprint in their identity. Each block that is read from flash is hashed and compared
// with this fingerprint, so any fault of an entry is only a miss. An identity that was freed or reused has another
// fingerprint and never finds the old block. A device error turns the second level off and has no other effect.
type l2 struct {
	core  l2Store
	segs  *disks.Segments
	reads flashReads
	cfg   *L2Config
	key   dedup.Key
	news  news

	dev     device.Device
	flash   *cache.Flash // nil: there is none
	spill   *cache.Spill
	failure atomic.Pointer[error]
}

// l2Store is what the second level needs of the store.
type l2Store interface {
	// peek calls f under the read lock with the entry of an identity, if it is alive and in RAM.
	peek(b BID, f func(entry []byte))
}

const (
	// spillBlocks is how many evicted blocks can wait to be written to flash: 8 MiB.
	spillBlocks = 2048
)

// start opens the second level, if one is configured, and returns whether there is one. After an error the pool opens
// without it.
func (l *l2) start(c l2Store, s *Store) bool {
	l.core, l.segs, l.reads, l.cfg, l.key, l.news = c, s.segs, s.flash, &s.cfg.L2, s.cfg.Key, s.news
	if l.cfg.Path == "" {
		return false
	}
	if err := l.open(s.id, s.l1); err != nil {
		l.free()
		l.off(err)
		return false
	}
	return true
}

func (l *l2) open(pool [16]byte, ram *cache.Cache) error {
	c := l.cfg
	d, err := c.Open(c.Path)
	if errors.Is(err, os.ErrNotExist) && c.Bytes > 0 {
		if err = device.Create(c.Path, c.Bytes); err == nil {
			d, err = c.Open(c.Path)
		}
	}
	if err != nil {
		return err
	}
	l.dev = d
	if err = mustBeSpare(d); err != nil {
		return err
	}
	if l.flash, err = cache.OpenFlash(d, pool, l.off); err != nil {
		return err
	}
	if l.spill, err = cache.NewSpill(spillBlocks); err != nil {
		return err
	}
	return ram.SpillTo(l.spill, l.flash.Stats().Capacity/cache.BlockSize)
}

// mustBeSpare refuses a device that is neither a cache nor as empty as a new disk of the pool has to be. A blank first
// page proves nothing: btrfs, ZFS and members of a RAID have one. And after a boot the path may name another disk.
func mustBeSpare(d device.Device) error {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	if err := d.ReadAt(page, 0); err != nil || cache.IsFlash(page) {
		return err
	}
	err := disks.MustBeEmpty(d)
	if errors.Is(err, disks.ErrInUse) {
		return fmt.Errorf("%w; name the right device in store.l2, or clear this one with wipefs --all, and its first "+
			"MiB with dd", err)
	}
	return err
}

// off reports, once, that the second level is off. Any goroutine may call it.
func (l *l2) off(err error) {
	l.news.Warn("second level cache is off", "device", l.cfg.Path, "err", err)
	l.news.event(Event{Code: "l2-off",
		Text: fmt.Sprintf("the flash cache %s is off, reads go to the pool's devices: %v",
			l.cfg.Path, err), Err: err})
	l.failure.CompareAndSwap(nil, &err)
}

// free closes the device and frees the memory. No reads are running any more.
func (l *l2) free() {
	if l.flash != nil {
		if err := l.flash.Close(); err != nil {
			l.news.Warn("close the flash cache", "device", l.cfg.Path, "err", err)
		}
	}
	if l.dev != nil {
		if err := l.dev.Close(); err != nil {
			l.news.Warn("close device", "device", l.cfg.Path, "err", err)
		}
	}
	if l.spill != nil {
		_ = l.spill.Close()
	}
	l.flash, l.dev, l.spill = nil, nil, nil
}

// loop warms the second level up, and then writes evicted blocks to it at a bounded rate. The spill drops blocks that
// come faster.
func (l *l2) loop(stop <-chan struct{}) {
	l.flash.Warm(stop)
	block := device.AlignedBuffer(dedup.BlockSize)
	defer device.FreeAligned(block)
	pause := time.NewTimer(0)
	defer pause.Stop()
	<-pause.C
	cost := time.Duration(dedup.BlockSize) * time.Second / time.Duration(l.cfg.Rate)
	due := time.Now() // when the bounded rate allows the next write
	var key cache.Key
	take := false
	look := func(e []byte) { // made once, so that a block costs no allocation
		if take = l.helps(format.EntryAddr(e)); take {
			key = cache.Key(e[:32])
		}
	}
	for {
		select {
		case <-stop:
			return
		case <-l.spill.Wake():
		}
		for {
			bid, ok := l.spill.Take(block)
			if !ok {
				break
			}
			// The block may be dead by now. But while the store is open, its identity never names another block.
			take = false
			l.core.peek(BID(bid), look)
			if !take || l.flash.Contains(&key) {
				continue
			}
			l.flash.Add(&key, block)
			now := time.Now()
			if early := now.Add(-time.Second); due.Before(early) {
				due = early // idle times give credit for a second
			}
			if due = due.Add(cost); due.Sub(now) > 10*time.Millisecond {
				pause.Reset(due.Sub(now))
				select {
				case <-stop:
					return
				case <-pause.C:
				}
			}
		}
	}
}

// helps says whether a block belongs into the second level: where the pool has devices of both classes, only blocks on
// capacity do.
func (l *l2) helps(at format.Addr) bool {
	m := l.segs.DiskOf(at.Segment())
	return m != nil && (!l.segs.Tiered() || m.Class == disks.Capacity)
}

// serve reads the blocks that flash has and returns the others. It changes the order of blocks.
func (l2 *l2) serve(rc *readContext, blocks []located) []located {
	f := l2.flash
	if rc.reducer == nil {
		rc.reducer = dedup.NewReducer(l2.key)
	}
	rc.batch = rc.batch[:0]
	n := 0 // blocks that flash has; they are moved to the front
	for i := range blocks {
		if !l2.helps(blocks[i].e.Addr) {
			continue
		}
		off, ok := f.Lookup((*cache.Key)(&blocks[i].e.Fingerprint))
		if !ok {
			continue
		}
		blocks[n], blocks[i] = blocks[i], blocks[n]
		l := &blocks[n]
		r := &rc.runs[n]
		l.at, l.direct = n*dedup.BlockSize, rc.to.whole != nil && !rc.ahead
		if l.direct {
			l.at = l.index * dedup.BlockSize
			r.P = rc.to.whole[l.at : l.at+dedup.BlockSize]
		} else {
			r.P = rc.buf[l.at : l.at+dedup.BlockSize]
		}
		r.Device, r.Off = l2.dev, off
		rc.batch = append(rc.batch, r)
		n++
	}
	if n == 0 {
		return blocks
	}
	_ = l2.reads.read(rc.batch)
	left := 0
	for i := range n {
		l, r := &blocks[i], &rc.runs[i]
		if r.Err != nil {
			f.Fail(r.Err)
		} else if rc.reducer.Fingerprint(r.P) == l.e.Fingerprint {
			// CHECKED: the content has the fingerprint that the identity names.
			rc.deliverPlain(l, r.P)
			continue
		} else {
			f.Forget((*cache.Key)(&l.e.Fingerprint), r.Off)
		}
		blocks[left], blocks[i] = blocks[i], blocks[left]
		left++
	}
	// Now blocks[:left] have failed, blocks[left:n] are served, and flash does not have blocks[n:]. The first and the
	// last are returned.
	for i := n; i < len(blocks); i++ {
		blocks[left], blocks[i] = blocks[i], blocks[left]
		left++
	}
	return blocks[:left]
}

// L2Stats describes the second level of the cache.
type L2Stats struct {
	Path string // empty: none is configured
	cache.FlashStats
	Dropped int64 // blocks that came faster than flash is written
	Failure error // why it is off
}

func (l *l2) stats() (st L2Stats) {
	if l.cfg == nil {
		return st // the store is not open yet
	}
	st.Path = l.cfg.Path
	if p := l.failure.Load(); p != nil {
		st.Failure = *p
	}
	if l.flash != nil {
		st.FlashStats, st.Dropped = l.flash.Stats(), l.spill.Dropped()
	}
	return st
}
