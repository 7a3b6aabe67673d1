package replication

import (
	"github.com/twinsan/twinsan/replication/reign"
)

// Data read from the owner's copy may be answered only if no other node owned the volume when it was
// read. The lease proves this by the clock (R1). Where the lease is not enough, because reads of the
// volume are strict or because the lease has run out, the owner asks the other nodes that count (R3).
// If all of them grant a beacon that was made after the data was read, the order of events alone proves
// it, without a clock: a node that wants to own the volume stops granting first (M2).
//
// One beacon serves all reads that wait when it leaves. Reads that come while it is under way wait for
// the next one. So each volume has at most one such beacon per round trip, however busy the hosts are.

// vouch answers r with data that was read from this node's copy in the given term: at once if the lease
// allows it (R1), else when the other nodes have confirmed it (R3). A beacon that this needs leaves
// with the next Kick.
func (m *membership) vouch(term uint64, r *Request) {
	if m.mayServe() {
		endRequest(r, nil)
		return
	}
	m.confirm(term, func(err error) { m.out.answer(r, err) })
}

// vouched is vouch for callers that can block. It returns nil if data read in the given term is
// current, else errElsewhere or ErrUnavailable.
func (m *membership) vouched(term uint64) error {
	if m.mayServe() {
		return nil
	}
	done := make(chan error, 1)
	m.confirm(term, func(err error) { done <- err })
	m.out.sendQueued()
	return <-done // every doubt ends: by a grant, with the reign, or by a timeout
}

// tryVouched is vouched for callers that must not block. It returns errWouldBlock if other nodes have to confirm (R3).
func (m *membership) tryVouched(uint64) error {
	if !m.mayServe() {
		return errWouldBlock
	}
	return nil
}

// confirm calls then(nil) once the other nodes have confirmed that this node still owned the volume, in
// the given term, at the moment of the call (R3). The error is errElsewhere when the term has ended,
// and ErrUnavailable when no answer comes in time.
func (m *membership) confirm(term uint64, then func(error)) {
	m.mu.Lock()
	if m.g.Role() != Active || m.gone != nil || m.term != term {
		m.mu.Unlock()
		then(errElsewhere)
		return
	}
	at := Instant(m.beacons.newest.Load())
	m.doubts.list = append(m.doubts.list, doubt{at, then})
	m.askSoon()
	m.mu.Unlock()
}

// askSoon makes the next sendQueued send a beacon for the doubts, unless one is under way. Called with
// mu.
func (m *membership) askSoon() {
	d := &m.doubts
	if len(d.list) == 0 || d.queued || Instant(m.lease.Load()) < d.asked.After(m.timing.Lease) {
		return
	}
	d.queued = true
	for d.next = m.beacons.asking.Load(); !m.beacons.asking.CompareAndSwap(d.next, m); {
		d.next = m.beacons.asking.Load()
	}
}

// dispel removes and returns the doubts that have been confirmed. The lease minus its length is the
// send time of the newest beacon that all peers have granted (L1); older doubts are confirmed. Called
// with mu.
func (m *membership) dispel() []doubt {
	over := m.doubts.before(Instant(m.lease.Load()).After(-m.timing.Lease))
	m.askSoon()
	return over
}

// endDoubts calls the functions of doubts that have ended, with their result.
func (m *membership) endDoubts(list []doubt, err error) {
	if len(list) == 0 {
		return
	}
	for _, d := range list {
		d.then(err)
	}
	m.out.sendAnswers()
}

// mayServe is the lease check (R1), made after the data was read, right before the answer. For strict
// reads only a lone owner passes, because it needs no lease (L4); otherwise the other nodes have to
// confirm (R3).
func (m *membership) mayServe() bool {
	return m.Serving() && !m.rules.asks(m.lease.Load())
}

// asks returns true if reads are answered only after the other nodes that count have confirmed them
// (R3).
func (p *policy) asks(lease int64) bool { return p.strict.Load() && Instant(lease) != reign.Never }

// Serving returns true if this node answers reads from its copy now: it is the active owner and has a
// lease (R1). For strict reads the lease only shows that the other nodes answer.
func (m *membership) Serving() bool {
	return m.active.Load() && int64(m.now()) < m.lease.Load()
}
