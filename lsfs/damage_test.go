package lsfs

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestCheckpointAfterDamage: a read meets damage that is wider than the read. A few seconds later a start no longer
// needs the damaged place.
func TestCheckpointAfterDamage(t *testing.T) {
	const blocks = 40
	page := func(read func(*testing.T, *Store)) func(*testing.T, *rig, *Store) {
		return func(t *testing.T, r *rig, s *Store) {
			if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
				t.Fatal(err)
			}
			forgetPages(s)
			at := s.pg.Entry(s.Volume(1).mapTree.Top).Addr
			_, off := s.segs.Locate(at)
			r.disks["disk0"].FlipBit(off, 3)
			read(t, s)
			r.spoilParity(s, at)
		}
	}
	for name, meet := range map[string]func(*testing.T, *rig, *Store){
		"a block and the header of its commit": func(t *testing.T, r *rig, s *Store) {
			at := addrOf(t, s, 0)
			_, off := s.segs.Locate(at - format.PageSize)
			r.disks["disk0"].Overwrite(off, make([]byte, 2*format.PageSize))
			var damage *CorruptError
			if err := s.Volume(1).Read(t.Context(), 0, make([]byte, dedup.BlockSize)); !errors.As(err, &damage) {
				t.Fatalf("the damaged block: %v", err)
			}
			intact, _ := newClient(t, s).reduce(noiseAt(0), false)
			if err := s.Volume(1).Repair(t.Context(), 0, intact); err != nil {
				t.Fatal(err)
			}
		},
		"a page, and then its parity": page(func(t *testing.T, s *Store) { mustRead(t, s.Volume(1), blocks, noiseAt) }),
		"the same in a walk of the maps": page(func(t *testing.T, s *Store) {
			if len(placesOf(t, s, 1)) != 1 {
				t.Fatal("the walk has not read the page")
			}
		}),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, 1, 16<<20)
				s := r.start()
				mustCreate(t, s, 1, blocks)
				fillNoise(newClient(t, s), new(vol.Seq), blocks, 1)
				meet(t, r, s)
				time.Sleep(3 * time.Second)
				after := r.crash(devicetest.CrashOptions{})
				mustClose(t, s)
				s = after.start()
				defer mustClose(t, s)
				mustRead(t, s.Volume(1), blocks, noiseAt)
			})
		})
	}
}

// TestDamageEverywhere: a host that writes much meets damage each second. That costs a checkpoint for each interval.
func TestDamageEverywhere(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const blocks, intervals = 16, 3
		r := newRig(t, 1, 256<<20)
		s := r.start()
		defer mustClose(t, s)
		mustCreate(t, s, 1, blocks)
		c, seq := newClient(t, s), vol.Seq(0)
		for end := time.Now().Add(intervals * s.cfg.CheckpointInterval); time.Now().Before(end); time.Sleep(time.Second) {
			fillNoise(c, &seq, blocks, uint64(seq)*blocks+1)
			_, off := s.segs.Locate(addrOf(t, s, 0))
			r.disks["disk0"].FlipBit(off, 3)
			if err := s.Volume(1).Read(t.Context(), 0, make([]byte, dedup.BlockSize)); err == nil {
				t.Fatal("the damage is not met")
			}
		}
		if n := s.Checkpoints(); n != intervals {
			t.Errorf("%d checkpoints in %d intervals", n, intervals)
		}
	})
}

// TestRepairTakesOnlyTheBlock: whatever another node sends, a damaged block is replaced by its own content only.
func TestRepairTakesOnlyTheBlock(t *testing.T) {
	r := newRig(t, 1, 16<<20)
	s := r.start()
	defer mustClose(t, s)
	v, c := mustCreate(t, s, 1, 1), newClient(t, s)
	c.must(c.write(1, 1, 0, noise(1)))
	_, off := s.segs.Locate(addrOf(t, s, 0))
	r.disks["disk0"].FlipBit(off, 3)
	intact, _ := c.reduce(noise(1), false)
	other, _ := c.reduce(noise(2), false)
	for name, change := range map[string]func(*dedup.Block){
		"wrong checksum":  func(b *dedup.Block) { b.Sum++ },
		"other content":   func(b *dedup.Block) { b.Data, b.Sum = other.Data, other.Sum },
		"no such content": func(b *dedup.Block) { b.Encoding, b.Data, b.Sum = dedup.S2, b.Data[:99], dedup.Sum(b.Data[:99]) },
		"lost there too":  func(b *dedup.Block) { *b = dedup.LostBlock(b.Fingerprint) },
	} {
		b := intact
		change(&b)
		if err := v.Repair(t.Context(), 0, b); !errors.Is(err, ErrInvalidOp) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := v.Repair(t.Context(), 0, other); err != nil || s.stats.damage.repairs.Load() != 0 {
		t.Errorf("the repair of a block that was overwritten meanwhile: %v", err)
	}
	if err := v.Repair(t.Context(), 0, intact); err != nil {
		t.Fatal(err)
	}
	mustRead(t, v, 1, func(uint64) []byte { return noise(1) })
}

// TestBadSectorInLongRead: one I/O reads many blocks and the gaps between them, and fails as a whole for a bad sector.
// Only the blocks on that sector count as damaged. When these are repaired, the read succeeds.
func TestBadSectorInLongRead(t *testing.T) {
	oneClient(t)
	eachSeed(t, 40, func(t *testing.T, seed uint64) {
		rng := testRand(seed)
		r, s, intact := mixedPool(t, seed, rng)
		defer mustClose(t, s)
		bad := addrOf(t, s, vol.BlockNo(rng.IntN(mixedBlocks))) &^ (format.PageSize - 1)
		if rng.IntN(2) == 0 {
			bad = format.MakeAddr(bad.Segment(), commitAt(t, s, bad).Offset)
		}
		_, off := s.segs.Locate(bad)
		r.disks["disk0"].FailRange(devicetest.Read, off, off+format.PageSize, nil)
		got := device.AlignedBuffer(mixedBlocks * dedup.BlockSize)
		defer device.FreeAligned(got)
		for range mixedBlocks {
			var damage *CorruptError
			if err := s.Volume(1).Read(t.Context(), 0, got); !errors.As(err, &damage) {
				break
			}
			l, err := core{s}.blockAt(1, damage.Block)
			if err != nil || bad+format.PageSize <= l.e.Addr || l.e.Addr+format.Addr(l.e.Len) <= bad {
				t.Fatalf("the sector at %x is bad, and the read says: %v (%v)", bad, damage, err)
			}
			if err := s.Volume(1).Repair(t.Context(), damage.Block, intact[damage.Fingerprint]); err != nil {
				t.Fatal(err)
			}
		}
		for i := range uint64(mixedBlocks) {
			if !bytes.Equal(got[i*dedup.BlockSize:][:dedup.BlockSize], mixedBlock(i)) {
				t.Fatalf("block %d is not what was written", i)
			}
		}
	})
}
