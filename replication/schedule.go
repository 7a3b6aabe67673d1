package replication

// schedule says how far a resync has to be at each moment, so that the replica is in sync within twice its absence
// (Y6). The work is spread evenly between the two instants.
type schedule struct{ from, until Instant }

// scheduleAfter returns the schedule of a resync that begins now. Nothing is due at first: a replica that has just
// started is slow. A quarter of the absence is left for the start of the node and for the end of the resync.
func scheduleAfter(now, absence Instant) schedule {
	return schedule{from: now + absence/4, until: now + absence/4*7}
}

// kept returns true if enough of the total is done. The zero schedule is never kept.
func (s schedule) kept(now Instant, done, total int64) bool {
	return now < s.until && float64(now-s.from)/float64(s.until-s.from)*float64(total) <= float64(done)
}
