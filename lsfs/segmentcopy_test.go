package lsfs

import (
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// thinned is a pool with one segment of blocks, of which most were unmapped.
type thinned struct {
	*Store
	rig     *rig
	at      []format.Addr // of all blocks, also the dead ones
	content func(i uint64) []byte
}

const thinnedSegment, thinnedBlocks = 2 << 20, 7 * 64

// newThinned keeps the blocks for which stays returns true.
func newThinned(t *testing.T, content func(uint64) []byte, stays func(i int, e *format.Entry) bool) *thinned {
	r := newRig(t, 1, 256<<20)
	r.format(thinnedSegment)
	r.cfg.ScrubInterval = -1
	p := &thinned{Store: r.start(), rig: r}
	t.Cleanup(func() { mustClose(t, p.Store) })
	mustCreate(t, p.Store, 1, thinnedBlocks)
	fill(newClient(t, p.Store), 1, new(vol.Seq), thinnedBlocks, content)
	if err := (core{p.Store}).turnTheLog(); err != nil {
		t.Fatal(err)
	}
	var stayed [thinnedBlocks]bool
	for i := range stayed {
		l, err := core{p.Store}.blockAt(1, vol.BlockNo(i))
		if err != nil {
			t.Fatal(err)
		}
		if p.at, stayed[i] = append(p.at, l.e.Addr), stays(i, &l.e); !stayed[i] {
			unmapNext(t, p.Store, i, 1)
		}
	}
	p.content = func(i uint64) []byte {
		if !stayed[i] {
			return make([]byte, dedup.BlockSize)
		}
		return content(i)
	}
	mustCheck(t, p.Store)
	return p
}

// unmapNext unmaps blocks of volume 1, as its next operation.
func unmapNext(t *testing.T, s *Store, start, count int) {
	id := vol.OpID{Epoch: 1, Seq: s.Volume(1).Meta().Durable.Seq + 1}
	newClient(t, s).must(&Op{Kind: OpUnmap, Volume: 1, ID: id, Start: vol.BlockNo(start), Count: uint32(count)})
}

// readToEmpty empties a segment, and returns the number of bytes that were read from a disk meanwhile.
func readToEmpty(s *Store, disk *devicetest.Disk, segment uint32) int64 {
	var bytes atomic.Int64
	disk.Observe(func(op devicetest.Op) {
		if op.Kind == devicetest.Read {
			bytes.Add(op.Len)
		}
	})
	s.rooms().cleaner.empty(segment, toKeepUp)
	return bytes.Load()
}

// mustEmpty empties the segment, which must go without damage, and returns the number of bytes that were read.
func (p *thinned) mustEmpty(t *testing.T) int64 {
	t.Helper()
	read := readToEmpty(p.Store, p.rig.disks["disk0"], p.at[0].Segment())
	if left, damage := p.left(), p.stats.damage.checksums.Load(); left > 0 || damage > 0 {
		t.Errorf("%d bytes have stayed; %d reports of damage", left, damage)
	}
	mustRead(t, p.Volume(1), thinnedBlocks, p.content)
	return read
}

func (p *thinned) left() int64 { return int64(core{p.Store}.liveBytes(p.at[0].Segment())) }

// refuse makes so many pages unreadable, from that of a block on.
func (p *thinned) refuse(block int, pages int64) { p.rig.refusePages(p.Store, p.at[block], pages) }

func inRuns(i int, _ *format.Entry) bool { return i%64 >= 50 && i%64 < 58 }

// insidePage says whether no page begins inside a block.
func insidePage(_ int, e *format.Entry) bool {
	in := e.Addr.Offset() % format.PageSize
	return in > 0 && in+uint32(e.Len) <= format.PageSize
}

// TestDeadRunsAreNotRead: the cleaner skips long runs of dead blocks, and reads across short ones.
func TestDeadRunsAreNotRead(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		content     func(uint64) []byte
		stays       func(int, *format.Entry) bool
		least, most int64 // pages that are skipped in each commit
	}{
		"whole":          {noise, inRuns, 49, 49},
		"compressed":     {pattern, inRuns, 23, 25},
		"short runs":     {noise, func(i int, _ *format.Entry) bool { return i%8 == 0 }, 0, 0},
		"between graves": {pattern, insidePage, 0, 0},
	} {
		read := newThinned(t, x.content, x.stays).mustEmpty(t)
		if n := (thinnedSegment - read) / format.PageSize / (thinnedBlocks / 64); n < x.least || x.most < n {
			t.Errorf("%s: %d pages of each commit were skipped", name, n)
		}
	}
}

// TestGravesOfOneSegment: the pages that were omitted of one segment are read of the next, where they are headers.
func TestGravesOfOneSegment(t *testing.T) {
	t.Parallel()
	p := newThinned(t, noise, inRuns)
	p.mustEmpty(t)
	c := newClient(t, p.Store)
	c.must(c.write(1, p.Volume(1).Meta().Durable.Seq+1, 0, noise(0)))
	if err := (core{p.Store}).turnTheLog(); err != nil {
		t.Fatal(err)
	}
	if n := readToEmpty(p.Store, p.rig.disks["disk0"], addrOf(t, p.Store, 0).Segment()); n != thinnedSegment {
		t.Errorf("%d bytes were read", n)
	}
}

