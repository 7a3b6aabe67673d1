package lsfs

import "sync/atomic"

// doubts says how far reference counts can be trusted. The core notes a doubt where it arises; a scrub that has
// counted all references ends it.
type doubts struct {
	// low: some count may be too low. No segment is reused and no identity ends until a scrub has found all counts
	// right. A flag of the superblocks keeps the doubt over restarts.
	low atomic.Bool
	// high: some counts may be too high, or a number of mapped blocks wrong. The blocks stay taken until the next
	// scrub, which is due at once. It takes the doubt over (ScrubState.Recount).
	high atomic.Bool
	// dangling: maps may name identities that do not exist. The superblocks have a flag for it, too.
	dangling atomic.Bool
}

// dangles says whether a map may name an identity that does not exist.
func (d *doubts) dangles() bool { return d.dangling.Load() || d.low.Load() }
