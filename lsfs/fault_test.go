package lsfs

import (
	"bytes"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// spread is the number of blocks that the tests of a scattered volume use.
const spread = nearMost

// scattered is a volume as random writes leave it: each of its first blocks has its identity on another page. They
// are stored in one sealed segment.
type scattered struct {
	*testing.T
	s       *Store
	v       *Volume
	c       *client
	seq     vol.Seq
	content []byte // of the first blocks
	blocks  []suspect
}

// slowDown makes the rig's disks remote ones for its next start.
func (r *rig) slowDown() {
	slow := new(atomic.Bool)
	slow.Store(true)
	r.cfg.OpenDevice = func(path string) (device.Device, error) {
		d, err := r.open(path)
		return remote{d, slow}, err
	}
}

func newScattered(t *testing.T) *scattered {
	r := newRig(t, 1, 64<<20)
	r.cfg.ScrubInterval = -1
	r.slowDown()
	s := r.start()
	x := &scattered{T: t, s: s, v: mustCreate(t, s, 1, spread*format.EntriesPerPage), c: newClient(t, s)}
	for i := range spread * format.EntriesPerPage {
		x.write(i%format.EntriesPerPage*spread+i/format.EntriesPerPage, small(uint64(1+i)))
	}
	// With a free slot on each page, an overwrite stays on the page of the old identity.
	x.write(spread, make([]byte, spread*dedup.BlockSize))
	x.must(core{s}.turnTheLog())
	x.overwrite()
	x.must(core{s}.turnTheLog())
	pages := map[uint64]bool{}
	for b := range vol.BlockNo(spread) {
		l, err := x.v.locate(b, nil)
		x.must(err)
		x.blocks, pages[l.bid.slot()/format.EntriesPerPage] = append(x.blocks, l), true
	}
	if len(pages) < spread-2 {
		t.Fatalf("the identities are on %d pages", len(pages))
	}
	return x
}

func (x *scattered) must(err error) {
	x.Helper()
	if err != nil {
		x.Fatal(err)
	}
}

func (x *scattered) write(at int, data []byte) {
	x.seq++
	x.c.must(x.c.write(1, x.seq, vol.BlockNo(at), data))
}

func (x *scattered) overwrite() {
	x.content = nil
	for b := range uint64(spread) {
		x.content = append(x.content, small(uint64(x.seq)*spread+b)...)
	}
	x.write(0, x.content)
}

func (x *scattered) read() {
	got := make([]byte, len(x.content))
	if x.must(x.v.Read(x.Context(), 0, got)); !bytes.Equal(got, x.content) {
		x.Fatal("other content")
	}
}

func (x *scattered) clean() {
	segment := x.blocks[0].e.Addr.Segment()
	if x.s.rooms().cleaner.empty(segment, toClean); (core{x.s}).liveBytes(segment) != 0 {
		x.Fatal("blocks have stayed")
	}
}

// ask asks for the blocks one by one, as a resync does.
func (x *scattered) ask() {
	var blocks []vol.BlockNo
	for b := range vol.BlockNo(spread) {
		blocks = append(blocks, b)
	}
	x.v.Expect(blocks)
	for _, b := range blocks {
		x.must(x.v.Fingerprints(x.Context(), b, make([]dedup.Fingerprint, 1)))
	}
}

// move stores the blocks anew, uncompressed.
func (x *scattered) move() {
	var moves []move
	for i, l := range x.blocks {
		data := x.content[i*dedup.BlockSize:][:dedup.BlockSize]
		moves = append(moves, move{bid: l.bid, old: l.e.Addr, sum: dedup.Sum(data), enc: dedup.Raw, data: data})
	}
	x.must(core{x.s}.moveBlocks(moves))
}

// TestPagesAreReadTogether: work on many blocks waits for one read for each level of the trees, and not for one for
// each block. The time is simulated.
func TestPagesAreReadTogether(t *testing.T) {
	for name, work := range map[string]func(*scattered){
		"read": (*scattered).read, "write": (*scattered).overwrite, "ask": (*scattered).ask,
		"clean": (*scattered).clean, "move": (*scattered).move,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := newScattered(t)
				defer mustClose(t, x.s)
				x.must(x.s.checkpoint())
				evict(x.s)
				began, reads := time.Now(), x.s.pg.Reads()
				work(x)
				waits, reads := int64(time.Since(began)/remoteTime), x.s.pg.Reads()-reads
				if reads < spread-2 || waits > 6 {
					t.Errorf("%d pages were read, in the time of %d reads", reads, waits)
				}
				x.read()
				mustCheck(t, x.s)
			})
		})
	}
}

// TestWalksReadAhead: a resync asks a node that has just started for the versions and extents of a whole volume. Their
// pages are read side by side. The time is simulated.
func TestWalksReadAhead(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		const leaves, apart = 4 * leavesAhead, ChunkBlocks * format.WordsPerPage // blocks of a leaf of versions
		r := newRig(t, 1, 64<<20)
		slow := new(atomic.Bool)
		r.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := r.open(path)
			return remote{d, slow}, err
		}
		s := r.start()
		defer mustClose(t, s)
		wide, dense := mustCreate(t, s, 1, leaves*apart), mustCreate(t, s, 2, leaves*format.WordsPerPage)
		c := newClient(t, s)
		for i := range uint64(leaves) {
			c.must(c.write(1, vol.Seq(i+1), vol.BlockNo(i*apart), small(1)))
			c.must(c.write(2, vol.Seq(i+1), vol.BlockNo(i*format.WordsPerPage), small(1)))
		}
		if err := s.checkpoint(); err != nil {
			t.Fatal(err)
		}
		slow.Store(true)
		for name, walk := range map[string]func() (found int, err error){
			"versions": func() (int, error) {
				chunks, err := wide.ChangedChunks(t.Context(), 0)
				return chunks.Count(), err
			},
			"extents": func() (int, error) {
				runs, err := dense.Extents(t.Context(), 0, vol.BlockNo(dense.Blocks()), make([]Extent, 0, 2*leaves))
				return len(runs) / 2, err
			},
		} {
			evict(s)
			began := time.Now()
			found, err := walk()
			if took := time.Since(began); err != nil || found != leaves || took == 0 || leaves/4*remoteTime < took {
				t.Errorf("%s: %d found in %v (%v)", name, found, took, err)
			}
		}
	})
}
