package lsfs

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// With a busyScale of 16, a segment takes several commits of a mover, as a real one does.
var busyScale = flag.Int64("busy.scale", 1, "factor for segments, disks and writes of the busy pool; a power of two")

// TestBusyModel has all background work run beside hosts, in virtual time. The pool has several slow disks of random
// classes, and is a quarter full to overfull. Disks come, leave, fail and are lost, and the power goes at any moment.
// No admitted operation may fail or stall, and drains and repairs must end. A seed does not fix the order of
// goroutines, so a failure may need several runs.
func TestBusyModel(t *testing.T) {
	t.Parallel()
	steps := 40
	if lab.Race {
		steps = 4
	}
	eachSeed(t, 3, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			p := newBusyPool(t, seed)
			defer p.stop()
			p.resume()
			for i := 0; i < steps && !t.Failed(); i++ {
				time.Sleep(time.Duration(p.rng.Int64N(int64(2 * time.Second))))
				p.disturb()
			}
			if !t.Failed() {
				p.finish()
				p.mustRest()
			}
		})
	})
}

// TestBusyDrain: a disk is replaced while hosts keep the cleaner from ever catching up.
func TestBusyDrain(t *testing.T) {
	if lab.Race {
		t.Skip("the detector slows it too much, and TestBusyModel has the same goroutines")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const seed = 12 // of a pool of flash that gets more than three quarters full
		p := newBusyPool(t, seed)
		defer p.stop()
		old, err := p.s.AddDevice(t.Context(), p.newDisk(disks.Flash, 2), disks.NewDisk{})
		p.allow(err)
		p.resume()
		time.Sleep(40 * time.Second)
		_, err = p.s.AddDevice(t.Context(), p.newDisk(disks.Flash, 4), disks.NewDisk{Replaces: old.ID})
		p.allow(err)
		time.Sleep(6 * time.Second)
		if slices.ContainsFunc(p.s.Devices(), func(d disks.Info) bool { return d.ID == old.ID }) {
			t.Errorf("the disk does not leave: %+v", p.s.Devices())
		}
	})
}

// TestSuccessorIsLost: a new disk dies while it replaces an old one. The old disk is used again, and can be replaced by
// the next one.
func TestSuccessorIsLost(t *testing.T) {
	if lab.Race {
		t.Skip("the detector slows it too much, and TestBusyModel has the same goroutines")
	}
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const seed = 7 // of a pool with two flash disks and one capacity disk
		p := newBusyPool(t, seed)
		defer p.stop()
		p.resume()
		old := p.s.Devices()[2]
		replace := func() disks.Info {
			d, err := p.s.AddDevice(t.Context(), p.newDisk(old.Class, 128), disks.NewDisk{Class: old.Class, Replaces: old.ID})
			p.allow(err)
			return d
		}
		p.allow(p.s.DrainDevice(t.Context(), p.s.Devices()[0].ID))
		time.Sleep(15 * time.Second)
		p.halt()
		time.Sleep(5 * time.Minute) // log and maps return to flash
		successor := replace()
		time.Sleep(500 * time.Millisecond)
		p.cutPower()
		p.startWithout(successor)
		if d := p.s.Devices()[2]; d.ID != old.ID || d.State != disks.OK {
			t.Fatalf("%+v, %+v", p.s.Devices(), p.s.Room())
		}
		replace()
		p.resume()
		p.finish()
	})
}

// busyPool is a store under load.
type busyPool struct {
	*rig
	t   *testing.T
	rng *rand.Rand
	s   *Store

	hosts   []*busyHost
	working sync.WaitGroup
	halted  atomic.Bool // hosts end
	failing atomic.Bool // the store may stop
	rotten  atomic.Bool // reads may find damage
	numbers sync.Map    // of all written blocks, by fingerprint
	classes sync.Map    // by path
}

func newBusyPool(t *testing.T, seed uint64) *busyPool {
	p := &busyPool{rig: &rig{tb: t, disks: map[string]*devicetest.Disk{}}, t: t, rng: testRand(seed)}
	classes := slices.Repeat([]disks.Class{disks.Flash}, 1+p.rng.IntN(4))
	if seed%3 != 0 {
		classes = append(classes[:(len(classes)+1)/2],
			slices.Repeat([]disks.Class{disks.Capacity}, 1+p.rng.IntN(3))...)
	}
	for _, class := range classes {
		p.names = append(p.names, p.newDisk(class, 12+p.rng.Int64N(int64(160/len(classes)))))
	}
	p.configure()
	p.persist()
	c := &p.cfg
	c.OpenDevice, c.ScrubInterval, c.Discard = p.openSlow, -1, p.rng.IntN(2) == 0
	c.GarbageMax, c.ColdAfter = 10+p.rng.IntN(20), time.Second<<p.rng.IntN(16)
	c.portions = shipped
	c.portions.amend, c.portions.stripe, c.portions.stripeSegments, c.portions.trials = 1, 4*format.PageSize, 32, 1
	c.Event = func(e Event) {
		if e.Code != "corrupt" && e.Code != "block-repaired" {
			t.Log(time.Now().Format("04:05.0"), e.Code, e.Text)
		}
	}
	p.allow(Format(t.Context(), FormatConfig{Key: testKey, Devices: p.names, Classes: classes,
		SegmentBytes: uint32(*busyScale) * format.SegmentMin, OpenDevice: p.open}))
	p.s = p.start()
	const hosts = 3
	blocks := p.s.Room().Usable * (30 + p.rng.Int64N(110)) / 100 / dedup.BlockSize / hosts
	for id := vol.ID(1); id <= hosts; id++ {
		mustCreate(t, p.s, id, uint64(blocks))
		p.hosts = append(p.hosts, &busyHost{pool: p, rng: testRand(p.rng.Uint64()), id: id,
			content: make([]uint64, blocks)})
	}
	t.Log("disks:", classes)
	return p
}

