package pages

import (
	"cmp"
	"slices"
)

// FaultAll is Fault for many pages. It sorts and compacts ids. The caller has the committing role.
func (pg *Pager) FaultAll(ids []uint32, hold bool) error {
	if len(ids) == 1 {
		return pg.Fault(ids[0], hold)
	}
	if pg.many == nil {
		pg.many = newMany()
	}
	slices.Sort(ids)
	for some := range slices.Chunk(slices.Compact(ids), manyMax) {
		if pg.readMany(pg.many, some, hold) {
			continue
		}
		for _, id := range some {
			if err := pg.Fault(id, hold); err != nil {
				return err
			}
		}
	}
	return nil
}

// FaultInHalves is FaultAll for a start: ids are distinct, and no page is held. Two readers share a long list, so that
// the device works for one while the other checks and copies its pages. A third would find no room in the ring of the
// read pool.
func (pg *Pager) FaultInHalves(ids []uint32) error {
	if manyMax < len(ids) {
		half, second := len(ids)/2, make(chan bool)
		go func() { second <- pg.Fetch(ids[half:]) }()
		if first := pg.Fetch(ids[:half]); <-second && first {
			return nil
		}
	}
	return pg.FaultAll(ids, false)
}

// Fetch reads pages that will be needed in a moment, and says whether it got all of them. It only saves time, and holds
// no page. An unreadable page stays missing: Fault reports the error. Any goroutine may call Fetch. It sorts and
// compacts ids, and takes the lock itself.
func (pg *Pager) Fetch(ids []uint32) (all bool) {
	m := pg.fetcher()
	defer func() { pg.fetchers <- m }()
	all = true
	slices.Sort(ids)
	for some := range slices.Chunk(slices.Compact(ids), manyMax) {
		all = pg.readMany(m, some, false) && all
	}
	return all
}

// fetcher waits for a reader. The caller returns it to pg.fetchers.
func (pg *Pager) fetcher() *many {
	if m := <-pg.fetchers; m != nil {
		return m
	}
	return newMany()
}

// readMany reads up to manyMax pages at once, and says whether it got all of them. It leaves to Fault the pages that
// are damaged, that could not be read before, or that have moved meanwhile.
func (pg *Pager) readMany(m *many, ids []uint32, hold bool) (all bool) {
	all, m.shelved = true, m.shelved[:0]
	pg.mu.RLock()
	for _, id := range ids {
		switch {
		case pg.Missing(id) && pg.shelf.has(id):
			m.shelved = append(m.shelved, id)
		case pg.Missing(id):
			all = !pg.Unreadable(id) && m.add(pg, id) && all
		case hold:
			pg.Hold(id)
		}
	}
	pg.mu.RUnlock()
	m.plan(pg.disks)
	if hold {
		pg.awaited.begin(m.batch)
		defer pg.awaited.end()
	}
	wanted := len(m.list)
	pg.nReads.Add(int64(wanted))
	m.got = m.got[:0]
	pg.disks.ReadBatch(m.batch)
	m.finish(pg.disks, func(p standing, content []byte) {
		m.got = append(m.got, fetched{loaded{p, summaryOf(p.Kind, content)}, content})
	})
	pg.mu.Lock()
	defer pg.mu.Unlock()
	for _, id := range m.shelved {
		if all = pg.Unshelve(id) && all; hold {
			pg.Hold(id)
		}
	}
	for _, p := range m.got {
		if pg.stands(p.standing) {
			pg.install(p.id, p.content, p.summary)
		}
		all = all && !pg.Missing(p.id)
		if hold {
			pg.Hold(p.id)
		}
	}
	return all && len(m.got) == wanted
}

// Peek calls use for the identity pages of slots [low, end) of a tree, in any order; they are at most manyMax. It reads
// missing pages into its own buffer, so it evicts no page for them, and skips damaged ones. A page that it has read may
// be out of date when use gets it. Peek takes the lock itself; for a resident page use runs under it.
func (pg *Pager) Peek(t *Tree, low, end uint64, use func(first uint64, page []byte)) error {
	m := pg.fetcher()
	defer func() { pg.fetchers <- m }()
	return pg.peek(m, t, low, end, use)
}

func (pg *Pager) peek(m *many, t *Tree, low, end uint64, use func(first uint64, page []byte)) (err error) {
	firsts := make(map[uint32]uint64)
	for slot := low; slot < end && err == nil; {
		pg.mu.RLock()
		leaf, missing, span, _ := pg.LeafAt(*t, EntryShift, slot)
		if leaf != 0 && pg.Resident(leaf) {
			use(slot, pg.Data(leaf))
		} else if leaf != 0 && m.add(pg, leaf) {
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
		err = cmp.Or(err, pg.peek(m, t, slot, slot+1, use))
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
