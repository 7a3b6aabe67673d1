package lsfs

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// spindle reads blocks from one capacity disk. Requests with several reads take turns for a few places, so that a short
// request waits only for a few seeks.
type spindle struct {
	disk   *disks.Disk
	pool   *device.ReadPool
	places chan struct{}
	spans  chan []byte // free buffers; nil: it is made at first use

	probed atomic.Pointer[time.Time]
	solid  atomic.Bool // the last probe found no seeks
}

const (
	// seeksMax is the number of places at a disk: enough for the disk to choose short seeks.
	seeksMax = 16
	// A span is one read in place of several, with the gaps between them. Reading spanGap takes about half of a turn.
	// With spansMax, the disk reads one span while the other is copied.
	spanGap, spanBytes, spansMax = 512 << 10, 2 << 20, 2
)

func newSpindle(d *disks.Disk, pool *device.ReadPool) *spindle {
	s := &spindle{disk: d, pool: pool, places: make(chan struct{}, seeksMax), spans: make(chan []byte, spansMax)}
	for range spansMax {
		s.spans <- nil
	}
	return s
}

// submit starts reads, each when it has a place. reading counts them until they end.
func (s *spindle) submit(reads []*device.Read, reading *sync.WaitGroup) {
	done := func(*device.Read) {
		<-s.places
		reading.Done()
	}
	reading.Add(len(reads))
	for _, r := range reads {
		s.places <- struct{}{}
		r.Done = done
		s.pool.Submit(r)
	}
}

// submitInSpans is submit for ascending reads. Where they are near each other on a rotating disk, it reads spans.
func (s *spindle) submitInSpans(segs *disks.Segments, reads []*device.Read, reading *sync.WaitGroup) {
	for len(reads) > 0 {
		n := 1
		for n < len(reads) && reads[n].Off-endOf(reads[n-1]) <= spanGap && endOf(reads[n])-reads[0].Off <= spanBytes {
			n++
		}
		// A span may fail for a bad sector in a gap.
		if n == 1 || !s.rotates(segs) || s.readSpan(reads[:n]) != nil {
			s.submit(reads[:n], reading)
		}
		reads = reads[n:]
	}
}

func endOf(r *device.Read) int64 { return r.Off + int64(len(r.P)) }

// readSpan performs reads as one.
func (s *spindle) readSpan(reads []*device.Read) error {
	buf := <-s.spans
	if buf == nil {
		buf = device.AlignedBuffer(spanBytes)
	}
	s.places <- struct{}{}
	defer func() {
		<-s.places
		s.spans <- buf
	}()
	start := reads[0].Off
	if err := s.pool.ReadAt(s.disk, buf[:endOf(reads[len(reads)-1])-start], start); err != nil {
		return err
	}
	for _, r := range reads {
		copy(r.P, buf[r.Off-start:])
		r.Err = nil
	}
	return nil
}

const (
	// A disk rotates unless most of probeReads at random places take less than seekMin. That holds for probeEvery.
	probeReads, seekMin, probeEvery = 5, time.Millisecond, time.Minute
	// probeTries bounds the search for segments with data: a thin disk answers for the others without a seek.
	probeTries = 1000
)

// rotates says whether the disk needs seeks. Its class does not tell: virtual disks and RAID controllers often claim to
// rotate, and slow flash may be of that class too. One caller at a time probes the disk; the others do not wait.
func (s *spindle) rotates(segs *disks.Segments) bool {
	last, now := s.probed.Load(), time.Now()
	if (last == nil || probeEvery <= now.Sub(*last)) && s.probed.CompareAndSwap(last, &now) {
		s.solid.Store(probeReads/2 < s.quickReads(segs))
	}
	return !s.solid.Load()
}

// quickReads probes the disk, and counts the reads that took no seek.
func (s *spindle) quickReads(segs *disks.Segments) (quick int) {
	page := device.AlignedBuffer(format.PageSize)
	defer device.FreeAligned(page)
	for range probeReads {
		a := s.anyPage(segs)
		if a == 0 {
			return probeReads // next to nothing is stored there
		}
		d, off := segs.Locate(a)
		began := time.Now()
		if s.pool.ReadAt(d, page, off) == nil && time.Since(began) < seekMin {
			quick++
		}
		segs.LetGo(a)
	}
	return quick
}

// anyPage returns a random page of a segment with data, and holds that segment; 0: it found none.
func (s *spindle) anyPage(segs *disks.Segments) (a format.Addr) {
	d := s.disk
	segs.Inspect(func() {
		for range probeTries {
			if n := d.First + rand.Uint32N(d.End()-d.First); segs.DiskOf(n) == d && segs.At(n).Live() > 0 {
				a = format.MakeAddr(n, (1+rand.Uint32N(uint32(segs.Bytes)/format.PageSize-1))*format.PageSize)
				segs.Hold(a)
				return
			}
		}
	})
	return a
}

// close frees the buffers. No read is under way.
func (s *spindle) close() {
	for range spansMax {
		device.FreeAligned(<-s.spans)
	}
}
