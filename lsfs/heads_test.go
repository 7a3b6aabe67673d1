package lsfs

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// sharedDisk is a pool in virtual time whose capacity disk has to serve movers and hosts. The first of the volume's
// segments is on that disk, and the others are on flash.
type sharedDisk struct {
	*rig
	s       *Store
	v       *Volume
	core    watchedMoves
	onFlash []uint32
	longest atomic.Int64 // of the transfers of the capacity disk
}

const (
	sharedSegment = 8 << 20
	sharedBlocks  = 4*sharedSegment/dedup.BlockSize + 100
)

// startSharedDisk opens the pool. Its capacity disk transfers 150 MiB/s.
func startSharedDisk(t *testing.T, seek time.Duration) *sharedDisk {
	p := &sharedDisk{rig: newTiersOf(t, sharedSegment, 32*sharedSegment, 16*sharedSegment)}
	p.cfg.ScrubInterval, p.cfg.ReadAhead, p.cfg.L1Bytes = -1, -1, 1<<20
	p.cfg.CheckpointInterval, p.cfg.CheckpointBytes = time.Hour, 1<<30
	p.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := p.open(path)
		if path == "flash" {
			return d, err
		}
		paced := devicetest.Pace(d)
		paced.Set(150<<20, seek)
		paced.SetSeek(seek)
		return measuredDisk{paced, &p.longest}, err
	}
	p.s = p.start()
	p.v, _ = poured(t, p.s, sharedBlocks)
	m := &p.s.rooms().cleaner.mover
	release := holdMovers(p.s)
	p.core = watchedMoves{moverStore: m.core, pool: p}
	m.core = &p.core
	release()
	p.onFlash = withBlocks(p.s, disks.Flash)
	p.demote(toDemote)
	return p
}

// demote moves the next segment to the capacity disk.
func (p *sharedDisk) demote(why purpose) {
	emptyByCrew(p.s, p.onFlash[:1], why)
	p.onFlash = p.onFlash[1:]
}

// besideReads runs work while so many reads are under way at the capacity disk, and returns the time of the work.
func (p *sharedDisk) besideReads(readers int, work func()) time.Duration {
	var stop atomic.Bool
	var reading sync.WaitGroup
	d := p.s.segs.Disks()[1]
	for i := range readers {
		reading.Go(func() {
			page, rng := device.AlignedBuffer(format.PageSize), rand.New(rand.NewPCG(1, uint64(i)))
			defer device.FreeAligned(page)
			for !stop.Load() {
				_ = d.ReadAt(page, d.Size()/2+rng.Int64N(1000)*format.PageSize)
			}
		})
	}
	defer reading.Wait()
	defer stop.Store(true)
	synctest.Wait()
	p.longest.Store(0)
	began := time.Now()
	work()
	return time.Since(began)
}

// watchedMoves is the store as its movers see it.
type watchedMoves struct {
	moverStore
	pool    *sharedDisk
	entries int // if positive, the block with this number has an identity that cannot be read
}

func (w *watchedMoves) entry(b BID, e *format.Entry, f func()) (alive bool, err error) {
	if w.entries--; w.entries == 0 {
		return false, format.ErrInvalid
	}
	return w.moverStore.entry(b, e, f)
}

// moveBlocks checks DURABLE: the last of the blocks is at its new place, even after a power cut.
func (w *watchedMoves) moveBlocks(moves []move) error {
	p, last, block := w.pool, moves[len(moves)-1], device.AlignedBuffer(dedup.BlockSize)
	defer device.FreeAligned(block)
	_, off := p.s.segs.Locate(last.at)
	if err := p.disks["capacity"].Crash(devicetest.CrashOptions{}).ReadAt(block, off); dedup.Sum(block) != last.sum {
		p.tb.Errorf("the log names a block that is not durable: %v", err)
	}
	return w.moverStore.moveBlocks(moves)
}

// measuredDisk notes its longest transfer.
type measuredDisk struct {
	device.Device
	longest *atomic.Int64
}

func (d measuredDisk) note(p []byte) {
	for was := d.longest.Load(); was < int64(len(p)) && !d.longest.CompareAndSwap(was, int64(len(p))); {
		was = d.longest.Load()
	}
}

func (d measuredDisk) ReadAt(p []byte, off int64) error {
	d.note(p)
	return d.Device.ReadAt(p, off)
}

