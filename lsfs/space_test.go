package lsfs

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// eventually waits for a condition.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(4 * time.Minute)
	for !ok() {
		if time.Now().After(deadline) {
			t.Fatal("never: " + what)
		}
		<-time.After(2 * time.Millisecond)
	}
}

// TestFullPool: a pool that is full to the last block refuses new data and nothing else,
// and heals without a restart when something is unmapped or deleted.
func TestFullPool(t *testing.T) {
	oneClient(t)
	t.Parallel()
	r := newRig(t, 3, 16<<20)
	s := r.start()
	ctx := context.Background()
	v := mustCreate(t, s, 1, 1<<20)
	mustCreate(t, s, 2, 1<<20)
	c := newClient(t, s)
	seq := map[vol.ID]vol.Seq{}
	do := func(op *Op) error {
		op.ID = vol.OpID{Epoch: 1, Seq: seq[op.Volume] + 1}
		err := c.do(op)
		if err == nil {
			seq[op.Volume]++
		}
		return err
	}
	n := uint64(0)
	fill := func(id vol.ID, at uint64) uint64 {
		for ; ; at++ {
			n++
			op := c.write(id, 0, vol.BlockNo(at), noise(n))
			if admitted := s.Volume(id).Admit(vol.BlockNo(at), op.Blocks); !admitted {
				if err := do(op); !errors.Is(err, ErrNoSpace) {
					// The slack above what Admit gives is small.
					if s.slack < s.charged()-s.usable.Load() {
						t.Fatalf("beyond the usable size: %v", err)
					}
					if err != nil {
						t.Fatal(err)
					}
					continue
				}
				return at
			}
			if err := do(op); err != nil {
				t.Fatalf("block %d was admitted: %v", at, err)
			}
		}
	}
	half := uint64(1000)
	for at := range half {
		n++
		if err := do(c.write(2, 0, vol.BlockNo(at), noise(n))); err != nil {
			t.Fatal(err)
		}
	}
	full := fill(1, 0)
	t.Logf("full with %d blocks of %d bytes", full+half, s.Room().Size)
	rng := rand.New(rand.NewPCG(3, 3))
	want := make([]uint64, full)
	for i := range want {
		n++
		want[i] = n
		if err := do(c.write(1, 0, vol.BlockNo(i), noise(n))); err != nil {
			t.Fatalf("overwrite of block %d: %v", i, err)
		}
	}
	for range 3 * full {
		i := rng.Uint64N(full)
		n++
		want[i] = n
		op := c.write(1, 0, vol.BlockNo(i), noise(n))
		if !v.Admit(op.Start, op.Blocks) {
			t.Fatal("an overwrite is not admitted")
		}
		if err := do(op); err != nil {
			t.Fatalf("overwrite of block %d in a full pool: %v", i, err)
		}
	}
	for _, op := range []*Op{{Kind: OpState, Volume: 1, State: []byte("reserved")}, {Kind: OpEpoch, Volume: 1}} {
		if err := do(op); err != nil {
			t.Fatalf("kind %d in a full pool: %v", op.Kind, err)
		}
	}
	if err := v.UpdateMeta(ctx, func(m *Meta) { m.Promised = 9 }); err != nil {
		t.Fatal(err)
	}
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	mustEqualAs(t, v, want, noise)
	mustCheck(t, s)
	if s.shortage.full.Load() {
		t.Error("the cleaner found nothing in a pool that is full of overwrites")
	}

	// An unmap makes room for as much.
	if err := do(&Op{Kind: OpUnmap, Volume: 1, Start: 10, Count: 100}); err != nil {
		t.Fatal(err)
	}
	for i := range uint64(90) {
		if err := do(c.write(1, 0, vol.BlockNo(full+i), noise(want[0]+1e6+i))); err != nil {
			t.Fatalf("after an unmap: %v", err)
		}
	}
	if err := do(&Op{Kind: OpUnmap, Volume: 1, Start: vol.BlockNo(full), Count: 90}); err != nil {
		t.Fatal(err)
	}
	// So does a volume that is deleted, without waiting for anything but the background.
	if err := s.DeleteVolume(ctx, 2); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the deleted volume is given back", func() bool {
		return s.Stats().ReclaimBlocks == 0 && s.Stats().MappedBlocks == full-100
	})
	for i := range half {
		if err := do(c.write(1, 0, vol.BlockNo(full+i), noise(want[0]+2e6+i))); err != nil {
			t.Fatalf("after a delete, block %d: %v", i, err)
		}
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestUnmapOfHolesMakesNothing: an unmap of a range without blocks leaves no page behind,
// however long it is; one of a few blocks in a huge range stamps where they were. While a resync
// fills the copy, an unmap of holes stamps them: the owner may have blocks there.
func TestUnmapOfHolesMakesNothing(t *testing.T) {
	oneClient(t)
	r := newRig(t, 1, 12<<20)
	s := r.start()
	v := mustCreate(t, s, 1, 1<<30)
	c := newClient(t, s)
	c.must(c.write(1, 1, 5000, pattern(1)))
	c.must(c.write(1, 2, 1<<20, pattern(2)))
	pages := s.Stats().Pages
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 3}, Start: 1 << 21, Count: 1 << 29})
	if now := s.Stats().Pages; now != pages {
		t.Errorf("%d pages became %d", pages, now)
	}
	if chunks, err := v.ChangedChunks(context.Background(), 2); err != nil || len(chunks) != 0 {
		t.Errorf("changed: %v, %v", chunks, err)
	}
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 4}, Start: 4000, Count: 1 << 29})
	chunks, err := v.ChangedChunks(context.Background(), 3)
	if err != nil || !slices.Equal(chunks, vol.ChunksOf(18, 19, 4096, 4097)) {
		t.Errorf("changed: %v, %v", chunks, err)
	}
	if n := v.MappedBlocks(); n != 0 {
		t.Errorf("%d blocks are mapped", n)
	}
	mustCheck(t, s)
	m := v.Meta()
	m.Inconsistent = true
	if err := v.SetMeta(context.Background(), m); err != nil {
		t.Fatal(err)
	}
	c.must(&Op{Kind: OpUnmap, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 5}, Start: 300, Count: 300})
	if chunks, err = v.ChangedChunks(context.Background(), 4); err != nil || !slices.Equal(chunks, vol.ChunksOf(1, 2)) {
		t.Errorf("changed in a copy that is being filled: %v, %v", chunks, err)
	}
	mustCheck(t, s)
	mustClose(t, s)
}

