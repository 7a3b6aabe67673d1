package lsfs

// totals are sums over all volumes and snapshots. A write may need them (reserve.go), and there may be tens of
// thousands of snapshots, so they follow each change. Store.mu guards them.
type totals struct {
	mapped int64 // blocks, with those of annexes
	old    int   // trees that rollbacks have left behind

	counting *mapCount // nil: no map is being counted
}

// count adds a volume or snapshot (sign is 1), or takes it away (-1).
func (t *totals) count(v *Volume, sign int) {
	t.mapped += int64(sign) * int64(v.mapped+v.annex)
	t.old += sign * len(v.old)
}

// enlist connects a new volume or snapshot to the store.
func (s *state) enlist(v *Volume) {
	s.link(v)
	s.reserved.totals.count(v, 1)
}

// setMapped sets the numbers of mapped blocks of a volume or snapshot.
func (v *Volume) setMapped(mapped, annex uint64) {
	v.s.reserved.totals.mapped += int64(mapped+annex) - int64(v.mapped+v.annex)
	v.mapped, v.annex = mapped, annex
	if t := &v.s.reserved.totals; t.counting != nil && t.counting.v == v {
		t.counting = nil // the map may be another one now
	}
}

// addMapped adds n, which may be negative, to the number of mapped blocks that includes block i.
func (v *Volume) addMapped(i uint64, n int64) {
	v.s.reserved.totals.counting.add(v, i, n)
	counter := &v.mapped
	if uint64(AnnexStart) <= i {
		counter = &v.annex
	}
	n = max(n, -int64(*counter))
	*counter += uint64(n)
	v.s.reserved.totals.mapped += n
}

// addLeaf adds the blocks of the leaf of block i to the mapped ones (sign is 1), or takes them away (-1). If the leaf
// could not be read, a scrub has to count them.
func (v *Volume) addLeaf(i uint64, leaf uint32, sign int64) {
	if !v.s.pg.Counted(leaf) {
		v.s.doubts.high.Store(true)
	}
	v.addMapped(i, sign*int64(v.s.pg.Count(leaf)))
}

// setOld sets the trees of a volume that rollbacks have left behind.
func (v *Volume) setOld(old []lead) {
	v.s.reserved.totals.old += len(old) - len(v.old)
	v.old = old
}
