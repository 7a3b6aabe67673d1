package sim

import "time"

// A resync takes milliseconds here, and the administrator acts every few seconds. So by chance the two would hardly
// ever meet between two steps of a resync, although real ones take hours.

// meddle is called where a store reads versions, compares maps or forges a snapshot. Sometimes it has the administrator
// act now: a snapshot is taken or deleted, a volume grows or is rolled back. The store takes its time meanwhile.
func (s *store) meddle() {
	r := s.w.meddles
	if r == nil || s.w.isHealing() || !r.chance(0.2) {
		return
	}
	select {
	case s.w.step <- struct{}{}:
		time.Sleep(r.between(0, 300*time.Millisecond))
		s.p.gate()
	default: // the administrator is busy
	}
}

// awaitStep waits until a store calls for the administrator, but no longer than limit.
func (w *world) awaitStep(limit time.Duration) {
	if w.meddles == nil {
		return
	}
	select {
	case <-w.step:
	case <-time.After(limit):
	case <-w.healing:
	case <-w.stop:
	}
}
