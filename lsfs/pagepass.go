package lsfs

import "github.com/twinsan/twinsan/lsfs/disks"

// pagePass keeps the cleaner, or demotion, from moving the same pages again and again. A checkpoint leaves garbage
// between the pages that it writes: its root and pages of the directory. Cleaning such a segment takes checkpoints,
// which leave as much.
//
// A pass begins with a victim that has only pages. It ends when pages may have died for another reason: with a victim
// that has blocks, or after commits.
type pagePass struct {
	running bool
	began   uint64 // by the log's clock
	repeats int    // victims that the pass itself has written
}

const (
	// passCommits end a pass. They take a second under load, and minutes with only the heartbeats of hosts.
	passCommits = 1024
	// While operations wait for room, the smallest gain counts. Then one commit ends a pass, and it may have
	// repeatsMax repeats.
	repeatsMax = 64
	// flashRepeats let demotion join the segments that its own small checkpoints have left half empty.
	flashRepeats = 8
)

// note is called for each victim.
func (p *pagePass) note(seg *disks.Segment, clock uint64) {
	switch {
	case seg.Live() > 0 || !p.running:
		*p = pagePass{running: seg.Live() == 0, began: clock}
	case p.wrote(seg):
		p.repeats++
	}
}

// expire ends a pass that is over.
func (p *pagePass) expire(clock uint64, short bool) {
	if p.began+passCommits < clock || short && p.began < clock {
		p.running = false
	}
}

// spares says whether the segments that the pass has written are left alone. It ends a pass that is over.
func (p *pagePass) spares(clock uint64, short bool) bool {
	p.expire(clock, short)
	return p.running && (!short || repeatsMax <= p.repeats)
}

// sparesOnFlash says whether demotion leaves alone the segments that the pass has written.
func (p *pagePass) sparesOnFlash() bool { return p.running && flashRepeats <= p.repeats }

// wrote says whether a segment has only pages, and was written since the pass began.
func (p *pagePass) wrote(seg *disks.Segment) bool { return seg.Live() == 0 && p.began <= seg.Written() }
