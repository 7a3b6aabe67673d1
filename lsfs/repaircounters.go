package lsfs

import "context"

// RepairCounters opens a pool that no process serves, sets reference counts, live bytes and the volumes' numbers of
// mapped blocks to what the maps say, and closes the pool with a checkpoint. It returns how many counters were wrong.
// If a map cannot be read it changes nothing: then no count can be trusted.
func RepairCounters(ctx context.Context, c Config) (corrected uint64, err error) {
	c.ScrubInterval, c.ScrubFrom = -1, ScrubState{Recount: true}
	s, err := Open(ctx, c)
	if err != nil {
		return 0, err
	}
	defer func() {
		if e := s.Close(); err == nil {
			err = e
		}
	}()
	s.rooms().scrub.mu.Lock()
	s.rooms().scrub.full = true
	s.rooms().scrub.mu.Unlock()
	if err := s.rooms().phases.refs.references(ctx); err != nil {
		return 0, err
	}
	return s.Scrub().Current.Counters, s.checkpoint()
}
