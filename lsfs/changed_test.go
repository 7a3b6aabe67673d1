package lsfs

import (
	"slices"
	"testing"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// TestChangesOfScattered: a run of changed blocks has its identities on more pages than stay in RAM. The list of
// changes gets on all the same.
func TestChangesOfScattered(t *testing.T) {
	oneClient(t)
	t.Parallel()
	const blocks, apart = 64, format.EntriesPerPage
	s := newRig(t, 1, 32<<20).start()
	defer mustClose(t, s)
	c := newClient(t, s)
	for id := vol.ID(1); id <= 2; id++ {
		mustCreate(t, s, id, (1+blocks)*apart)
		for i := range vol.BlockNo(blocks) {
			seq, at := vol.Seq(2*i+1), blocks+i*apart
			c.must(c.write(id, seq, at, many((uint64(id)*blocks+uint64(i))*apart, apart)))
			c.must(&Op{Kind: OpClone, Volume: id, ID: vol.OpID{Epoch: 1, Seq: seq + 1}, Start: i, Count: 1, Source: id,
				SourceStart: at})
		}
	}
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	forgetPages(s)
	list, _, err := s.ChangedRanges(&crowdedOut{Context: t.Context(), s: s}, 1, 2, 0, make([]Extent, 0, 1))
	if want := []Extent{{Blocks: blocks + blocks*apart, Mapped: true}}; err != nil || !slices.Equal(list, want) {
		t.Errorf("%+v, %v", list, err)
	}
}