// TestRootParts: a root of any size that a pool can have fits the superblocks beside the one before, in
// commits that fit a segment.
func TestRootParts(t *testing.T) {
	for _, segment := range []uint32{format.SegmentMin, 1 << 20, format.SegmentMax} {
		c := &checkpointer{s: &state{segs: &disks.Segments{Bytes: segment}, portions: shipped}}
		for n := 1; n <= rootParts*(int(segment)-2*format.PageSize); n = n*3/2 + 1 {
			part := c.rootPart(n)
			if part%format.PageSize != 0 || int(segment) < part+2*format.PageSize || rootParts*part < n ||
				n <= rootParts*c.stagePages()*format.PageSize && part != c.stagePages()*format.PageSize {
				t.Errorf("a root of %d bytes has parts of %d in segments of %d", n, part, segment)
			}
		}
	}
}

// TestHugeRoot: the parts of a root are longer than the other commits of a checkpoint, as in a pool of 100 TiB.
func TestHugeRoot(t *testing.T) {
	t.Parallel()
	r := newRig(t, 1, 16<<30)
	r.few = shipped
	r.few.pages = 1
	r.configure()
	s := r.start()
	mustCreate(t, s, 1, 100)
	fillNoise(newClient(t, s), new(vol.Seq), 100, 1)
	mustClose(t, s)
	s = r.start()
	defer mustClose(t, s)
	if parts := s.ckpt.rootAt; len(parts) < 2 || int(parts[0].Len) <= len(s.ckpt.buf)-2*format.PageSize {
		t.Errorf("the root has %d parts of %d bytes", len(parts), parts[0].Len)
	}
	mustRead(t, s.Volume(1), 100, noiseAt)
	mustCheck(t, s)
}

// TestSuperblockKeepsPrevious: the root before the newest fits beside the newest one up
// to the sizes that real pools have, and is left out where it does not.
func TestSuperblockKeepsPrevious(t *testing.T) {
	page := make([]byte, format.PageSize)
	for _, tt := range []struct {
		members, extents int
		kept             bool
	}{{1, 1, true}, {64, 60, true}, {64, 100, false}} {
		sb := &format.Superblock{Sequence: 2, SegmentBytes: format.SegmentMax, Checkpoint: 8, PreviousCheckpoint: 7}
		for i := range tt.members {
			sb.Members = append(sb.Members, format.Member{Device: [16]byte{byte(i + 1)}, First: uint32(3 * i),
				Segments: 3})
			sb.Segments += 3
		}
		sb.Device = sb.Members[0].Device
		for i := range tt.extents {
			sb.Root = append(sb.Root, format.Extent{Addr: format.MakeAddr(1, uint32(i)), Len: 4096, Sum: uint32(i)})
			sb.Previous = append(sb.Previous, format.Extent{Addr: format.MakeAddr(2, uint32(i)), Len: 100,
				Sum: uint32(i)})
		}
		sb.Put(page)
		got, err := format.ParseSuperblock(page)
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Root) != tt.extents || (len(got.Previous) == tt.extents) != tt.kept ||
			tt.kept && (got.PreviousCheckpoint != 7 || got.Previous[tt.extents-1] != sb.Previous[tt.extents-1]) {
			t.Errorf("%d members, %d extents: %d and %d of checkpoint %d came back", tt.members, tt.extents,
				len(got.Root), len(got.Previous), got.PreviousCheckpoint)
		}
	}
}
