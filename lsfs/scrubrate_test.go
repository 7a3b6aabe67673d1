package lsfs

import (
	"errors"
	"math/rand/v2"
	"slices"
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
	"github.com/twinsan/twinsan/vol"
)

// parallelFlash takes 100 us for each read, however many are under way.
type parallelFlash struct{ device.Device }

func (d parallelFlash) ReadAt(p []byte, off int64) error {
	time.Sleep(100 * time.Microsecond)
	return d.Device.ReadAt(p, off)
}

// startPacedTiers starts a pool of a flash disk and a rotating one, which take their time.
func startPacedTiers(t *testing.T) *Store {
	r := newTiersOf(t, 4<<20, 1<<30, 1<<30)
	r.cfg.ScrubInterval, r.cfg.MetadataBytes = -1, 32<<20
	r.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := r.open(path)
		paced := devicetest.Pace(d)
		if path == "flash" {
			paced.Set(450<<20, 0)
			return parallelFlash{paced}, err
		}
		paced.Set(150<<20, 0)
		paced.SetSeek(8 * time.Millisecond)
		return paced, err
	}
	return r.start()
}

// overwriteAtRandom writes each block of volume 1 once, 64 at a time.
func overwriteAtRandom(c *client, seq *vol.Seq, blocks int, shift uint64) {
	for part := range slices.Chunk(rand.New(rand.NewPCG(shift, 1)).Perm(blocks), 64) {
		var writes sync.WaitGroup
		for _, no := range part {
			*seq++
			op := c.write(1, *seq, vol.BlockNo(no), noise(uint64(no)+shift))
			op.Done = func(_ *Op, err error) {
				if err != nil {
					c.tb.Error(err)
				}
				writes.Done()
			}
			writes.Add(1)
			c.s.Append(op)
		}
		c.s.Kick()
		writes.Wait()
	}
}

// TestScrubRate: a pass over blocks that were written at random does not wait for the disk once for each. The time is
// virtual.
func TestScrubRate(t *testing.T) {
	oneClient(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const blocks = 32 << 10
		s := startPacedTiers(t)
		defer mustClose(t, s)
		scrub := func(what string, least float64) {
			if err := errors.Join(core{s}.turnTheLog(), s.checkpoint(), s.checkpoint()); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			last := mustScrub(t, s)
			rate := float64(blocks*dedup.BlockSize>>20) / time.Since(began).Seconds()
			if t.Logf("%s: %.1f MiB/s", what, rate); rate < least || last.Blocks != blocks || last.Damaged > 0 {
				t.Errorf("%s: want %.0f MiB/s, and each block once: %+v", what, least, last)
			}
		}
		mustCreate(t, s, 1, blocks)
		c, seq := newClient(t, s), vol.Seq(0)
		fillNoise(c, &seq, blocks, 1)
		scrub("flash, written in order", 150)
		sealOnCapacity(s)
		scrub("rotating, written in order", 40)
		overwriteAtRandom(c, &seq, blocks, 1<<20)
		scrub("flash, written at random", 100)
		sealOnCapacity(s)
		scrub("rotating, written at random", 40)
	})
}

// sealOnCapacity moves the blocks of sealed segments from flash to sealed segments of the capacity disk.
func sealOnCapacity(s *Store) {
	k := &s.rooms().cleaner
	for _, n := range withBlocks(s, disks.Flash) {
		k.empty(n, toDemote)
	}
	k.leaveDevice(s.segs.Disks()[1])
}

// TestCommitsInFewReads: the scrub of commits does not read page by page, neither the pages of a checkpoint nor the
// unused rest of a segment. Beside hosts each read may wait for a flush.
func TestCommitsInFewReads(t *testing.T) {
	t.Parallel()
	s, disk, pages := newLeafy(t)
	c := newClient(t, s)
	for seq := range vol.Seq(2) { // the second write has a segment to itself
		c.must(c.write(1, leafy+1+seq, 0, noise(uint64(seq))))
		if err := (core{s}).turnTheLog(); err != nil {
			t.Fatal(err)
		}
	}
	for name, segment := range map[string]uint32{"pages": pages, "nearly unused": addrOf(t, s, 0).Segment()} {
		var reads atomic.Int64
		disk.Observe(func(op devicetest.Op) {
			if op.Kind == devicetest.Read {
				reads.Add(1)
			}
		})
		r, vague := core{s}.reader(format.PageSize), []remnant(nil)
		read, damaged, err := s.rooms().phases.commits.prove(r, segment, &vague)
		device.FreeAligned(r.buf)
		if err != nil || damaged > 0 || len(vague) > 0 || read < thinnedSegment*9/10 || reads.Load() > 32 {
			t.Errorf("%s: %d bytes in %d reads; %d damaged, %d vague, %v", name, read, reads.Load(), damaged,
				len(vague), err)
		}
	}
}
