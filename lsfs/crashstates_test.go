package lsfs

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

var (
	crashStates = flag.Int64("crash.states", 0,
		"how many crash states TestCrashStates looks at; 0: 8,000, or 800 in brief runs")
	crashFirst = flag.Uint64("crash.first", 1, "its first seed")
	crashLanes = flag.Int("crash.lanes", 0, "how many seeds it works on at a time; 0: one for each processor")
)

// lane is one seed of the explorer: a pool with a past, and a chain of short
// workloads, each of which begins where a crash of the one before left the pool.
type lane struct {
	seed   uint64
	rng    *rand.Rand
	images []*devicetest.Image
	cfg    Config
	model  *site
	look   *reader
	lax    *rand.Rand
	claims *rand.Rand
	cold   bool
	meddle *rand.Rand // nil: nothing happens between the writes of the cleaner and of checkpoints
	driver *driver    // that has the images
	sum    *explored  // nil: nobody counts
}

// stats of a run of the explorer.
type explored struct {
	states, moments, workloads, lanes, full, goneOn, inside, merged, packed, groups, kept, ended, read,
	meddled, patched atomic.Int64
}

func (x *explored) met(s *Store) {
	if x == nil {
		return
	}
	x.read.Add(s.stats.read.groups.Load())
	if len(patchesOf(s)) > 0 {
		x.patched.Add(1)
	}
	p := &s.rooms().cleaner.packing
	x.packed.Add(p.blocks.Load())
	x.groups.Add(p.groups.Load())
	x.kept.Add(p.kept.Load())
	x.ended.Add(p.ended.Load())
}

// TestCrashStates cuts the power after every write and every flush of short random
// workloads, with nine kinds of loss of what was not flushed: nothing or all of it
// arrives, a quarter, half and three quarters of the sectors, a prefix, all but one
// sector, garbage in one, whole writes only. Outcomes that are equal are looked at
// once. After each cut the pool is opened, checked (REFS, LIVE, checksums, pages) and
// read back: it is the model after the last acknowledged change or a later one that
// was issued (DURABLE, ATOMIC-4K, ORDERED). Some go on from there and are opened again.
//
// A seed names a lane and gives the same states each time: -lsfs.seed=N.
func TestCrashStates(t *testing.T) {
	oneClient(t)
	t.Parallel()
	want := *crashStates
	if want == 0 {
		want = 8_000
		if brief() {
			want = 800
		}
	}
	device.Recycle()
	next := *crashFirst
	workers := *crashLanes
	if workers == 0 {
		workers = runtime.GOMAXPROCS(0)
	}
	if *seedFlag != 0 {
		next, workers, want = *seedFlag, 1, 1
	}
	var x explored
	var mu sync.Mutex
	var group sync.WaitGroup
	began, told := time.Now(), time.Now()
	for range workers {
		group.Go(func() {
			look := newReader()
			for {
				mu.Lock()
				seed := next
				next++
				enough := want <= x.states.Load() || t.Failed()
				if n := x.states.Load(); time.Since(told) > time.Minute {
					told = time.Now()
					fmt.Fprintf(os.Stderr, "%d crash states, seeds %d to %d, %.0f/s\n", n, *crashFirst, seed-1,
						float64(n)/time.Since(began).Seconds())
				}
				mu.Unlock()
				if enough {
					return
				}
				if err := exploreLane(seed, look, &x); err != nil {
					t.Errorf("%v\nreplay with: go test ./lsfs -run %s -lsfs.seed=%d", err, t.Name(), seed)
				}
			}
		})
	}
	group.Wait()
	if want >= 8_000 && x.merged.Load() == 0 {
		t.Error("no blocks were merged in all workloads")
	}
	if want >= 8_000 && (x.groups.Load() == 0 || x.kept.Load() == 0 || x.ended.Load() == 0 || x.read.Load() == 0) {
		t.Error("groups were not met")
	}
	if n := x.patched.Load(); want >= 800 && n < x.states.Load()/4 {
		t.Errorf("only %d pools had patches", n)
	}
	t.Logf("%d pools had patches", x.patched.Load())
	t.Logf("%d checkpoints were cut inside of operations, %d steps taken between writes of checkpoints and of the "+
		"cleaner", x.inside.Load(), x.meddled.Load())
	t.Logf("%d blocks merged, %d recompressed; %d groups made, %d moved whole, %d taken apart, %d read by starts "+
		"after crashes", x.merged.Load(), x.packed.Load(), x.groups.Load(), x.kept.Load(), x.ended.Load(),
		x.read.Load())
	t.Logf("%d crash states at %d moments of %d workloads, seeds %d to %d (%d pools ran full), %d went on, in %v",
		x.states.Load(), x.moments.Load(), x.workloads.Load(), *crashFirst, next-1, x.full.Load(), x.goneOn.Load(),
		time.Since(began).Round(time.Millisecond))
}