func (p *busyPool) newDisk(class disks.Class, mib int64) (path string) {
	path = p.addDisk(p.rng.Uint64(), *busyScale*mib<<20)
	p.classes.Store(path, class)
	return path
}

// allow fails the test for any error but the expected ones, unless a disk is failing.
func (p *busyPool) allow(err error, expected ...error) {
	p.t.Helper()
	if err != nil && !p.failing.Load() && !slices.ContainsFunc(expected, func(e error) bool { return errors.Is(err, e) }) {
		p.t.Error(err)
	}
}

// resume checks a store that has just been opened, and sets the hosts to work.
func (p *busyPool) resume() {
	for _, h := range p.hosts {
		h.catchUp(p.s)
	}
	if p.rng.IntN(3) == 0 { // else hosts meet the work that follows a start
		p.verify()
	}
	p.s.SetDonor(p.donate, noSpots)
	p.halted.Store(false)
	for _, h := range p.hosts {
		p.working.Go(func() { h.work(p.s) })
	}
}

func (p *busyPool) verify() {
	for _, h := range p.hosts {
		h.catchUp(p.s)
		for start := 0; start < len(h.content); start += 64 {
			h.verify(p.s, start, min(start+64, len(h.content)))
		}
	}
	if !hasLostDisk(p.s) {
		mustCheck(p.t, p.s)
	}
}

func (p *busyPool) halt() {
	p.halted.Store(true)
	p.working.Wait()
}

func (p *busyPool) stop() {
	if p.halt(); p.s != nil {
		s := p.s
		p.s = nil
		p.allow(s.Close())
	}
}

func (p *busyPool) donate(_ context.Context, list []Wanted) {
	time.Sleep(50 * time.Millisecond)
	c := newClient(p.t, nil)
	for i := range list {
		n, _ := p.numbers.Load(list[i].Fingerprint)
		list[i].Block, _ = c.reduce(busyBlock(n.(uint64)), false)
	}
}

// disturb does one random thing to the pool.
func (p *busyPool) disturb() {
	ctx, s, all := p.t.Context(), p.s, p.s.Devices()
	d, k, room := all[p.rng.IntN(len(all))], p.rng.IntN(20), s.Room()
	p.t.Logf("%s step %d with %s, %d %% full", time.Now().Format("04:05.0"), k, d.Path,
		100*room.Live/max(room.Usable, 1))
	var err error
	switch {
	case k == 0 && len(all) < 6:
		_, err = s.AddDevice(ctx, p.newDisk(d.Class, 16), disks.NewDisk{Class: d.Class})
	case k == 1 && len(all) < 6:
		_, err = s.AddDevice(ctx, p.newDisk(d.Class, max(d.DiskBytes>>20 / *busyScale, 16)),
			disks.NewDisk{Class: d.Class, Replaces: d.ID})
	case k == 2 || k == 3:
		err = s.DrainDevice(ctx, d.ID)
	case k == 4:
		err = s.KeepDevice(ctx, d.ID)
	case k == 5:
		err = s.RemoveDevice(ctx, d.ID)
	case k == 6:
		s.StartScrub(true)
	case k == 7:
		displace(s)
	case k == 8:
		p.stop()
		p.s = p.start()
		p.resume()
	case k == 9 || k == 10:
		p.cutPower()
		p.s = p.start()
		p.resume()
	case 11 <= k && k < 14 && d.Class == disks.Capacity && len(all) > 1 && !hasLostDisk(s):
		p.cutPower()
		p.startWithout(d)
		p.resume()
	case k == 14:
		p.failDisk(d)
	case k == 15 && !hasLostDisk(s):
		p.rot()
	}
	p.allow(err, ErrNoSpace, disks.ErrDevice)
}

// failDisk has a write or a flush fail soon, and starts the store again.
func (p *busyPool) failDisk(d disks.Info) {
	disk := p.disks[d.Path]
	if disk == nil {
		return // it is lost
	}
	p.failing.Store(true)
	disk.FailNth(devicetest.Write+devicetest.Kind(p.rng.IntN(2)), 1+p.rng.IntN(10), nil)
	time.Sleep(time.Second)
	p.stop()
	disk.Heal()
	p.failing.Store(false)
	p.s = p.start()
	p.resume()
}

