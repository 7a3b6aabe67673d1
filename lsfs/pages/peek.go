package pages

import "cmp"

// Stamp stands for the content of a page, and is known without a read. It outlasts a start. Two contents have the same
// stamp only by chance, and one content may have several. 0 stands for nothing: the page has changed lately.
type Stamp uint32

func (pg *Pager) stamp(id uint32) Stamp {
	p := pg.page(id)
	if p.flags&(dirty|cut|staged) != 0 {
		return 0
	}
	return Stamp(pg.entry(id).Sum + uint32(p.chain))
}

// Wanted says whether Peek should get the page whose first slot is given. It runs under the lock. The content that
// follows is that of the stamp, or newer.
type Wanted func(first uint64, stamp Stamp) bool

// Peek calls use for the wanted identity pages of slots [low, end) of a tree, in any order; they are at most manyMax.
// It reads missing pages into its own buffer, so it evicts no page for them, and skips damaged ones. A page that it has
// read may be out of date when use gets it. Peek takes the lock itself; for a resident page use runs under it.
func (pg *Pager) Peek(t *Tree, low, end uint64, wanted Wanted, use func(first uint64, page []byte)) error {
	m := pg.fetcher()
	defer func() { pg.fetchers <- m }()
	return pg.peek(m, t, low, end, wanted, use)
}

func (pg *Pager) peek(m *many, t *Tree, low, end uint64, wanted Wanted, use func(uint64, []byte)) (err error) {
	firsts := make(map[uint32]uint64)
	for slot := low; slot < end && err == nil; {
		pg.mu.RLock()
		leaf, missing, span, _ := pg.LeafAt(*t, EntryShift, slot)
		switch {
		case leaf == 0 || !wanted(slot, pg.stamp(leaf)):
		case pg.Resident(leaf):
			use(slot, pg.Data(leaf))
		case m.add(pg, leaf):
			firsts[leaf] = slot
		}
		pg.mu.RUnlock()
		if missing != 0 {
			err = pg.Fault(missing, false)
		} else {
			slot = NextSpan(slot, max(span, EntryShift))
		}
	}
	m.plan(pg.disks)
	pg.disks.ReadBatch(m.batch)
	m.retry(pg.disks)
	var again []uint64
	m.finish(pg.disks, func(p standing, content []byte) {
		if pg.update(p, content) {
			use(firsts[p.id], content)
		} else {
			again = append(again, firsts[p.id])
		}
	})
	for _, slot := range again {
		err = cmp.Or(err, pg.peek(m, t, slot, slot+1, wanted, use))
	}
	return err
}

// update applies the patches of a page that was read. It returns false if the page is no longer missing at that place:
// its patches may be gone then. It takes the lock itself.
func (pg *Pager) update(p standing, stored []byte) bool {
	pg.mu.RLock()
	defer pg.mu.RUnlock()
	if !pg.stands(p) {
		return false
	}
	pg.Patches.Apply(p.id, stored)
	return true
}
