package disks

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
)

var testKey = dedup.Key{1, 2, 3}

var errFull = errors.New("no room")

// machine has disks by path.
type machine map[string]*devicetest.Disk

func (m machine) open(path string) (device.Device, error) {
	d := m[path]
	if d == nil {
		return nil, fmt.Errorf("%s is not plugged in", path)
	}
	d.SetPath(path)
	d.Reopen()
	return d, nil
}

// add plugs in an empty disk with room for so many segments.
func (m machine) add(path string, segments int64) {
	m[path] = devicetest.New(uint64(len(m)+1), format.SuperblockArea+segments*format.SegmentMin)
}

// crash returns the machine after a power cut.
func (m machine) crash(o devicetest.CrashOptions) machine {
	after := machine{}
	for path, d := range m {
		after[path] = d.Crash(o)
	}
	return after
}

// pool is an open pool without a store: its checkpoints write superblocks and nothing else.
type pool struct {
	mu      sync.RWMutex
	segs    *Segments
	supers  *Superblocks
	members *Membership

	events    []string
	persisted []string // "generation: path state, ..."
	room      int64    // segments that the data takes
	usable    int64    // as Resized left it
	woken     int
	failure   error
}

func (m machine) search(paths ...string) *Search {
	return &Search{Paths: paths, Open: m.open, Key: testKey,
		News: News{slog.New(slog.DiscardHandler), func(string, string) {}}}
}

func (m machine) format(tb testing.TB, paths ...string) {
	tb.Helper()
	err := Format(tb.Context(), FormatConfig{Pool: [16]byte{7}, Key: testKey, Devices: paths, OpenDevice: m.open,
		SegmentBytes: format.SegmentMin})
	if err != nil {
		tb.Fatal(err)
	}
}

// start opens the pool with all of its segments free.
func (m machine) start(tb testing.TB, paths ...string) *pool {
	tb.Helper()
	p := &pool{}
	c := m.search(paths...)
	c.News.Event = func(code, _ string) { p.events = append(p.events, code) }
	present, sb, err := c.Import()
	if err != nil {
		tb.Fatal(err)
	}
	if p.segs, err = New(&p.mu, present, sb.Segments, sb.SegmentBytes); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := p.segs.Close(); err != nil {
			tb.Error(err)
		}
	})
	p.segs.Empty(nil)
	p.supers = NewSuperblocks(p.segs, sb, c.News)
	p.members = NewMembership(p.segs, p.supers, p, c.News, m.open, func(generation uint64, disks []Info) error {
		line := fmt.Sprintf("%d:", generation)
		for _, d := range disks {
			line += fmt.Sprintf(" %s %s", d.Path, d.State)
		}
		p.persisted = append(p.persisted, line)
		return nil
	})
	return p
}

func (p *pool) Failure() error { return p.failure }

func (p *pool) Between(f func()) { p.segs.Change(f) }

func (p *pool) Checkpoint() error {
	var l List
	p.segs.Inspect(func() { l = p.supers.List() })
	return p.supers.Write(&l, func(sb *format.Superblock) { sb.Checkpoint++ })
}

func (p *pool) Resized() { p.usable = int64(p.segs.Active()) }

func (p *pool) Fits(segments, _ int64, _ string) error {
	if segments < p.room {
		return errFull
	}
	return nil
}

func (p *pool) Wake() { p.woken++ }

// states returns the state of each disk by path.
func (p *pool) states() (all map[string]State) {
	all = map[string]State{}
	for _, d := range p.members.Disks() {
		all[d.Path] = d.State
	}
	return all
}

// disk finds a disk by its path.
func (p *pool) disk(path string) *Disk {
	all := p.segs.Disks()
	return all[slices.IndexFunc(all, func(d *Disk) bool { return d.Path() == path })]
}
