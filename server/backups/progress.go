package backups

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// progress is how far an attempt is.
type progress struct {
	now func() time.Time

	mu sync.Mutex
	cluster.BackupProgress
	last  uint64 // Moved at the last beat
	since time.Time
}

// at counts a range that was read or written.
func (p *progress) at(end uint64, moved int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.Done, p.Moved = end, p.Moved+uint64(moved)
}

// beat returns the progress, with the rate since the last beat.
func (p *progress) beat() cluster.BackupProgress {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	if seconds := now.Sub(p.since).Seconds(); !p.since.IsZero() && seconds > 0 {
		p.Rate = uint64(float64(p.Moved-p.last) / seconds)
	}
	p.last, p.since = p.Moved, now
	return p.BackupProgress
}

// counted passes a content on and counts it.
type counted struct {
	backup.Taker
	*progress
}

func (c counted) Data(offset uint64, data []byte) error {
	c.at(offset+uint64(len(data)), len(data))
	return c.Taker.Data(offset, data)
}

func (c counted) Zeros(offset, length uint64) error {
	c.at(offset+length, 0)
	return c.Taker.Zeros(offset, length)
}

// lossy is a counted that goes on when content is lost at the target, and notes where.
type lossy struct {
	counted
	lost *losses
}

func (l lossy) Damaged(offset, length uint64) error {
	l.at(offset+length, 0)
	l.lost.add(offset, length)
	return nil
}

// losses are the ranges of a volume that are lost at its target.
type losses struct {
	bytes  uint64
	ranges int
	end    uint64 // of the last one
	list   []lossRange
}

type lossRange struct{ offset, length uint64 }

// lossesMost is how many ranges are listed.
const lossesMost = 50

func (l *losses) add(offset, length uint64) {
	l.bytes += length
	together := l.ranges > 0 && l.end == offset
	l.end = offset + length
	if !together {
		l.ranges++
	}
	switch {
	case together && l.ranges <= lossesMost:
		l.list[l.ranges-1].length += length
	case !together && l.ranges <= lossesMost:
		l.list = append(l.list, lossRange{offset, length})
	}
}

// text lists the ranges for an administrator; empty: nothing is lost.
func (l *losses) text() string {
	if l.ranges == 0 {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "data that is lost at the target reads as zeros: %s, at the offsets", vol.Size(l.bytes))
	for _, r := range l.list {
		fmt.Fprintf(&b, " %d-%d", r.offset, r.offset+r.length-1)
	}
	if more := l.ranges - len(l.list); more > 0 {
		fmt.Fprintf(&b, " and %d more", more)
	}
	return b.String()
}
