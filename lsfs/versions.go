package lsfs

import (
	"context"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// unknownVersion stands for the version of a chunk whose leaf of versions cannot be read. Such a chunk counts as
// changed: a resync then compares some chunks in vain, which only costs time.
const unknownVersion = ^vol.Seq(0)

// ChangedChunks lists, in ascending order, the chunks that an operation with a sequence above since has touched. After
// a rollback these are all chunks of the volume, including holes.
func (v *Volume) ChangedChunks(ctx context.Context, since vol.Seq) ([]uint32, error) {
	var list []uint32
	err := v.eachVersion(ctx, 0, ^uint64(0), func(chunk uint32, version vol.Seq) {
		if since < version {
			list = append(list, chunk)
		}
	})
	// Read the floor after the versions: it rises when versions are removed.
	if floor, chunks := v.lowest(); err == nil && since < floor {
		all := make([]uint32, chunks, chunks+8)
		for i := range all {
			all[i] = uint32(i)
		}
		for _, c := range list {
			if annexChunk <= uint64(c) {
				all = append(all, c)
			}
		}
		list = all
	}
	return list, err
}

// lowest returns the floor of the versions, and the number of chunks that it applies to.
func (v *Volume) lowest() (floor vol.Seq, chunks uint64) {
	v.s.mu.RLock()
	defer v.s.mu.RUnlock()
	return v.floor, (v.size.Load() + ChunkBlocks - 1) >> chunkShift
}

// ChunkVersions fills dst with the versions of the chunks from first on: the
// sequence of the last operation that touched each, 0 for none. An unknown version is that of the newest operation.
func (v *Volume) ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error {
	clear(dst)
	err := v.eachVersion(ctx, uint64(first), uint64(first)+uint64(len(dst)), func(chunk uint32, version vol.Seq) {
		if version == unknownVersion {
			version = v.newestVersion()
		}
		if first <= chunk && uint64(chunk) < uint64(first)+uint64(len(dst)) {
			dst[chunk-first] = version
		}
	})
	floor, chunks := v.lowest()
	for i := uint64(first); i < chunks && i-uint64(first) < uint64(len(dst)); i++ {
		dst[i-uint64(first)] = max(dst[i-uint64(first)], floor)
	}
	return err
}

// eachVersion calls f for each chunk with a version on the pages that cover [first, end). Such a page may also hold
// chunks outside of this range: f gets them too. f runs under the read lock.
func (v *Volume) eachVersion(ctx context.Context, first, end uint64, f func(chunk uint32, version vol.Seq)) error {
	s := v.s
	for c := first &^ (format.WordsPerPage - 1); c < end; {
		if err := ctx.Err(); err != nil {
			return err
		}
		s.mu.RLock()
		if i := c << chunkShift; v.size.Load() <= i {
			// Behind the end comes the annex, and nothing behind that.
			if i < uint64(AnnexStart) {
				c = max(c, uint64(AnnexStart)>>chunkShift)
			} else if annexEnd <= i {
				c = end
			}
			if end <= c {
				s.mu.RUnlock()
				return nil
			}
		}
		data, _, missing, span := s.pg.Lookup(v.versions, pages.WordShift, c)
		if data != nil {
			for i := range format.WordsPerPage {
				if w := format.Word(data, i); w != 0 {
					f(uint32(c)+uint32(i), vol.Seq(w))
				}
			}
		}
		s.mu.RUnlock()
		if missing != 0 {
			s.fetchLeaves(&v.versions, c, end)
			err := s.pg.Fault(missing, false)
			if err == nil {
				continue
			}
			if !unreadable(err) || !v.eachUnknown(missing, c, f) {
				return err
			}
		}
		c = pages.NextSpan(c, max(span, pages.WordShift))
	}
	return nil
}

// eachUnknown calls f for the chunks of an unreadable leaf of versions, which begins with the chunk first. It returns
// false if the page is not that leaf, but one above it.
func (v *Volume) eachUnknown(page uint32, first uint64, f func(chunk uint32, version vol.Seq)) bool {
	v.s.mu.RLock()
	defer v.s.mu.RUnlock()
	if leaf, _, _, _ := v.s.pg.LeafOf(v.versions, first); leaf != page {
		return false
	}
	for c := first; c < first+format.WordsPerPage && (annexChunk <= c || c<<chunkShift < v.size.Load()); c++ {
		f(uint32(c), unknownVersion)
	}
	return true
}

// newestVersion returns the number of the newest operation in a volume or snapshot, 1 at least. The caller has
// Store.mu.
func (v *Volume) newestVersion() vol.Seq {
	if n := v.s.snapshots[v.id]; n != nil {
		return max(n.point.Seq, 1)
	}
	return max(v.meta.Durable.Seq, 1)
}
