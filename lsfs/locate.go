package lsfs

import (
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// bidAt returns the identity that a block is mapped to; 0 for a hole, and if page missing must be read first. The
// caller has Store.mu.
func (v *Volume) bidAt(no vol.BlockNo) (b BID, missing uint32) {
	leaf, _, missing, _ := v.s.pg.Lookup(v.mapTree, pages.WordShift, uint64(no))
	if leaf == nil {
		return 0, missing
	}
	return BID(format.Word(leaf, int(no)&(format.WordsPerPage-1))), 0
}

// identity is bidAt with the identity's entry. The entry is nil for a hole, and if a page is missing.
func (v *Volume) identity(no vol.BlockNo) (b BID, entry []byte, missing uint32) {
	if b, missing = v.bidAt(no); b == 0 {
		return 0, nil, missing
	}
	entry, _, missing = v.s.entryOf(b)
	return b, entry, missing
}

// Expect reads the metadata of blocks side by side, for a caller that is about to ask for them one by one. It only
// saves time.
func (v *Volume) Expect(blocks []vol.BlockNo) {
	v.s.fetchPages(len(blocks), func(i int) (missing uint32) {
		_, _, missing = v.identity(blocks[i])
		return missing
	})
}

// locate is identity for callers without the lock, and reads the pages that it needs. It calls f, unless that is nil,
// under the lock.
func (v *Volume) locate(no vol.BlockNo, f func(b BID, e *format.Entry)) (l suspect, err error) {
	s := v.s
	for {
		s.mu.RLock()
		b, entry, missing := v.identity(no)
		if entry != nil {
			l.bid = b
			format.ParseEntry(entry, &l.e)
			if f != nil {
				f(b, &l.e)
			}
		}
		s.mu.RUnlock()
		if missing == 0 {
			return l, nil
		}
		if err := s.pg.Fault(missing, false); err != nil {
			return l, err
		}
	}
}