// exploreLane runs one seed.
func exploreLane(seed uint64, look *reader, x *explored) error {
	l := &lane{seed: seed, rng: rand.New(rand.NewPCG(seed, 0x6c616e65)), look: look, sum: x, cold: seed%2 == 0,
		model: &site{vols: map[vol.ID]*siteVolume{}}}
	const segment = format.SegmentMin
	if l.rng.IntN(2) == 0 {
		l.images = append(l.images, devicetest.NewImage("a", format.SuperblockArea+28*segment))
	} else {
		l.images = append(l.images, devicetest.NewImage("a", format.SuperblockArea+18*segment),
			devicetest.NewImage("b", format.SuperblockArea+10*segment))
	}
	l.cfg = explorerConfig(l.images)
	if l.rng.IntN(2) == 0 {
		l.cfg.CheckpointBytes = 64 << 10 // so that they are cut between the slices of one operation too
	}
	if p := somePortions(rand.New(rand.NewPCG(seed, 0x706f7274))); p != shipped {
		l.cfg.portions = p
	}
	if l.lax = rand.New(rand.NewPCG(seed, 0x6c6178)); l.lax.IntN(3) == 0 {
		l.lax = nil
	} else if l.lax.IntN(3) == 0 {
		l.cfg.FlushBytes = 16 << 10
	}
	if l.claims = rand.New(rand.NewPCG(seed, 0x636c6169)); l.claims.IntN(2) == 0 {
		l.claims = nil
	}
	if l.meddle = rand.New(rand.NewPCG(seed, 0x6d656464)); l.meddle.IntN(2) == 0 {
		l.meddle = nil
	} else {
		open := l.cfg.OpenDevice
		l.cfg.OpenDevice = func(path string) (device.Device, error) {
			d, err := open(path)
			if err != nil {
				return nil, err
			}
			return meddling{d.(*devicetest.Image), &l.driver}, nil
		}
	}
	var classes []disks.Class
	if len(l.images) == 2 && rand.New(rand.NewPCG(seed, 0x74696572)).IntN(2) == 0 {
		classes = []disks.Class{disks.Flash, disks.Capacity}
	}
	err := Format(context.Background(), FormatConfig{Pool: [16]byte{9}, Key: testKey, Devices: l.cfg.Devices,
		Classes: classes, SegmentBytes: segment, OpenDevice: l.cfg.OpenDevice})
	if err != nil {
		return err
	}
	x.lanes.Add(1)
	if err := l.past(l.rng.IntN(3) * l.rng.IntN(150)); err != nil {
		if errors.Is(err, errFull) {
			x.full.Add(1)
			return nil
		}
		return fmt.Errorf("seed %d, past: %w", seed, err)
	}
	for n := range 5 {
		if err := l.workload(n, x); err != nil {
			if errors.Is(err, errFull) {
				x.full.Add(1)
				return nil
			}
			return fmt.Errorf("seed %d, workload %d: %w", seed, n, err)
		}
	}
	return nil
}

func (l *lane) panicked(p any) {
	fmt.Fprintf(os.Stderr, "the store panics: %v\nreplay with: go test ./lsfs -run TestCrashStates -lsfs.seed=%d\n", p,
		l.seed)
}

// start opens the pool for a driver.
func (l *lane) start(d *driver, model *site) error {
	err := d.start(l.cfg, model, l.panicked)
	l.driver = d
	return err
}

func (l *lane) abandon(d *driver) {
	l.driver = nil
	if l.sum != nil {
		l.sum.meddled.Add(int64(d.meddled))
	}
	d.abandon()
}

// past gives the pool a history, so that its segments hold what was there before.
func (l *lane) past(steps int) error {
	d := &driver{rng: l.rng, images: l.images, big: true, lax: l.lax, claims: l.claims, cold: l.cold, meddler: l.meddle}
	if err := l.start(d, l.model); err != nil {
		return err
	}
	defer l.abandon(d)
	for range steps {
		if err := d.step(); err != nil {
			return err
		}
	}
	l.model = d.model()
	l.sum.met(d.s)
	return nil
}

