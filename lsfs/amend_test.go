package lsfs

import (
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
)

// newAmendedPool is a pool without patches whose checkpoints make amendments, however small its directory is.
func newAmendedPool(t *testing.T, rootVersion uint32) *patchedPool {
	x := newPatchedPool(t, rootVersion)
	x.few = shipped
	x.few.amend = 1
	x.powerCut()
	x.s.pg.Patches.Limit(0)
	return x
}

// amendmentsOf counts the amendments of the newest root.
func amendmentsOf(s *Store) int {
	s.enter()
	defer s.leave()
	s.ckpt.wait()
	return s.pg.Amendments.Len()
}

// TestAmendmentsOutliveStarts: roots get amendments from their version on, and pass them on after a start.
func TestAmendmentsOutliveStarts(t *testing.T) {
	t.Parallel()
	x := newAmendedPool(t, format.RootOfDoubles)
	if x.overwrite(10); amendmentsOf(x.s) > 0 {
		t.Fatal("a root of version 8 has amendments")
	}
	x.s.RaiseRoot(format.RootOfAmendments)
	for range 3 {
		x.overwrite(10)
		if x.powerCut(); amendmentsOf(x.s) < 10 {
			t.Errorf("%d amendments", amendmentsOf(x.s))
		}
		x.mustHold()
	}
}

// TestAmendmentsOfLostRoot: the previous root and the log make up for them.
func TestAmendmentsOfLostRoot(t *testing.T) {
	t.Parallel()
	x := newAmendedPool(t, 0)
	x.overwrite(10)
	previous := amendmentsOf(x.s)
	x.overwrite(10)
	x.spoilAt(x.s, x.s.ckpt.rootAt[0].Addr)
	x.spoilParity(x.s, x.s.ckpt.rootAt[0].Addr)
	if x.powerCut(); previous == 0 || amendmentsOf(x.s) != previous {
		t.Errorf("%d amendments, the previous root has %d", amendmentsOf(x.s), previous)
	}
	x.mustHold()
}

// TestScrubMendsAmendedPage: the damaged page of the directory is written anew, with its amendments in it.
func TestScrubMendsAmendedPage(t *testing.T) {
	t.Parallel()
	x := newAmendedPool(t, 0)
	x.overwrite(10)
	at := core{x.s}.directory()[0].Addr
	x.spoilAt(x.s, at)
	x.spoilParity(x.s, at)
	mustScrub(t, x.s)
	x.powerCut()
	x.mustHold()
}

// TestRoomForDirectory: operations and moves leave room for the directory and the roots of a large pool.
func TestRoomForDirectory(t *testing.T) {
	t.Parallel()
	s, err := load(t.Context(), newRig(t, 1, 64<<20).cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer s.free()
	const directory, root = 300 << 20, 50 << 20
	s.pg.Load(&format.Root{Directory: make([]format.Extent, directory/format.PageSize)})
	s.ckpt.rootBytes.Store(root)
	moves, ops := s.unwritten(), int64(s.reserve())*int64(s.segs.Bytes)
	if moves < directory+3*root || ops < moves {
		t.Errorf("moves leave %d bytes, and operations %d", moves, ops)
	}
}
