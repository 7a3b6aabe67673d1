package lsfs

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// patchedPool is a pool whose volume was written as a whole, and is overwritten at random.
type patchedPool struct {
	*rig
	t    *testing.T
	s    *Store
	rng  *rand.Rand
	seq  vol.Seq
	want []uint64
}

const patchedBlocks = 8192

func newPatchedPool(t *testing.T, rootVersion uint32) *patchedPool {
	x := &patchedPool{rig: newRig(t, 1, 256<<20), t: t, rng: testRand(1), want: make([]uint64, patchedBlocks)}
	x.opts = func(c *Config) { c.ScrubInterval, c.MergeInterval, c.RootVersion = -1, -1, rootVersion }
	x.configure()
	x.s = x.start()
	t.Cleanup(func() { mustClose(t, x.s) })
	mustCreate(t, x.s, 1, patchedBlocks)
	fill(newClient(t, x.s), 1, &x.seq, patchedBlocks, func(i uint64) []byte {
		x.want[i] = i + 1
		return small(i + 1)
	})
	x.overwrite(0)
	return x
}

// overwrite writes n blocks, and takes a checkpoint. It returns how many pages of maps and identities were written.
func (x *patchedPool) overwrite(n int) int64 {
	c, before := newClient(x.t, x.s), x.s.stats.checkpoint.pages.Load()
	for range n {
		x.seq++
		at := x.rng.IntN(patchedBlocks)
		x.want[at] = patchedBlocks + uint64(x.seq)
		c.must(c.write(1, x.seq, vol.BlockNo(at), small(x.want[at])))
	}
	if err := x.s.checkpoint(); err != nil {
		x.t.Fatal(err)
	}
	return x.s.stats.checkpoint.pages.Load() - before
}

// patchesOf lists where the pages of patches stand, each followed by its double.
func patchesOf(s *Store) (list []format.Addr) {
	for _, d := range (core{s}).directory() {
		if format.FirstPatches <= d.Number && d.Number < format.FirstElders {
			list = append(list, d.Addr)
		}
	}
	return list
}

// foldAll leaves patches no room, so that they are folded.
func (x *patchedPool) foldAll() {
	x.s.pg.Patches.Limit(0)
	for range 20 {
		x.overwrite(0)
	}
}

// powerCut starts the store anew.
func (x *patchedPool) powerCut() {
	x.rig = x.crash(devicetest.CrashOptions{})
	mustClose(x.t, x.s)
	x.s = x.start()
}

func (x *patchedPool) mustHold() {
	x.t.Helper()
	mustEqualAs(x.t, x.s.Volume(1), x.want, small)
	mustCheck(x.t, x.s)
}

// TestPatchesSparePages: a pool gets patches when its roots may hold them twice, and not before. From then on its
// checkpoints write few pages, also after the ring has gone round.
func TestPatchesSparePages(t *testing.T) {
	t.Parallel()
	x := newPatchedPool(t, format.RootOfPatches)
	const rounds, writes = 60, 100
	whole, patched := x.overwrite(writes), int64(0)
	x.s.RaiseRoot(format.RootOfDoubles)
	for range rounds {
		patched += x.overwrite(writes)
	}
	if whole < writes/2 || patched/rounds > whole/5 {
		t.Errorf("a checkpoint writes %d pages with patches, and %d without", patched/rounds, whole)
	}
	x.powerCut()
	x.mustHold()
}

// TestScrubSeesPatches: a scrub reads leaves past the frames, and must not count the references of their stored forms.
func TestScrubSeesPatches(t *testing.T) {
	t.Parallel()
	x := newPatchedPool(t, 0)
	x.overwrite(100)
	forgetPages(x.s)
	if found := mustScrub(t, x.s); found.Counters != 0 || found.Damaged != 0 {
		t.Errorf("%+v", found)
	}
	x.mustHold()
}

// TestFoldBesideUnreadablePage: folding gives up on such a page, which keeps its patches until it can be read.
func TestFoldBesideUnreadablePage(t *testing.T) {
	t.Parallel()
	x := newPatchedPool(t, 0)
	x.overwrite(200)
	<-x.s.filled
	leaf, _, _, _ := x.s.pg.LeafOf(x.s.Volume(1).mapTree, 0)
	x.spoilPage(x.s, leaf)
	forgetPages(x.s)
	x.foldAll()
	if n := x.s.stats.damage.checksums.Load(); n == 0 || n > 2 {
		t.Errorf("the page was found damaged %d times", n)
	}
	x.powerCut()
	x.spoilPage(x.s, leaf) // flips the same bits back
	x.mustHold()
}

// spoilPatches damages a page of patches (P), its double (D), and the parity of their commits (p, d).
func (r *rig) spoilPatches(s *Store, places []format.Addr, parts string) {
	for _, part := range parts {
		if i := strings.IndexRune("PDpd", part); i < 2 {
			r.spoilAt(s, places[i])
		} else {
			r.spoilParity(s, places[i-2])
		}
	}
}

