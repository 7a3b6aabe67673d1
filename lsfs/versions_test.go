package lsfs

import (
	"errors"
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestUnknownVersions: the chunks of an unreadable leaf of versions count as changed by the newest operation, in the
// volume and in its snapshot. Other chunks keep their versions.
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

	unknown := []uint32{second, second + 1, second + 2}
	for since, want := range map[vol.Seq][]uint32{2: append([]uint32{6}, unknown...), 4: unknown} {
		if got, err := s.Volume(1).ChangedChunks(t.Context(), since); err != nil || !slices.Equal(got, want) {
			t.Errorf("changed after %d: %v (%v), want %v", since, got, err, want)
		}
	}
	var got [2][2]vol.Seq
	err := errors.Join(s.Volume(1).ChunkVersions(t.Context(), second-1, got[0][:]),
		s.Snapshot(7).ChunkVersions(t.Context(), second-1, got[1][:]))
	if want := [2][2]vol.Seq{{0, 4}, {0, 3}}; err != nil || got != want {
		t.Errorf("versions in the volume and its snapshot: %v (%v), want %v", got, err, want)
	}
}
