package lsfs

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestUnknownVersions: the chunks of an unreadable leaf of versions count as changed since any operation, in the
// volume and in its snapshot. Other chunks keep their versions. That stays so when a copied chunk with an old version
// has the leaf replaced, in the volume or in a forged snapshot.
func TestUnknownVersions(t *testing.T) {
	t.Parallel()
	const chunks, second = format.WordsPerPage + 3, format.WordsPerPage // the first chunk of the second leaf
	r := newRig(t, 3, 32<<20)
	s := r.start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, chunks*ChunkBlocks)
	c := newClient(t, s)
	c.must(c.write(1, 1, second*ChunkBlocks, pattern(1)))
	c.must(c.write(1, 2, 5*ChunkBlocks, pattern(2)))
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 3}, Snapshot: 7})
	c.must(c.write(1, 4, 6*ChunkBlocks, pattern(3)))
	if err := errors.Join(s.checkpoint(), s.checkpoint()); err != nil {
		t.Fatal(err)
	}
	s.mu.RLock()
	leaf, _, _, _ := s.pg.LeafOf(s.volumes[1].versions, second)
	s.mu.RUnlock()
	r.spoilPage(s, leaf)
	forgetPages(s)

	unknown, rest := vol.ChunksOf(second, second+1, second+2), vol.ChunksOf(second+1, second+2)
	for since, want := range map[vol.Seq]vol.Chunks{2: unknown.Union(vol.ChunksOf(6)), 4: unknown} {
		if got, err := s.Volume(1).ChangedChunks(t.Context(), since); err != nil || !slices.Equal(got, want) {
			t.Errorf("changed after %d: %v (%v), want %v", since, got, err, want)
		}
	}
	var got [2][2]vol.Seq
	err := errors.Join(s.Volume(1).ChunkVersions(t.Context(), second-1, got[0][:]),
		s.Snapshot(7).ChunkVersions(t.Context(), second-1, got[1][:]))
	if want := [2][2]vol.Seq{{0, 5}, {0, 4}}; err != nil || got != want {
		t.Errorf("versions in the volume and its snapshot: %v (%v), want %v", got, err, want)
	}

	if err := s.ForgeSnapshot(t.Context(), 8, 1, 7, chunks*ChunkBlocks); err != nil {
		t.Fatal(err)
	}
	for id, changed := range map[vol.ID]func(context.Context, vol.Seq) (vol.Chunks, error){
		1: s.Volume(1).ChangedChunks, 8: s.Forged(8).ChangedChunks,
	} {
		op := c.write(id, 1, second*ChunkBlocks, pattern(4))
		op.Kind = OpCopy
		c.must(op)
		if got, err := changed(t.Context(), 4); err != nil || !slices.Equal(got, rest) {
			t.Errorf("changed in %d after a copy: %v (%v), want %v", id, got, err, rest)
		}
	}
}

// TestDeletedTellsNothing: a deleted snapshot does not pass for one without changes. A resync would take it for equal
// to the snapshot before it.
func TestDeletedTellsNothing(t *testing.T) {
	t.Parallel()
	s := newRig(t, 3, 32<<20).start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, ChunkBlocks)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, pattern(1)))
	c.must(&Op{Kind: OpSnapshot, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Snapshot: 7})
	x, ctx := s.Snapshot(7), t.Context()
	if err := s.DeleteSnapshot(ctx, 7); err != nil {
		t.Fatal(err)
	}
	_, changed := x.ChangedChunks(ctx, 0)
	_, digest := x.Digest(ctx)
	_, extents := x.Extents(ctx, 0, 1, make([]Extent, 0, 1))
	for name, err := range map[string]error{
		"ChangedChunks": changed, "Digest": digest, "Extents": extents,
		"ChunkVersions": x.ChunkVersions(ctx, 0, make([]vol.Seq, 1)),
		"Fingerprints":  x.Fingerprints(ctx, 0, make([]dedup.Fingerprint, 1)),
		"Read":          x.Read(ctx, 0, make([]byte, dedup.BlockSize)),
	} {
		if !errors.Is(err, ErrNoVolume) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
