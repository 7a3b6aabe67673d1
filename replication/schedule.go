package replication

// schedule says how far the resyncs of a node have to be at each moment, so that a replica is in sync within twice its
// absence (Y6). The work is spread evenly between the two instants. It includes the volumes that wait, or the first
// resync could use up all of the time.
type schedule struct{ from, until Instant }

// scheduleAfter returns the schedule for a replica that is back after an absence. Nothing is due at first: a replica
// that has just started is slow. A quarter of the absence is left for the start of the node and the end of the resync.
func scheduleAfter(back, absence Instant) schedule {
	return schedule{from: back + absence/4, until: back + absence/4*7}
}

// kept returns true if enough of the total is done. The zero schedule is never kept.
func (s schedule) kept(now Instant, done, total int64) bool {
	return now < s.until && float64(now-s.from)/float64(s.until-s.from)*float64(total) <= float64(done)
}
