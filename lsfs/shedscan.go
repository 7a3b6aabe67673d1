package lsfs

import "github.com/twinsan/twinsan/lsfs/format"

// requireShed makes sure that the metadata of a slice can be read, before the slice is logged: otherwise neither this
// process nor the next could apply the record. It goes leaf by leaf like the slice itself, so it never holds more
// pages than one leaf needs.
func (s *state) requireShed(v *Volume, budget uint64) error {
	defer s.gaps.tolerate()()
	var w shedScan
	s.nextRound()
	err := s.requirePages(func() error {
		if w = s.scanShed(v, budget); w.missing != 0 {
			s.needs.Add(w.missing)
		}
		return nil
	})
	for i := 0; i < len(w.leaves) && err == nil; i++ {
		s.nextRound()
		err = s.requirePages(func() error {
			s.scanRelease(w.leaves[i])
			return nil
		})
	}
	return err
}

// fetchShed reads the pages of the next slice of at most so many leaves side by side, and without the committing role.
// Operations would otherwise wait for two reads for each leaf. It only saves time.
func (s *state) fetchShed(v *Volume, leaves int64) {
	// The identities of a leaf may be on as many pages, and these have to fit the frames together (BOUNDED).
	leaves = min(leaves, int64(s.pg.Frames()/2/format.WordsPerPage))
	s.fetchMissing(func(missing []uint32) []uint32 {
		w, entries := s.scanShed(v, uint64(leaves)*shedLeaf), neighbours{s: s}
		if w.missing != 0 {
			return append(missing, w.missing)
		}
		for _, leaf := range w.leaves {
			was := len(missing)
			if missing = s.appendMissingFamily(missing, leaf); len(missing) > was {
				continue
			}
			for b := range s.residentKin(leaf).ending(s.pg.Data(leaf)) {
				_, _, page := entries.entryOf(b)
				missing = appendPage(missing, page)
			}
		}
		return missing
	})
}

// shedScan follows the path that a slice of the same budget will take. It changes nothing, and holds no page.
type shedScan struct {
	s       *state
	budget  uint64
	taken   map[uint32]uint32 // parents that the slice will have taken from shared pages
	leaves  []uint32          // of maps: the slice frees them
	missing uint32            // a page above the leaves that has to be read first; 0: none
}

// scanShed finds the leaves that the next slice frees. The caller has Store.mu.
func (s *state) scanShed(v *Volume, budget uint64) shedScan {
	w := shedScan{s: s, budget: budget, taken: make(map[uint32]uint32)}
	for i := len(v.old) - 1; i >= 0; i-- {
		w.tree(v.old[i])
	}
	if v.deleting {
		w.tree(lead{tree: v.mapTree})
		w.tree(lead{tree: v.versions, versions: true})
	}
	return w
}

func (w *shedScan) spend(n uint64) { w.budget -= min(w.budget, n) }

func (w *shedScan) over() bool { return w.budget == 0 || w.missing != 0 }

func (w *shedScan) tree(l lead) {
	if l.tree.Top != 0 && !w.over() {
		w.page(l.tree.Top, l.tree.Height-1, l.versions)
	}
}

func (w *shedScan) page(id uint32, level uint8, versions bool) {
	pg := w.s.pg
	if pg.Parents(id)-w.taken[id] > 1 {
		w.taken[id]++
		w.spend(1)
		return
	}
	if level == 0 {
		if w.spend(shedLeaf); !versions {
			w.leaves = append(w.leaves, id)
		}
		return
	}
	data := pg.Data(id)
	if data == nil {
		w.missing = id
		return
	}
	for slot := format.WordsPerPage - 1; slot >= 0 && !w.over(); slot-- {
		if below := uint32(format.Word(data, slot)); below != 0 {
			w.page(below, level-1, versions)
		}
	}
}
