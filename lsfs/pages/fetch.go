package pages

import "slices"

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
