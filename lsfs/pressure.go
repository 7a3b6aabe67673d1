package lsfs

import (
	"sync"
	"time"
)

// pressure has segments packed before they are cold, while somebody waits for room. A new copy gets blocks without the
// savings of groups, and may need 50 % more room than in the pool that they come from.
type pressure struct {
	mu     sync.Mutex
	asked  time.Time // when room was last asked for
	gained time.Time // when a segment was last packed, or the asking began
	spent  bool      // the last search found no segment to pack
}

const (
	// pressureLasts is how long packing goes on after the last ask.
	pressureLasts = 2 * cleanTick
	// pressurePatience is how long callers wait for a cleaner that packs nothing: it may be busy, or stuck.
	pressurePatience = 30 * time.Second
)

// ask has segments packed, and returns true if that is worth waiting for. A caller that waits asks again and again.
func (p *pressure) ask() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if now.Sub(p.asked) > pressurePatience {
		p.gained, p.spent = now, false
	}
	p.asked = now
	return !p.spent && now.Sub(p.gained) < pressurePatience
}

// on returns true while room is asked for.
func (p *pressure) on() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.asked) < pressureLasts
}

// note records whether a segment was found, and packed.
func (p *pressure) note(packed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spent = !packed
	if packed {
		p.gained = time.Now()
	}
}
