package lsfs

import (
	"errors"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

// reservedRig is a pool with a reserved volume 1 and another one, 2, each as large as half of what can be used.
func reservedRig(t *testing.T) (*rig, *Store, *client, uint64) {
	t.Helper()
	r := newRig(t, 1, 48<<20)
	s := r.start()
	blocks := uint64(s.usable.Load()) / 2 / reservedBlock
	mustCreate(t, s, 1, blocks)
	mustCreate(t, s, 2, 4*blocks)
	s.Reserve(map[vol.ID]uint64{1: blocks})
	return r, s, newClient(t, s), blocks
}

// admitted writes blocks that do not compress to a volume until it is refused or the range ends, as an owner
// does: it asks first. It returns how many were written.
func admitted(t *testing.T, c *client, v vol.ID, seq *vol.Seq, start, end, seed uint64) uint64 {
	t.Helper()
	const each = 16
	for at := start; at < end; at += each {
		n := min(each, end-at)
		var data []byte
		for i := range n {
			data = append(data, noise(seed<<32+at+i+1)...)
		}
		op := c.write(v, *seq+1, vol.BlockNo(at), data)
		if !c.s.Volume(v).Admit(op.Start, op.Blocks) {
			for i := range op.Pinned {
				if op.Pinned[i] != 0 {
					c.s.Unpin(op.Pinned[i])
				}
			}
			return at - start
		}
		*seq++
		c.must(op)
	}
	return end - start
}

// TestReserveKeepsRoom: whatever another volume writes, first and between, all of the reserved one can be
// written, twice over, after a restart too.
func TestReserveKeepsRoom(t *testing.T) {
	oneClient(t)
	r, s, c, blocks := reservedRig(t)
	one, two := vol.Seq(0), vol.Seq(0)
	others := admitted(t, c, 2, &two, 0, 4*blocks, 2)
	if others < blocks/2 || blocks*5/4 < others {
		t.Errorf("the other volume wrote %d blocks, about %d are for it", others, blocks)
	}
	if n := admitted(t, c, 1, &one, 0, blocks/2, 1); n != blocks/2 {
		t.Fatalf("the reserved volume was refused after %d of %d blocks", n, blocks)
	}
	mustClose(t, s)
	s = r.start()
	defer func() { mustClose(t, s) }()
	s.Reserve(map[vol.ID]uint64{1: blocks})
	c = newClient(t, s)
	if more := admitted(t, c, 2, &two, others, 4*blocks, 2); more > blocks/8 {
		t.Errorf("the other volume wrote %d blocks more, beyond its share", more)
	}
	for seed := range uint64(2) {
		if n := admitted(t, c, 1, &one, 0, blocks, 5+seed); n != blocks {
			t.Fatalf("round %d: the reserved volume was refused after %d of %d blocks", seed, n, blocks)
		}
	}
	s.Reserve(nil)
	if s.Room().Kept != 0 {
		t.Error("room is kept for nobody")
	}
}

// TestReserveAgainstDuplicates: another volume that names the blocks of the reserved one takes them along
// when that is overwritten, so it needs room for them.
func TestReserveAgainstDuplicates(t *testing.T) {
	oneClient(t)
	_, s, c, blocks := reservedRig(t)
	defer func() { mustClose(t, s) }()
	one, two := vol.Seq(0), vol.Seq(0)
	if n := admitted(t, c, 1, &one, 0, blocks, 1); n != blocks {
		t.Fatalf("refused after %d of %d blocks", n, blocks)
	}
	admitted(t, c, 2, &two, 0, blocks, 1) // the same blocks
	admitted(t, c, 2, &two, blocks, 4*blocks, 3)
	if n := admitted(t, c, 1, &one, 0, blocks, 4); n != blocks {
		t.Errorf("the reserved volume was refused after %d of %d blocks", n, blocks)
	}
}

// TestReserveAndSnapshots: a snapshot of a reserved volume is refused when the volume could not be overwritten
// beside it, and otherwise it can be, whatever others do.
func TestReserveAndSnapshots(t *testing.T) {
	oneClient(t)
	_, s, c, blocks := reservedRig(t)
	defer func() { mustClose(t, s) }()
	one, two := vol.Seq(0), vol.Seq(0)
	take := func(id vol.ID) error {
		if err := s.Volume(1).AdmitSnapshot(); err != nil {
			return err
		}
		one++
		c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: one}, Snapshot: id})
		return nil
	}
	admitted(t, c, 1, &one, 0, blocks/2, 1)
	if err := take(10); err != nil {
		t.Fatalf("there is room for half of it: %v", err)
	}
	admitted(t, c, 2, &two, 0, 4*blocks, 2)
	if n := admitted(t, c, 1, &one, 0, blocks, 3); n != blocks {
		t.Errorf("beside a snapshot the reserved volume was refused after %d of %d blocks", n, blocks)
	}
	if err := take(11); !errors.Is(err, ErrNoSpace) {
		t.Errorf("a snapshot that takes the reserved room: %v", err)
	}
}

