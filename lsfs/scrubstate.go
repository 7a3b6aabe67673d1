package lsfs

import (
	"slices"
	"time"
)

// ScrubPhase is the kind of data that a pass is verifying.
type ScrubPhase string

const (
	ScrubIdle        ScrubPhase = ""
	ScrubSuperblocks ScrubPhase = "superblocks"
	ScrubPages       ScrubPhase = "pages"
	ScrubReferences  ScrubPhase = "references"
	ScrubBlocks      ScrubPhase = "blocks"
	ScrubCommits     ScrubPhase = "commits"
)

// scrubOrder is the order of the phases of a pass.
var scrubOrder = []ScrubPhase{ScrubSuperblocks, ScrubPages, ScrubReferences, ScrubBlocks, ScrubCommits}

// after says whether p comes later in a pass than other.
func (p ScrubPhase) after(other ScrubPhase) bool {
	return slices.Index(scrubOrder, p) > slices.Index(scrubOrder, other)
}

// ScrubResult counts what a pass found.
type ScrubResult struct {
	Started  time.Time `json:"started"`
	Finished time.Time `json:"finished"` // zero: not finished
	Blocks   uint64    `json:"blocks"`   // stored blocks that were read
	Pages    uint64    `json:"pages"`    // metadata pages that were read
	Bytes    uint64    `json:"bytes"`    // read from the devices
	Damaged  uint64    `json:"damaged"`  // damaged blocks, pages, headers and superblocks
	Repaired uint64    `json:"repaired"` // of the damaged ones
	Lost     uint64    `json:"lost"`     // of the damaged ones: no intact copy was in reach
	Counters uint64    `json:"counters"` // counts of references, mapped blocks and live bytes that were corrected
}

// ScrubState is what must survive a restart, so that a pass can go on and lost blocks stay known.
type ScrubState struct {
	Phase   ScrubPhase  `json:"phase"`
	Next    uint64      `json:"next"` // place in the phase
	Stopped bool        `json:"stopped"`
	Current ScrubResult `json:"current"`
	Last    ScrubResult `json:"last"` // the last finished pass
	// Recount: changes have gone on without unreadable metadata, and no pass has proven all counters since.
	Recount bool `json:"recount,omitempty"`
	// Lost lists places of blocks whose content no node in reach had when it was last looked for: only places that the
	// store came across, and at most 4096.
	Lost []Place `json:"lost,omitempty"`
}

// ScrubStatus is the state of scrubbing.
type ScrubStatus struct {
	ScrubState
	Running   bool
	FullSpeed bool
	Done      float64       // of the pass, 0 to 1
	Left      time.Duration // at the speed so far; 0: not known
	NextPass  time.Time     // when the next one begins by itself
	Reclaim   bool          // false: a count was too low, no space is freed until a pass finds all right
}
