package lsfs

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// inRounds is a device whose reads take remoteTime. Reads that begin together are a round.
type inRounds struct {
	device.Device
	mu     sync.Mutex
	last   time.Time
	rounds int
}

func (d *inRounds) ReadAt(p []byte, off int64) error {
	d.mu.Lock()
	if now := time.Now(); !now.Equal(d.last) {
		d.last = now
		d.rounds++
	}
	d.mu.Unlock()
	time.Sleep(remoteTime)
	return d.Device.ReadAt(p, off)
}

// snapped is a full volume with a snapshot.
type snapped struct {
	*testing.T
	disk   *inRounds
	s      *Store
	c      *client
	leaves int
	least  int // pages that any work reads for a leaf
	seq    vol.Seq
	blocks uint64 // written so far
}

const snappedID = 2

func newSnapped(t *testing.T, leaves int, frames int64, families bool) *snapped {
	r := newRig(t, 1, 1<<30) // a batch needs room for the worst case
	r.cfg.ScrubInterval, r.cfg.MetadataBytes = -1, frames*format.PageSize
	least := 1
	if !families {
		r.withoutFamilies()
		least = 2
	}
	disk := new(inRounds)
	r.cfg.OpenDevice = func(path string) (_ device.Device, err error) {
		disk.Device, err = r.open(path)
		return disk, err
	}
	s := r.start()
	mustCreate(t, s, 1, uint64(leaves*format.WordsPerPage))
	x := &snapped{T: t, disk: disk, s: s, c: newClient(t, s), leaves: leaves, least: least}
	for at := 0; at < leaves*format.WordsPerPage; at += 64 {
		x.c.must(x.write(at, 64))
	}
	x.seq++
	x.c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: x.seq}, Snapshot: snappedID})
	return x
}

func (x *snapped) write(at, blocks int) *Op {
	var data []byte
	for range blocks {
		x.blocks++
		data = append(data, small(x.blocks)...)
	}
	x.seq++
	return x.c.write(1, x.seq, vol.BlockNo(at), data)
}

// overwrite replaces the same block of each leaf, with all writes in flight at once.
func (x *snapped) overwrite(word int) {
	done := make(chan error, x.leaves)
	for leaf := range x.leaves {
		op := x.write(leaf*format.WordsPerPage+word, 1)
		op.Done = func(_ *Op, err error) { done <- err }
		x.s.Append(op)
	}
	x.s.Kick()
	for range x.leaves {
		if err := <-done; err != nil {
			x.Fatal(err)
		}
	}
}

// mustWaitAtMost evicts all pages, and checks for how many rounds of reads work waits.
func (x *snapped) mustWaitAtMost(most int, what string, work func()) {
	x.Helper()
	if err := x.s.checkpoint(); err != nil {
		x.Fatal(err)
	}
	synctest.Wait()
	x.s.nextRound()
	evict(x.s)
	rounds, reads := x.disk.rounds, x.s.pg.Reads()
	work()
	synctest.Wait()
	rounds, reads = x.disk.rounds-rounds, x.s.pg.Reads()-reads
	if reads < int64(x.least*x.leaves) || rounds > most {
		x.Errorf("%s: %d pages were read, in %d rounds; want %d at most", what, reads, rounds, most)
	}
}

// TestSnapshotPagesAreReadTogether: the work that a snapshot causes takes fewer rounds of reads than the map has
// leaves. The time is simulated.
func TestSnapshotPagesAreReadTogether(t *testing.T) {
	oneClient(t)
	for _, families := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			x := newSnapped(t, 64, 8192, families)
			defer mustClose(t, x.s)
			x.mustWaitAtMost(x.leaves/2, "copying the leaves", func() { x.overwrite(100) })
			x.mustWaitAtMost(x.leaves/2, "finding identities near those that the snapshot keeps", func() { x.overwrite(200) })
			x.mustWaitAtMost(x.leaves, "deleting", func() {
				if err := x.s.DeleteSnapshot(t.Context(), snappedID); err != nil {
					t.Fatal(err)
				}
				x.s.trimmer.kick()
				if err := x.s.trimmer.wait(t.Context()); err != nil {
					t.Fatal(err)
				}
			})
			mustCheck(t, x.s)
		})
	}
}

// TestBatchEndsWithItsPages: writes whose pages do not fit the frames together go into several commits. None of them
// reads its pages by itself.
func TestBatchEndsWithItsPages(t *testing.T) {
	oneClient(t)
	synctest.Test(t, func(t *testing.T) {
		x := newSnapped(t, 160, 2048, false)
		defer mustClose(t, x.s)
		x.mustWaitAtMost(x.leaves/2, "copying the leaves", func() { x.overwrite(100) })
		mustCheck(t, x.s)
	})
}
