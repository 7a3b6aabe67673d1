package lsfs

import (
	"context"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// readThrottle is called after n bytes were read in the time took. It waits as long as the walk has to rest.
type readThrottle func(ctx context.Context, n int, took time.Duration) error

// eachCountedLeaf calls f for the leaves of all maps of volumes and snapshots, including trees that are about to be
// shed. f runs under the read lock and gets the leaf as it is at that moment, without the words that its elder counts.
// skip excludes leaves before they are read. A page with several parents is walked once. Leaves that are read for the
// walk do not stay in RAM. The walk goes on after a page that cannot be read, and returns the first such error at the
// end.
func (c core) eachCountedLeaf(ctx context.Context, throttle readThrottle, skip func(leaf uint32) bool,
	f func(v vol.ID, first uint64, leaf uint32, data []byte)) error {
	w := c.leafWalk(throttle, f)
	defer w.close()
	w.skip, w.counted = skip, make([]byte, format.PageSize)
	for _, v := range c.holders() {
		for k := -1; ; k++ {
			c.mu.RLock()
			over := len(v.old) <= k
			c.mu.RUnlock()
			if over {
				break
			}
			for i := uint64(0); i != lastSlot; {
				var err error
				if i, err = w.step(ctx, v, k, i); err != nil {
					return err
				}
			}
			w.inside = w.inside[:0]
		}
	}
	return w.unreadable
}

// leafWalk returns a walk that calls f under the read lock for each leaf. The caller closes it.
func (c core) leafWalk(throttle readThrottle, f func(v vol.ID, first uint64, leaf uint32, data []byte)) *leafWalk {
	return &leafWalk{s: c.Store, f: f, throttle: throttle, buf: device.AlignedBuffer(2 * format.PageSize),
		done: make(map[uint32]bool)}
}

func (w *leafWalk) close() { device.FreeAligned(w.buf) }

// eachLiveLeaf walks the maps of holders, without the trees that are about to be shed. After each leaf it calls between
// with the index of the holder and without the lock, and goes on if that returns true. It skips pages that cannot be
// read: see w.unreadable.
func (w *leafWalk) eachLiveLeaf(ctx context.Context, holders []*Volume,
	between func(holder int) (more bool, err error)) (err error) {
	for n, v := range holders {
		w.inside = w.inside[:0]
		for i, more := uint64(0), true; i != lastSlot; {
			if i, err = w.step(ctx, v, -1, i); err == nil {
				more, err = between(n)
			}
			if err != nil || !more {
				return err
			}
		}
	}
	return nil
}

type leafWalk struct {
	s          *Store
	skip       func(uint32) bool
	f          func(vol.ID, uint64, uint32, []byte)
	throttle   readThrottle
	pauses     yielding
	buf        []byte // aligned: a leaf and its elder
	counted    []byte // a leaf without the words that its elder counts; nil: f gets all words
	unreadable error

	// Shared pages above the leaves: done holds the pages that were walked completely, inside the pages that the walk
	// is in now. A shared page does not change.
	done   map[uint32]bool
	inside []sharedSpan
}

// sharedSpan is the range of indices below a shared page.
type sharedSpan struct {
	page       uint32
	first, end uint64
}

// above checks the shared pages on the way to index i, whose path is resident. If one of them was walked before, it
// returns the end of that page's range, else 0.
func (w *leafWalk) above(t pages.Tree, i uint64) uint64 {
	pg := w.s.pg
	for n := len(w.inside); n > 0 && w.inside[n-1].end <= i; n = len(w.inside) {
		w.done[w.inside[n-1].page] = true
		w.inside = w.inside[:n-1]
	}
	span := pages.WordShift + 9*uint(t.Height-1)
	if t.Top == 0 || i>>span != 0 {
		return 0
	}
	var path [pages.HeightMax]uint32
	n := 0
	id := t.Top
	for level := t.Height - 1; level > 0 && id != 0; level-- {
		path[n] = id
		n++
		if pg.Parents(id) > 1 {
			if w.done[id] {
				return pages.NextSpan(i, span)
			}
			if first := i >> span << span; first == i && !slices.ContainsFunc(w.inside, func(x sharedSpan) bool {
				return x.page == id
			}) {
				w.inside = append(w.inside, sharedSpan{id, first, pages.NextSpan(i, span)})
			}
		}
		data := pg.Data(id)
		if data == nil {
			return 0 // the pages below are not known yet
		}
		span -= 9
		id = uint32(format.Word(data, int(i>>span)&(format.WordsPerPage-1)))
	}
	// A shared page that is not on the path any more was not walked to its end.
	w.inside = slices.DeleteFunc(w.inside, func(x sharedSpan) bool { return !slices.Contains(path[:n], x.page) })
	return 0
}

// treeOf returns the map of a volume or snapshot, or, from k = 0 on, its k-th tree to be shed, if that is a map.
func treeOf(v *Volume, k int) pages.Tree {
	switch {
	case k < 0:
		return v.mapTree
	case k < len(v.old) && !v.old[k].versions:
		return v.old[k].tree
	}
	return pages.Tree{}
}

// step calls f for the leaf of index i and returns the next index to visit.
func (w *leafWalk) step(ctx context.Context, v *Volume, k int, i uint64) (next uint64, err error) {
	s := w.s
	lost := func(err error) error {
		if w.unreadable == nil {
			w.unreadable = err
		}
		return s.Failure()
	}
	own, elder := walkedPage{buf: w.buf[:format.PageSize]}, walkedPage{buf: w.buf[format.PageSize:]}
	for {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		began := time.Now()
		s.mu.RLock()
		t := treeOf(v, k)
		if end := w.above(t, i); end != 0 {
			s.mu.RUnlock()
			return end, nil
		}
		leaf, missing, span, _ := s.pg.LeafOf(t, i)
		if missing != 0 {
			next = s.pg.Behind(t, pages.WordShift, i, missing)
			s.mu.RUnlock()
			if err := s.pg.Fault(missing, false); err != nil {
				return next, lost(err)
			}
			continue
		}
		next = pages.NextSpan(i, max(span, pages.WordShift))
		if leaf == 0 || w.skip != nil && w.skip(leaf) {
			s.mu.RUnlock()
			return next, nil
		}
		lacks, data := &own, own.content(s.pg, leaf)
		if id := s.pg.Siblings(leaf).Elder; data != nil && id != 0 && w.counted != nil {
			lacks, data = &elder, counted(w.counted, data, elder.content(s.pg, id))
		}
		if data != nil {
			w.f(v.id, i&^(format.WordsPerPage-1), leaf, data)
			s.mu.RUnlock()
			s.yield(&w.pauses, time.Since(began), ctx.Done())
			return next, nil
		}
		if err := lacks.unlockAndRead(s); err != nil {
			return next, lost(err)
		}
		if err := w.throttle(ctx, format.PageSize, time.Since(began)); err != nil {
			return 0, err
		}
	}
}

// walkedPage is a buffer for a page that a walk reads for itself, so that the page takes no frame.
type walkedPage struct {
	buf     []byte          // aligned
	loaded  format.DirEntry // of the page in buf
	missing format.DirEntry // of the page that content did not find
	id      uint32          // of that page
}

// content returns the content of a page from RAM or from buf. If it returns nil, the caller calls unlockAndRead and
// walks again. The caller has Store.mu.
func (p *walkedPage) content(pg *pages.Pager, id uint32) []byte {
	if data := pg.Data(id); data != nil {
		return data
	}
	if p.id, p.missing = id, pg.Entry(id); p.missing.Addr != 0 && p.loaded == p.missing {
		pg.Patches.Apply(id, p.buf)
		return p.buf
	}
	return nil
}

// unlockAndRead releases the read lock under which content missed a page, and reads that page. A damaged page is
// mended instead, which makes it resident.
func (p *walkedPage) unlockAndRead(s *Store) error {
	e := p.missing
	if !s.segs.Valid(e.Addr, format.PageSize) {
		s.mu.RUnlock()
		return s.damages.report(corruptAt(s.segs, "page", e.Addr, e.Sum, 0, format.ErrInvalid))
	}
	s.segs.Hold(e.Addr)
	s.mu.RUnlock()
	defer s.segs.LetGo(e.Addr)
	p.loaded = format.DirEntry{}
	if err := s.readPage(p.buf, e); err != nil {
		return core{s}.mendPage(p.id, p.buf, e, err)
	}
	p.loaded = e
	return nil
}