// workload records a few steps and looks at every crash in them. The pool is left
// at one of those crashes, or at the end.
func (l *lane) workload(number int, x *explored) error {
	x.workloads.Add(1)
	tape := &devicetest.Tape{}
	for i, m := range l.images {
		m.Mark()
		m.Record(tape, i)
	}
	d := &driver{rng: l.rng, images: l.images, tape: tape, lax: l.lax, claims: l.claims, cold: l.cold, meddler: l.meddle}
	run := func() error {
		if err := l.start(d, l.model); err != nil {
			return err
		}
		defer l.abandon(d)
		for range 3 + l.rng.IntN(4) {
			if err := d.step(); err != nil {
				return fmt.Errorf("%s: %w", d.current, err)
			}
		}
		x.merged.Add(d.s.rooms().merger.blocks.Load())
		x.inside.Add(d.inside)
		l.sum.met(d.s)
		return nil
	}
	err := run()
	for _, m := range l.images {
		m.Record(nil, 0)
		m.Rollback()
	}
	if err != nil {
		return err
	}
	events := tape.Events
	end := [2]int{d.acked, len(d.models) - 1}
	leave := len(events)
	if l.rng.IntN(2) == 0 && leave > 0 {
		leave = l.rng.IntN(leave)
	}
	var unsynced []devicetest.Event
	var outcomes []uint64
	for i := range events {
		e := &events[i]
		if e.Kind == devicetest.Write {
			unsynced = append(unsynced, *e)
		} else {
			unsynced = l.sync(unsynced, e.Unit)
		}
		// Operations acknowledged before the next event must be there already; those issued later cannot.
		acked, issued := end[0], e.Stamp[1]
		if i+1 < len(events) {
			acked = events[i+1].Stamp[0]
		}
		x.moments.Add(1)
		outcomes = outcomes[:0]
		for loss := range devicetest.Losses {
			if loss > 0 && len(unsynced) == 0 {
				break
			}
			fresh, err := l.state(loss, number, i, unsynced, &outcomes, d.models[acked:max(acked, issued)+1], x)
			if err != nil {
				return fmt.Errorf("event %d of %d, %v: %w\nsteps: %q", i, len(events), loss, err, d.done)
			}
			if fresh {
				x.states.Add(1)
			}
		}
		if i == leave {
			break
		}
	}
	if leave == len(events) && l.lax == nil {
		l.model = d.models[end[0]]
		return nil
	}
	// The next workload begins at a crash of this one.
	if leave < len(events) {
		devicetest.Keep50.Cut(l.images, unsynced, l.rng)
	}
	s, err := open(context.Background(), l.cfg)
	if err != nil {
		return err
	}
	defer s.free()
	found, err := l.look.find(s, d.models)
	if err != nil {
		return err
	}
	l.model = d.models[found]
	return nil
}

// sync makes the unsynced writes of one image arrive and returns the others.
func (l *lane) sync(unsynced []devicetest.Event, unit int) []devicetest.Event {
	left := unsynced[:0:0]
	for _, w := range unsynced {
		if w.Unit == unit {
			l.images[unit].Put(w.Off, w.Data)
		} else {
			left = append(left, w)
		}
	}
	return left
}

// state cuts the power once and looks at the result. fresh says that no cut of this
// moment had the same outcome.
func (l *lane) state(loss devicetest.Loss, workload, event int, unsynced []devicetest.Event, outcomes *[]uint64,
	models []*site, x *explored) (fresh bool, err error) {
	for _, m := range l.images {
		m.Mark()
	}
	defer func() {
		for _, m := range l.images {
			m.Rollback()
		}
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v", p)
		}
	}()
	rng := rand.New(rand.NewPCG(l.seed<<8|uint64(workload), uint64(event)<<8|uint64(loss)))
	outcome := loss.Cut(l.images, unsynced, rng)
	if slices.Contains(*outcomes, outcome) {
		return false, nil
	}
	*outcomes = append(*outcomes, outcome)
	found, err := l.inspect(models)
	if err != nil || rng.IntN(16) != 0 {
		return true, err
	}
	// Go on from here, and open once more.
	x.goneOn.Add(1)
	d := &driver{rng: rng, images: l.images, lax: l.lax, claims: l.claims, cold: l.cold, meddler: l.meddle}
	if err := l.start(d, models[found]); err != nil {
		return true, fmt.Errorf("go on: %w", err)
	}
	for range 1 + rng.IntN(3) {
		if err = d.step(); err != nil {
			break
		}
	}
	l.abandon(d)
	if errors.Is(err, errFull) {
		return true, nil
	}
	if err == nil {
		_, err = l.inspect([]*site{d.model()})
	}
	if err != nil {
		return true, fmt.Errorf("after going on by %q: %w", d.done, err)
	}
	return true, nil
}

// inspect opens the pool, proves it, and says which of the models it is.
func (l *lane) inspect(models []*site) (int, error) {
	s, err := open(context.Background(), l.cfg)
	if err != nil {
		return 0, err
	}
	defer s.free()
	found, err := l.look.find(s, models)
	if err != nil {
		return 0, err
	}
	r, err := s.check(context.Background(), true)
	if err != nil {
		return 0, err
	}
	l.sum.met(s)
	if !r.OK() {
		return 0, fmt.Errorf("%d problems: %q", r.Count, r.Problems)
	}
	return found, nil
}
