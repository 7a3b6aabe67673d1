package pages

import "cmp"

// Stamp stands for the content of a page, and is known without a read. It outlasts a start. Two contents have the same
// stamp only by chance, and one content may have several. 0 stands for nothing: the page has changed lately.
type Stamp uint32

// Wanted says whether Peek should get the page whose first slot is given. It runs under the lock. The content that
// follows is that of the stamp, or newer.
type Wanted func(first uint64, stamp Stamp) bool

// Peek calls use for the wanted identity pages of slots [low, end) of a tree, in any order; they are at most manyMax.
// It reads missing pages into its own buffer, so it evicts no page for them, and skips damaged ones. A page that it has
// read may be out of date when use gets it. Peek takes the lock itself; for a resident page use runs under it.
func (pg *Pager) Peek(t *Tree, low, end uint64, wanted Wanted, use func(first uint64, page []byte)) error {
	k := peek{pg: pg, reads: pg.fetcher(), tree: t, wanted: wanted, use: use}
	defer func() { pg.fetchers <- k.reads }()
	return k.slots(low, end)
}

// peek is one call of Peek.
type peek struct {
	pg     *Pager
	reads  *many
	tree   *Tree
	wanted Wanted
	use    func(first uint64, page []byte)
}

// slots hands over the wanted pages of slots [low, end).
func (k *peek) slots(low, end uint64) error {
	firsts, err := k.walk(low, end)
	disks := k.pg.disks
	k.reads.plan(disks)
	disks.ReadBatch(k.reads.batch)
	k.reads.retry(disks)
	var again []uint64
	k.reads.finish(disks, func(p standing, content []byte) {
		if k.update(p, content) {
			k.use(firsts[p.id], content)
		} else {
			again = append(again, firsts[p.id])
		}
	})
	for _, slot := range again {
		err = cmp.Or(err, k.slots(slot, slot+1))
	}
	return err
}

// walk hands over the wanted pages that are resident, and adds the others to the reads. It returns the first slot of
// each added page, by the page's number.
func (k *peek) walk(low, end uint64) (firsts map[uint32]uint64, err error) {
	pg := k.pg
	firsts = make(map[uint32]uint64)
	for slot := low; slot < end && err == nil; {
		pg.mu.RLock()
		leaf, missing, span, _ := pg.LeafAt(*k.tree, EntryShift, slot)
		switch {
		case leaf == 0 || !k.wanted(slot, k.stamp(leaf)):
		case pg.Resident(leaf):
			k.use(slot, pg.Data(leaf))
		case k.reads.add(pg, leaf):
			firsts[leaf] = slot
		}
		pg.mu.RUnlock()
		if missing != 0 {
			err = pg.Fault(missing, false)
		} else {
			slot = NextSpan(slot, max(span, EntryShift))
		}
	}
	return firsts, err
}

// stamp returns the stamp of a page. It needs the lock.
func (k *peek) stamp(id uint32) Stamp {
	p := k.pg.page(id)
	if p.flags&(dirty|cut|staged) != 0 {
		return 0
	}
	return Stamp(k.pg.entry(id).Sum + uint32(p.chain))
}

// update applies the patches of a page that was read. It returns false if the page is no longer missing at that place:
// its patches may be gone then. It takes the lock itself.
func (k *peek) update(p standing, stored []byte) bool {
	k.pg.mu.RLock()
	defer k.pg.mu.RUnlock()
	if !k.pg.stands(p) {
		return false
	}
	k.pg.Patches.Apply(p.id, stored)
	return true
}
