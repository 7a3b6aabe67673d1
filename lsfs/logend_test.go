package lsfs

import (
	"errors"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// writeFirst writes noise(n) to block 0 of volume 1, and returns the place of its commit.
func writeFirst(t *testing.T, s *Store, seq vol.Seq, n uint64) format.Addr {
	t.Helper()
	c := newClient(t, s)
	c.must(c.write(1, seq, 0, noise(n)))
	at := commitAt(t, s, addrOf(t, s, 0))
	return format.MakeAddr(at.Segment, at.Offset)
}

// moveFirst stores block 0 of volume 1 anew, as these bytes with their checksum. Its fingerprint stays.
func moveFirst(t *testing.T, s *Store, enc dedup.Encoding, data []byte) {
	t.Helper()
	b, err := core{s}.blockAt(1, 0)
	if err == nil {
		err = core{s}.moveBlocks([]move{{bid: b.bid, old: b.e.Addr, sum: dedup.Sum(data), enc: enc, data: data}})
	}
	if err != nil {
		t.Fatal(err)
	}
}

// TestCommitOfOtherHistory: a power cut keeps a commit at the start of a segment, but not the one before. After the
// start another commit gets the number of the lost one. The kept commit is now the next by place and number, and only
// its hash says that it does not follow.
func TestCommitOfOtherHistory(t *testing.T) {
	base := newRig(t, 1, 12<<20)
	s := base.start()
	mustCreate(t, s, 1, 1)
	mustClose(t, s)

	old := base.crash(devicetest.CrashOptions{})
	s = old.start()
	lost := writeFirst(t, s, 1, 1)
	s.log.abandonSegment()
	d, off := s.segs.Locate(writeFirst(t, s, 2, 2))
	kept := make([]byte, 2*format.PageSize)
	old.disks[d.Path()].Peek(kept, off)
	mustClose(t, s)

	s = base.start()
	if at := writeFirst(t, s, 1, 3); at != lost {
		t.Fatalf("the write went to %v, not to %v", at, lost)
	}
	cut := base.crash(devicetest.CrashOptions{})
	mustClose(t, s)
	cut.disks[d.Path()].Overwrite(off, kept)
	s = cut.start()
	defer mustClose(t, s)
	mustEqualAs(t, s.Volume(1), []uint64{3}, noise)
}

// TestTornMove: a power cut keeps the record of a move, but not the bytes of its block. The block stays where it was.
func TestTornMove(t *testing.T) {
	r := newRig(t, 1, 12<<20)
	s := r.start()
	mustCreate(t, s, 1, 1)
	writeFirst(t, s, 1, 1)
	moveFirst(t, s, dedup.Raw, noise(1))
	cut := r.crash(devicetest.CrashOptions{})
	cut.spoilAt(s, addrOf(t, s, 0))
	mustClose(t, s)
	s = cut.start()
	defer mustClose(t, s)
	mustEqualAs(t, s.Volume(1), []uint64{1}, noise)
}

// TestSuperblockProvesCommit: the last commit is damaged, and so is the checkpoint that holds its write. Only the
// superblock says that the commit was durable. The store does not start without it.
func TestSuperblockProvesCommit(t *testing.T) {
	r := newRig(t, 1, 12<<20)
	s := r.start()
	mustCreate(t, s, 1, 1)
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	last := writeFirst(t, s, 1, 1)
	mustClose(t, s)
	d, _ := r.open("disk0")
	sb, err := readSuperblock(d)
	if err != nil {
		t.Fatal(err)
	}
	r.spoil(sb, sb.Root[0])
	r.spoilAt(s, last)
	s, err = Open(t.Context(), r.cfg)
	if err == nil {
		mustClose(t, s)
	}
	if _, isDamage := errors.AsType[*CorruptError](err); !isDamage {
		t.Errorf("the start without an acknowledged write: %v", err)
	}
}
