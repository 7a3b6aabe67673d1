package lsfs

import (
	"testing"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// liveSegment returns a segment that holds live blocks.
func liveSegment(s *Store) uint32 {
	for n, seg := range s.segs.Scan() {
		if seg.Live() > 0 {
			return n
		}
	}
	return format.NoSegment
}

// lastCommit returns the address of the last commit in a segment.
func lastCommit(s *Store, n uint32) format.Addr {
	k := core{s}.reader(format.PageSize)
	defer device.FreeAligned(k.buf)
	var c format.Commit
	last := uint32(0)
	for off := uint32(0); off < s.segs.Bytes; off += c.Total {
		if ok, _ := k.header(n, off, &c); !ok {
			break
		}
		last = off
	}
	return format.MakeAddr(n, last)
}

// TestLastCommitDamaged damages the last commit of a segment: no later one there shows that it is missing. The damage
// is reported, by a scrub or by the cleaner, and a scrub moves all that is live out of the segment.
func TestLastCommitDamaged(t *testing.T) {
	// Each of these seals a segment whose last commit holds something live.
	written := func(t *testing.T, s *Store) uint32 {
		if err := (core{s}).turnTheLog(); err != nil {
			t.Fatal(err)
		}
		return liveSegment(s)
	}
	moved := func(t *testing.T, s *Store) uint32 {
		written(t, s)
		chill(s, 1, false)
		return liveSegment(s)
	}
	root := func(t *testing.T, s *Store) uint32 {
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		s.segs.Change(s.ckpt.out.seal)
		return s.ckpt.rootAt[0].Addr.Segment()
	}
	const blocks, header, records = 20, 0, format.CommitHeaderSize
	for _, c := range []struct {
		name    string
		seal    func(*testing.T, *Store) uint32
		off     format.Addr
		cleaner bool // it comes before the scrub
	}{
		{"header of written blocks, cleaner", written, header, true},
		{"records of written blocks, cleaner", written, records, true},
		{"records of written blocks, scrub", written, records, false},
		{"header of moved blocks, cleaner", moved, header, true},
		{"records of moved blocks, cleaner", moved, records, true},
		{"records of moved blocks, scrub", moved, records, false},
		{"header of a root, scrub", root, header, false},
		{"records of a root, scrub", root, records, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t, 1, 16<<20)
			r.cfg.ScrubInterval = -1
			s := r.start()
			defer mustClose(t, s)
			mustCreate(t, s, 1, blocks)
			fillNoise(newClient(t, s), new(vol.Seq), blocks, 1)
			n := c.seal(t, s)
			d, off := s.segs.Locate(lastCommit(s, n) + c.off)
			r.disks[d.Path()].FlipBit(off, 3)
			if c.cleaner {
				s.rooms().cleaner.empty(n, toClean)
			} else {
				mustScrub(t, s)
			}
			if s.stats.damage.checksums.Load() == 0 {
				t.Error("the damage is not reported")
			}
			mustScrub(t, s)
			s.segs.Inspect(func() {
				if used := s.segs.At(n).Used(); used != 0 {
					t.Errorf("%d bytes stay in the segment", used)
				}
			})
			mustRead(t, s.Volume(1), blocks, func(i uint64) []byte { return noise(i + 1) })
		})
	}
}