// TestDamagedPatches: a page of patches has five sources, and any one of them is enough.
func TestDamagedPatches(t *testing.T) {
	t.Parallel()
	for source, damaged := range map[string]string{
		"double": "Ppd", "parity": "PDd", "parity of the double": "PDp", "previous root": "PDpd", "RAM": "PDpd",
	} {
		t.Run(source, func(t *testing.T) {
			x := newPatchedPool(t, 0)
			x.overwrite(100)
			places := patchesOf(x.s)
			if source != "previous root" {
				x.overwrite(10) // both roots name the page
			}
			if x.spoilPatches(x.s, places, damaged); source == "RAM" {
				mustScrub(t, x.s)
			}
			x.powerCut()
			x.overwrite(0)
			if now := patchesOf(x.s); slices.Contains(now, places[0]) || slices.Contains(now, places[1]) {
				t.Error("a damaged page stays in use")
			}
			x.mustHold()
		})
	}
}

// TestScrubReadsDoubles: no start reads the double of an intact page, so the scrub has to find its damage.
func TestScrubReadsDoubles(t *testing.T) {
	t.Parallel()
	x := newPatchedPool(t, 0)
	x.overwrite(100)
	places := patchesOf(x.s)
	x.spoilPatches(x.s, places, "D")
	if found := mustScrub(t, x.s); found.Repaired == 0 || slices.Contains(patchesOf(x.s), places[1]) {
		t.Errorf("%+v", found)
	}
}

// TestLostPatches: a pool does not open without a page of patches that both roots name, and a salvage keeps its blocks.
func TestLostPatches(t *testing.T) {
	t.Parallel()
	x := newPatchedPool(t, 0)
	x.overwrite(100)
	x.overwrite(10)
	crashed := x.crash(devicetest.CrashOptions{})
	crashed.spoilPatches(x.s, patchesOf(x.s), "PDpd")
	if _, err := Open(t.Context(), crashed.cfg); !unreadable(err) {
		t.Fatalf("the start: %v", err)
	}
	crashed.cfg.IndexBytes = 1 << 20 // room for all blocks
	if report, err := Salvage(t.Context(), crashed.cfg, false, nil); err != nil || report.Blocks < patchedBlocks {
		t.Errorf("the salvage: %+v, %v", report, err)
	}
}

// foldedSince is a store whose directory was listed before its patches were folded.
type foldedSince struct {
	core
	listed []pages.DirectoryPlace
}

func (f foldedSince) directory() []pages.DirectoryPlace { return f.listed }

// TestScrubBesideFolding: pages of patches that leave the directory during a scrub are no damage.
func TestScrubBesideFolding(t *testing.T) {
	t.Parallel()
	x := newPatchedPool(t, 0)
	x.overwrite(100)
	x.s.rooms().phases.pages.core = foldedSince{core{x.s}, core{x.s}.directory()}
	if x.foldAll(); len(patchesOf(x.s)) > 0 {
		t.Fatal("patches are left")
	}
	if found := mustScrub(t, x.s); found.Damaged != 0 {
		t.Errorf("%+v", found)
	}
}

// TestCheckComparesPatches: a check finds a page in RAM that a start would not get again.
func TestCheckComparesPatches(t *testing.T) {
	t.Parallel()
	x := newPatchedPool(t, 0)
	x.overwrite(10)
	x.s.segs.Change(func() { x.s.pg.Data(x.s.volumes[1].versions.Top)[1]++ })
	if r, err := x.s.Check(t.Context()); err != nil || r.Count != 1 {
		t.Errorf("%+v: %v", r, err)
	}
}

// TestRoomForSparedPages: a start from the previous root may have to write the pages that the newest one has patches
// for. That room is kept until the next checkpoint.
func TestRoomForSparedPages(t *testing.T) {
	t.Parallel()
	x := newPatchedPool(t, 0)
	x.overwrite(100)
	kept := x.s.unwritten()
	if x.overwrite(0); kept < x.s.unwritten()+pageBytes(50) {
		t.Errorf("%d bytes are kept, and %d after another checkpoint", kept, x.s.unwritten())
	}
}

// TestCheapCheckpoint: many changed pages make a checkpoint due, unless a later one would write much less.
func TestCheapCheckpoint(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		version                uint32
		patches, changed, root int64
		due                    bool
	}{
		"patches":            {format.RootOfDoubles, 1 << 20, 40, 0, true},
		"large root":         {format.RootOfAmendments, 1 << 20, 40, 100 << 10, false},
		"scattered pages":    {format.RootOfAmendments, 0, 20, 0, true},
		"without amendments": {format.RootOfDoubles, 0, 20, 0, false},
		"dense pages":        {format.RootOfAmendments, 0, 40, 0, false},
	} {
		x := newPatchedPool(t, c.version)
		x.s.pg.Patches.Limit(c.patches)
		x.s.ckpt.rootBytes.Store(c.root)
		x.s.enter()
		x.s.queue.mu.Lock()
		x.s.dirtyCheap = c.changed
		x.s.queue.mu.Unlock()
		x.s.leave()
		before := x.s.Checkpoints()
		if x.overwrite(100); (x.s.Checkpoints() > before+1) != c.due {
			t.Errorf("%s: %d checkpoints", name, x.s.Checkpoints()-before)
		}
	}
}