// rot damages one or two blocks of each segment, and has a scrub repair them.
func (p *busyPool) rot() {
	p.rotten.Store(true)
	defer p.rotten.Store(false)
	p.allow(p.s.WaitScrub(p.t.Context()))
	rotSome(p.s, p.rig, p.rng, 40*int(*busyScale))
	if last := mustScrub(p.t, p.s); last.Lost+last.Counters > 0 {
		p.t.Errorf("the scrub finds %+v", last)
	}
}

// cutPower replaces the disks by what a power cut at this moment leaves of them.
func (p *busyPool) cutPower() {
	synctest.Wait()
	left := p.crashAll(devicetest.CrashOptions{Seed: p.rng.Uint64(), Keep: p.rng.Float64(), Tear: p.rng.IntN(2) == 0})
	p.stop()
	p.disks, p.names, p.cfg.Devices, p.cfg.Generation = left.disks, left.names, left.names, left.cfg.Generation
}

// startWithout gives a disk up, unless it holds log, metadata or all free segments. If too few are left for cleaning,
// the pool gets another disk.
func (p *busyPool) startWithout(d disks.Info) {
	was := p.disks[d.Path]
	p.disks[d.Path], p.cfg.Forget = nil, []disks.ID{d.ID}
	var err error
	if p.s, err = Open(p.t.Context(), p.cfg); err != nil {
		p.allow(err, disks.ErrLost)
		p.disks[d.Path], p.cfg.Forget = was, nil
		p.s = p.start()
		return
	}
	p.disks[d.Path] = devicetest.New(1, was.Size())
	if p.s.segs.Free() <= tightSegments {
		_, err = p.s.AddDevice(p.t.Context(), p.newDisk(disks.Capacity, 16), disks.NewDisk{Class: disks.Capacity})
		p.allow(err)
	}
}

// finish gives the pool room, waits for drains and repairs beside the hosts, and has it scrubbed.
func (p *busyPool) finish() {
	if hasLostDisk(p.s) {
		_, err := p.s.AddDevice(p.t.Context(), p.newDisk(disks.Capacity, 256), disks.NewDisk{Class: disks.Capacity})
		p.allow(err)
	}
	leaving := func(d disks.Info) bool {
		return d.State == disks.Draining || d.State == disks.Leaving || d.State == disks.Lost
	}
	for began := time.Now(); slices.ContainsFunc(p.s.Devices(), leaving); time.Sleep(time.Second) {
		if time.Since(began) > 10*time.Minute {
			p.t.Fatalf("a disk does not leave: %+v, %+v", p.s.Devices(), p.s.Room())
		}
	}
	p.halt()
	p.verify()
	p.allow(p.s.WaitScrub(p.t.Context()))
	if last := mustScrub(p.t, p.s); last.Damaged+last.Counters > 0 {
		p.t.Errorf("the scrub finds %+v", last)
	}
}

// mustRest checks that the idle pool stops moving data, however few segments are free and however little garbage is
// left. It first takes away the free segments that the cleaner makes.
func (p *busyPool) mustRest() {
	s := p.s
	left := tightSegments + p.rng.Int32N(core{s}.levels().goal()-tightSegments)
	for range 120 {
		takeFree(s, left)
		time.Sleep(time.Second)
	}
	time.Sleep(2 * time.Minute)
	before := s.stats.logBytes.Load()
	time.Sleep(2 * time.Minute)
	// A full pool tries again each minute. Blocks may still be demoted, and packed when they become cold.
	if n := s.stats.logBytes.Load() - before; n > 2*s.Room().Live+*busyScale*32<<20 {
		p.t.Errorf("an idle pool writes %d MiB in two minutes: %+v", n>>20, core{s}.levels())
	}
}

func hasLostDisk(s *Store) (yes bool) {
	s.segs.Inspect(func() { yes = slices.ContainsFunc(s.segs.Disks(), (*disks.Disk).Lost) })
	return yes
}

// openSlow opens a disk with the speed of its class, in proportion to the small segments.
func (p *busyPool) openSlow(path string) (device.Device, error) {
	d, err := p.open(path)
	if err != nil {
		return nil, err
	}
	paced := devicetest.Pace(unevenDisk{d})
	paced.Set(*busyScale*16<<20, 200*time.Microsecond)
	if class, _ := p.classes.Load(path); class == disks.Capacity {
		paced.Set(*busyScale*6<<20, 2*time.Millisecond)
		paced.SetSeek(time.Millisecond)
	}
	return paced, nil
}

// unevenDisk delays each call before it takes effect, now and then for long. So calls overtake each other.
type unevenDisk struct{ device.Device }

func (d unevenDisk) delayed() device.Device {
	if time.Sleep(rand.N(300 * time.Microsecond)); rand.N(500) == 0 {
		time.Sleep(rand.N(300 * time.Millisecond))
	}
	return d.Device
}

func (d unevenDisk) ReadAt(p []byte, off int64) error  { return d.delayed().ReadAt(p, off) }
func (d unevenDisk) WriteAt(p []byte, off int64) error { return d.delayed().WriteAt(p, off) }
func (d unevenDisk) Discard(off, n int64) error        { return d.delayed().Discard(off, n) }
func (d unevenDisk) Flush() error                      { return d.delayed().Flush() }