// TestReserveTakes: ReserveTakes tells beforehand how much room a reservation will take.
func TestReserveTakes(t *testing.T) {
	_, s, c, blocks := reservedRig(t)
	defer func() { mustClose(t, s) }()
	if got, want := s.Room().Kept, int64(blocks)*reservedBlock; got != want {
		t.Errorf("%d bytes are kept for an empty volume, want %d", got, want)
	}
	two := vol.Seq(0)
	admitted(t, c, 2, &two, 0, 100, 2)
	for _, test := range []struct {
		id     vol.ID
		blocks uint64
		want   int64
	}{{1, blocks, 0}, {1, blocks + 10, 10 * reservedBlock}, {3, 50, 50 * reservedBlock},
		{2, 100, 0}, {2, 130, 30 * reservedBlock}} {
		if got := s.ReserveTakes(map[vol.ID]uint64{test.id: test.blocks, 9: 1})[test.id]; got != test.want {
			t.Errorf("%d blocks of volume %d take %d bytes, want %d", test.blocks, test.id, got, test.want)
		}
	}
}

// Blocks that a rollback has left behind may be anybody's. Until they are freed the pool keeps all that is reserved.
func TestReservedAfterRollback(t *testing.T) {
	_, s, c, blocks := reservedRig(t)
	defer func() { mustClose(t, s) }()
	one := vol.Seq(0)
	admitted(t, c, 1, &one, 0, 100, 2)
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.keptLocked()
	s.volumes[1].setOld([]lead{{}})
	if got, all := s.keptLocked(), int64(blocks)*reservedBlock; before >= all || got != all {
		t.Errorf("%d bytes are kept before and %d after it, of %d", before, got, all)
	}
	s.volumes[1].setOld(nil)
}

// TestReserveAndQueue: overwrites of a reserved volume that wait in the queue do not use up its room.
func TestReserveAndQueue(t *testing.T) {
	oneClient(t)
	_, s, c, blocks := reservedRig(t)
	defer func() { mustClose(t, s) }()
	one, two := vol.Seq(0), vol.Seq(0)
	admitted(t, c, 2, &two, 0, 4*blocks, 2)
	admitted(t, c, 1, &one, 0, blocks-1, 1)
	last := c.write(1, one+1, vol.BlockNo(blocks-1), noise(0))
	s.waiting.Add(4 << 20)
	if !s.Volume(1).Admit(last.Start, last.Blocks) {
		t.Error("the first write of a block is refused")
	}
	s.usable.Add(-2 << 20) // as after the loss of a disk
	if s.Volume(1).Admit(last.Start, last.Blocks) {
		t.Error("a pool that has lost the room admits it too")
	}
	s.waiting.Add(-4 << 20)
}
