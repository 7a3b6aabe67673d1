package lsfs

import (
	"cmp"
	"context"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// unknownVersion stands for the version of a chunk whose leaf of versions cannot be read, or was replaced for that
// reason (scanVersions). Such a chunk counts as changed until it gets a version: a resync then compares some chunks in
// vain, which only costs time. Part of the format, do not change.
const unknownVersion = ^vol.Seq(0)

// ChangedChunks returns the chunks that an operation with a sequence above since has touched. After a rollback these
// are all chunks of the volume, including holes. ErrNoVolume: the volume is deleted.
func (v *Volume) ChangedChunks(ctx context.Context, since vol.Seq) (changed vol.Chunks, err error) {
	err = v.eachVersion(ctx, 0, ^uint64(0), func(chunk uint32, version vol.Seq) {
		if since < version {
			changed.Add(chunk, chunk+1)
		}
	})
	floor, chunks, gone := v.lowest()
	if err = cmp.Or(gone, err); err != nil {
		return nil, err
	}
	if since < floor {
		changed = changed.Without(vol.Chunks{{End: uint32(annexChunk)}})
		changed.Add(0, uint32(chunks))
	}
	return changed, nil
}

// lowest returns the floor of the versions, and the number of chunks that it applies to. It is called after the
// versions were read, because they may have been removed meanwhile: by a rollback, which raises the floor, or by a
// deletion, which is the error.
func (v *Volume) lowest() (floor vol.Seq, chunks uint64, err error) {
	v.s.mu.RLock()
	defer v.s.mu.RUnlock()
	return v.floor, (v.size.Load() + ChunkBlocks - 1) >> chunkShift, v.present(0, 0)
}

// ChunkVersions fills dst with the versions of the chunks from first on: the sequence of the last operation that
// touched each, 0 for none. For an unknown version it returns the number after the newest operation.
func (v *Volume) ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error {
	clear(dst)
	err := v.eachVersion(ctx, uint64(first), uint64(first)+uint64(len(dst)), func(chunk uint32, version vol.Seq) {
		if version == unknownVersion {
			version = v.beyondPosition()
		}
		if first <= chunk && uint64(chunk) < uint64(first)+uint64(len(dst)) {
			dst[chunk-first] = version
		}
	})
	floor, chunks, gone := v.lowest()
	for i := uint64(first); i < chunks && i-uint64(first) < uint64(len(dst)); i++ {
		dst[i-uint64(first)] = max(dst[i-uint64(first)], floor)
	}
	return cmp.Or(gone, err)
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

// beyondPosition returns the number behind the newest operation of a volume or snapshot. A copy that was partly made
// equal to another one differs from its own position. The caller has Store.mu.
func (v *Volume) beyondPosition() vol.Seq {
	if n := v.s.snapshots[v.id]; n != nil {
		return n.point.Seq + 1
	}
	return v.meta.Durable.Seq + 1
}
