package lsfs

import (
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// preloadFrom is the number of pages from which on a start reads them ahead. Operations read fewer in a moment.
const preloadFrom = 4096

// preloadPages reads all pages after a start, if they fit the frames. Random operations would read them one by one, for
// minutes and at several times the cost. It leaves operations half of the time.
func (s *Store) preloadPages() {
	if n := s.pg.Pages(); n < preloadFrom || int64(s.pg.Frames()) < n {
		return
	}
	began, ops := time.Now(), s.stats.ops.Load()
	s.pg.Preload(1, func() bool {
		ops = s.yield(time.Since(began), ops, s.stop)
		began = time.Now()
		return !s.stopping()
	})
}

func (s *Store) stopping() bool {
	select {
	case <-s.stop:
		return true
	default:
		return false
	}
}

// fillIndex puts the fingerprints of stored blocks into the index after a start, the newest first, until it has seen
// all or the index is nearly full. Until then equal blocks may be stored twice. It reads pages past the frames, which
// are left to pages in use, and leaves operations half of the time.
func (s *Store) fillIndex() {
	defer close(s.filled)
	defer s.damages.suspects.end()
	s.preloadPages()
	buf := device.AlignedBuffer(fillPages * format.PageSize)
	defer device.FreeAligned(buf)
	reads := make([]device.Read, fillPages)
	batch := make([]*device.Read, 0, fillPages)
	slots := s.index.Stats().Slots
	inserted := int64(0)
	s.mu.RLock()
	end := uint64(s.nextBID)
	s.mu.RUnlock()
	ops := s.stats.ops.Load()
	for inserted < slots-slots/8 && end > 0 && !s.stopping() {
		began := time.Now()
		low := (end - 1) &^ (fillPages*format.EntriesPerPage - 1)
		n, err := s.fillFrom(low, end, buf, reads, batch, s.indexPage)
		if err != nil {
			s.news.Warn("fingerprint index is incomplete", "err", err)
			return
		}
		s.damages.suspects.drop(s.index)
		inserted += n
		end = low
		ops = s.yield(time.Since(began), ops, s.stop)
	}
}

// fillPages is how many pages are read at once.
const fillPages = 32

// fillFrom calls use for the identity pages of slots [low, end), at most fillPages, and returns the sum of the
// results. For pages that are in RAM, use runs under the read lock.
func (s *Store) fillFrom(low, end uint64, buf []byte, reads []device.Read, batch []*device.Read,
	use func(first uint64, page []byte) int64) (n int64, err error) {
	var at [fillPages]uint64
	var entries [fillPages]format.DirEntry
	batch = batch[:0]
	for slot := low; slot < end; {
		s.mu.RLock()
		leaf, missing, span, _ := s.pg.LeafAt(s.identities, pages.EntryShift, slot)
		if leaf != 0 {
			if data := s.pg.Data(leaf); data != nil {
				n += use(slot, data)
			} else if e := s.pg.Entry(leaf); s.segs.Valid(e.Addr, format.PageSize) {
				s.segs.Hold(e.Addr)
				i := len(batch)
				at[i], entries[i] = slot, e
				reads[i].Device, reads[i].Off = s.segs.Locate(e.Addr)
				reads[i].P = buf[i*format.PageSize : (i+1)*format.PageSize]
				batch = append(batch, &reads[i])
			}
		}
		s.mu.RUnlock()
		if missing != 0 {
			if err = s.pg.Fault(missing, false); err != nil {
				break
			}
			continue
		}
		slot = pages.NextSpan(slot, max(span, pages.EntryShift))
	}
	_ = s.reads.ReadBatch(batch)
	for i, r := range batch {
		s.segs.LetGo(entries[i].Addr)
		// Skip damaged pages: an operation that needs one repairs it. A page that changed meanwhile gives outdated
		// entries, but each use of the index verifies the entry that it finds.
		if r.Err == nil && format.Checksum(r.P) == entries[i].Sum {
			n += use(at[i], r.P)
		}
	}
	return n, err
}

// indexPage inserts the live entries of a page, except those of lost blocks: the index may have an equal, intact
// block.
func (s *Store) indexPage(first uint64, page []byte) (n int64) {
	for i := range format.EntriesPerPage {
		if e := format.EntryAt(page, i); format.EntryAddr(e) != 0 && !format.EntryLost(e) {
			fp := dedup.Fingerprint(e[:32])
			s.index.Insert(&fp, first+uint64(i))
			n++
		}
	}
	return n
}