// TestBadSectorBesideGraves: only the block on a bad sector stays, and not the others of its read.
func TestBadSectorBesideGraves(t *testing.T) {
	t.Parallel()
	p := newThinned(t, noise, inRuns)
	p.refuse(10, 2*unreadableMost)
	p.refuse(52, 1)
	if p.rooms().cleaner.empty(p.at[0].Segment(), toClean); p.left() != dedup.BlockSize {
		t.Errorf("%d bytes have stayed", p.left())
	}
}

// TestBadStretchBetweenGraves: a segment is tried again if its omitted pages were needed, and could not be read.
func TestBadStretchBetweenGraves(t *testing.T) {
	t.Parallel()
	p := newThinned(t, pattern, insidePage)
	p.refuse(70, unreadableMost+2)
	c := &p.rooms().cleaner
	c.empty(p.at[0].Segment(), toClean)
	c.unread.mu.Lock()
	defer c.unread.mu.Unlock()
	if p.left() == 0 || c.flaws.blocks || c.unread.again.IsZero() {
		t.Errorf("%d bytes have stayed until %v; %+v", p.left(), c.unread.again, c.flaws)
	}
}

// TestCapacityIsReadWhole: a rotating disk would gain nothing from gaps.
func TestCapacityIsReadWhole(t *testing.T) {
	t.Parallel()
	r := newTiers(t, 16<<20, 40<<20)
	r.cfg.ScrubInterval = -1
	s := r.start()
	poured(t, s, 300)
	demoteAll(s)
	unmapNext(t, s, 1, 298)
	if n := readToEmpty(s, r.disks["capacity"], withBlocks(s, disks.Capacity)[0]); n != format.SegmentMin {
		t.Errorf("%d bytes were read", n)
	}
	mustClose(t, s)
}

// TestGravesSpareIdentities: the cleaner reads no page of identities for dead blocks.
func TestGravesSpareIdentities(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 64<<20)
	r.cfg.ScrubInterval, r.cfg.MergeInterval = -1, -1
	s := r.start()
	const blocks = 30
	mustCreate(t, s, 1, 2*blocks)
	c := newClient(t, s)
	for i := range uint64(2 * blocks) { // blocks i and blocks+i share a page of identities, but not a segment
		if i == blocks && (core{s}).turnTheLog() != nil {
			t.Fatal(s.Failure())
		}
		s.enter()
		s.bids.allotted = allotment{frontier: (i%blocks+1)*format.EntriesPerPage + i/blocks, quiet: 1}
		s.leave()
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i), noise(i)))
	}
	segment := addrOf(t, s, 0).Segment()
	unmapNext(t, s, 1, blocks-1)
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	forgetPages(s)
	reads := s.pg.Reads()
	s.rooms().cleaner.empty(segment, toClean)
	if reads = s.pg.Reads() - reads; reads > 2 || (core{s}).liveBytes(segment) != 0 {
		t.Errorf("%d pages were read, and %d bytes have stayed", reads, core{s}.liveBytes(segment))
	}
	mustClose(t, s)
}

// storeLeaves creates volume 1 with so many leaves, writes the first block of each, and takes a checkpoint.
func storeLeaves(t *testing.T, s *Store, leaves uint64, content func(uint64) []byte) *client {
	mustCreate(t, s, 1, leaves*format.WordsPerPage)
	c := newClient(t, s)
	for i := range leaves {
		c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i*format.WordsPerPage), content(i+1)))
	}
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	return c
}

// leafy is the number of leaves in the pool of newLeafy: their pages fill more than a segment.
const leafy = 3 * thinnedSegment / format.PageSize / 2

// newLeafy starts a pool for storeLeaves. It returns a sealed segment with leaves.
func newLeafy(t *testing.T) (s *Store, disk *devicetest.Disk, segment uint32) {
	r := newRig(t, 1, 256<<20)
	r.format(thinnedSegment)
	r.cfg.ScrubInterval, r.cfg.MetadataBytes = -1, 32<<20
	s = r.start()
	t.Cleanup(func() { mustClose(t, s) })
	storeLeaves(t, s, leafy, pattern)
	_, middle := core{s}.placeOf(leafy / 2)
	return s, r.disks["disk0"], middle.Addr.Segment()
}

// thinLeaves unmaps all but one in 64 of the leaves of newLeafy, and takes a checkpoint.
func thinLeaves(t *testing.T, s *Store) {
	const apart = 64
	for leaf := 0; leaf < leafy; leaf += apart {
		unmapNext(t, s, leaf*format.WordsPerPage, (apart-1)*format.WordsPerPage)
	}
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
}

// TestDeadPagesAreNotRead: the cleaner skips pages of metadata that a checkpoint has replaced, and moves the others.
func TestDeadPagesAreNotRead(t *testing.T) {
	t.Parallel()
	s, disk, segment := newLeafy(t)
	thinLeaves(t, s)
	mustCheck(t, s)
	forgetPages(s)
	alone := s.pg.Reads()
	if n := readToEmpty(s, disk, segment); n == 0 || thinnedSegment/4 < n || alone != s.pg.Reads() {
		t.Errorf("%d bytes were read, and %d pages one by one", n, s.pg.Reads()-alone)
	}
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	s.segs.Inspect(func() {
		if left := s.segs.At(segment).Pages(); left > 0 {
			t.Errorf("%d bytes have stayed", left)
		}
	})
	mustCheck(t, s)
}