func (d measuredDisk) WriteAt(p []byte, off int64) error {
	d.note(p)
	return d.Device.WriteAt(p, off)
}

// TestMoverSharesDisk: a mover in a hurry waits for the reads at a rotating disk a few times for each segment, and not
// for each MiB. Its transfers take no longer than those reads.
func TestMoverSharesDisk(t *testing.T) {
	const seek = 8 * time.Millisecond
	const unmapped = 500 // blocks of the segment, so that its last write is shorter than the others
	for _, tt := range []struct {
		name    string
		seek    time.Duration
		readers int
		why     purpose
		mib     int64 // of the longest transfer
		waits   int   // for all readers, at most; 0: any number
	}{
		{"many reads", seek, 32, toKeepUp, 8, 11}, // 5 of them are the probe for seeks
		{"a few reads", seek, 3, toKeepUp, 3, 0},
		{"one read", seek, 1, toKeepUp, 1, 0},
		{"no hurry", seek, 32, toClean, 1, 0},
		{"no seeks", 0, 8, toKeepUp, 1, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			oneClient(t)
			synctest.Test(t, func(t *testing.T) {
				p := startSharedDisk(t, tt.seek)
				p.demote(toDemote)
				unmapNext(t, p.s, 0, unmapped)
				victim := withBlocks(p.s, disks.Capacity)[:1]
				took := p.besideReads(tt.readers, func() { emptyByCrew(p.s, victim, tt.why) })
				if got := p.longest.Load(); (got+1<<20-1)>>20 != tt.mib {
					t.Errorf("the longest transfer has %d bytes, want %d MiB", got, tt.mib)
				}
				if most := time.Duration(tt.waits*tt.readers) * seek; 0 < most && most < took {
					t.Errorf("a segment took %v, want %v at most", took, most)
				}
				mustRead(t, p.v, sharedBlocks, func(i uint64) []byte {
					if i < unmapped {
						return make([]byte, dedup.BlockSize)
					}
					return noise(i)
				})
				mustClose(t, p.s)
			})
		})
	}
}

// TestLongReadMeetsBadSector: only the MiB with the bad sector is read page by page, and the other blocks move.
func TestLongReadMeetsBadSector(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		p := startSharedDisk(t, 8*time.Millisecond)
		p.demote(toDemote)
		victim := withBlocks(p.s, disks.Capacity)[:1]
		_, bad := p.s.segs.Locate(format.MakeAddr(victim[0], sharedSegment/2+100*format.PageSize))
		p.disks["capacity"].FailRange(devicetest.Read, bad, bad+format.PageSize, nil)
		const readers = 8
		took := p.besideReads(readers, func() { emptyByCrew(p.s, victim, toKeepUp) })
		if most := 2 * partPages * (readers + 1) * 8 * time.Millisecond; most < took {
			t.Errorf("the segment took %v, want %v at most", took, most)
		}
		p.s.segs.Inspect(func() {
			if live := p.s.segs.At(victim[0]).Live(); live != dedup.BlockSize {
				t.Errorf("%d bytes have stayed, want one block", live)
			}
		})
		mustClose(t, p.s)
	})
}

// TestJoinedCommitsAfterError: a mover that fails between two long writes leaves no gap in its open segment.
func TestJoinedCommitsAfterError(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		p := startSharedDisk(t, 8*time.Millisecond)
		m := &p.s.rooms().cleaner.mover
		p.core.entries = 800
		p.besideReads(16, func() { p.demote(toMakeWay) })
		out := &m.out[coldStreams]
		buf := make([]byte, out.offset)
		if d, off := p.s.segs.Locate(format.MakeAddr(out.segment, 0)); d.ReadAt(buf, off) != nil {
			t.Fatal("the open segment cannot be read")
		}
		var h format.Commit
		for at := uint32(0); at < out.offset; at += h.Total {
			if err := format.ParseCommit(buf[at:], &h, m.pool, out.segment, at, sharedSegment); err != nil {
				t.Fatalf("no commit at %d of %d bytes: %v", at, out.offset, err)
			}
		}
		if out.offset < 2*cleanStage {
			t.Errorf("the mover failed after %d bytes, before it joined any commits", out.offset)
		}
		mustRead(t, p.v, sharedBlocks, noise)
		mustClose(t, p.s)
	})
}
