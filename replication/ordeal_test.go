//go:build simruntime

package replication

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	_ "unsafe" // for linkname

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

var ordealSeed = flag.Uint64("ordeal.seed", 1, "seed of TestOrdeal")

// seedRuntime seeds the choices of the simulator's runtime (tests/sim/overlay). With the usual one no run could be
// repeated, and time would stand still while a goroutine waits for a mutex.
//
//go:linkname seedRuntime github.com/twinsan/twinsan/tests/sim.runtimeSeed
func seedRuntime(seed uint64)

// TestOrdeal runs nodes with real stores in virtual time. Hosts and the administrator use all that a volume can do,
// while nodes lose power, pools fill up and a disk loses blocks and metadata. Every read must return what a model says,
// and in the end all copies hold it. The simulator cannot show that: its stores have no pages and no segments.
func TestOrdeal(t *testing.T) {
	_ = dedup.Decode(make([]byte, blockSize), dedup.Zstd, []byte{0}) // makes the shared decoder outside of the bubble
	synctest.Test(t, func(t *testing.T) {
		seedRuntime(*ordealSeed)
		o := newOrdeal(t, *ordealSeed)
		defer o.close()
		o.play()
	})
}

// ordealPlan is what a seed has chosen for its whole run.
type ordealPlan struct {
	nodes    int
	tight    bool // the volumes and their snapshots do not fit the pools
	tiers    bool // pools have a flash and a capacity disk
	ram      bool // the write policy is mirrored-ram
	rot      bool // the disks of badNode lose blocks and metadata
	alone    bool // and that node may have the only good copy, so data may be lost
	merges   bool // duplicates are merged in the background
	reserves bool // pools keep room for reservedVolume
	caches   bool // nodes have a flash cache
	upgrades bool // the cluster begins with the features of the first release
	outages  bool // disks answer late, or refuse reads, for some seconds
	cramped  bool // pages of metadata do not stay in RAM
	hosts    int
	lead     uint64        // bytes of holes in each volume before the part that hosts use
	trip     time.Duration // of the links
	rate     int64         // of the links, in bytes a second
	access   time.Duration // the longest that a disk takes
	command  time.Duration // the longest pause of the administrator
	sweep    time.Duration // the longest that a node keeps a snapshot without a record
}

const (
	badNode NodeID = 2

	reservedVolume vol.ID = 1
	reservedBytes         = 4 << 20
)

func drawOrdeal(r *rand.Rand) ordealPlan {
	p := ordealPlan{nodes: 2 + r.IntN(4)/3, tight: r.IntN(2) == 0, tiers: r.IntN(4) == 0, ram: r.IntN(6) == 0,
		rot: r.IntN(2) == 0, hosts: 2 + r.IntN(10), trip: time.Duration(r.IntN(4)) * 2 * time.Millisecond,
		rate: 4 << 20 << r.IntN(6)}
	p.merges, p.reserves = r.IntN(5) == 0, p.tight && !p.rot && r.IntN(2) == 0
	p.alone = p.rot && (p.tight || r.IntN(2) == 0) // a sound node with a full pool may be struck
	p.access = time.Duration(r.IntN(4)) * 3 * time.Millisecond
	p.command, p.sweep = 250*time.Millisecond<<r.IntN(4), 200*time.Millisecond<<r.IntN(4)
	p.caches, p.upgrades = r.IntN(4) == 0, r.IntN(3) == 0
	return p
}

// ordeal is one run: a cluster with two volumes, and the model of these.
type ordeal struct {
	*bench
	ordealPlan
	t     *testing.T
	seed  uint64
	began time.Time
	line  lab.Line

	machines map[NodeID]*machine
	model    *model

	ctx    context.Context // ends with the run
	cancel func()
	work   sync.WaitGroup
	calm   atomic.Bool // hosts, administrator and faults begin nothing new
	short  atomic.Bool // a pool has lost a disk, or drains one
	raised atomic.Bool // the cluster may use all features
	shaken atomic.Bool // a disk has refused reads, and the nodes may not have got over that
	steps  atomic.Int64

	traffic atomic.Int64 // bytes that were read from all disks, or written
}

const (
	ordealSteps = 1000 // requests of hosts in a run
	ordealAnnex = 4 << 20
)

func newOrdeal(t *testing.T, seed uint64) *ordeal {
	o := &ordeal{bench: newBench(t), t: t, seed: seed, began: time.Now(), machines: map[NodeID]*machine{},
		model: newModel()}
	o.ctx, o.cancel = context.WithCancel(t.Context())
	r := o.random(0)
	o.ordealPlan = drawOrdeal(r)
	if !o.reserves && seed%3 == 0 {
		o.lead = 1<<30 - 2<<20 // the used part spans two pages above the leaves of the map
	}
	o.cramped = seed%2 == 0
	if o.outages = *ordealOutages; o.outages {
		o.rot, o.alone = false, false
	}
	t.Logf("%+v", o.ordealPlan)
	o.raised.Store(!o.upgrades)
	o.inVirtualTime()
	o.line.Set(o.rate, o.trip/2)
	o.members, o.books = []NodeID{1, 2, 3}[:o.ordealPlan.nodes], map[NodeID]Notebook{}
	o.wire, o.failed = o.cable, o.storeFailed
	o.told = func(id NodeID, code, text string) { o.logf("node %d: %s: %s", id, code, text) }
	for _, id := range o.members {
		o.machines[id] = newMachine(o, id)
	}
	for id := vol.ID(1); id <= 2; id++ {
		size := (2 + r.IntN(7)) << 21
		if o.reserves && id == reservedVolume {
			size = reservedBytes
		}
		o.model.create(newContent(id, size))
		o.createVolume(id, size, NodeID(id), 0)
	}
	return o
}

// createVolume records a volume with a copy on each node.
func (o *ordeal) createVolume(id vol.ID, size int, owner NodeID, origin vol.ID) {
	r := Record{Volume: id, SizeBytes: o.lead + uint64(size), Epoch: 1, Owner: owner, InSync: []NodeID{owner}, Dedup: true,
		Compress: true, MirroredRAM: o.ram, Origin: origin}
	for _, n := range o.members {
		r.Replicas = append(r.Replicas, Replica{Node: n, ID: ReplicaID{byte(n)}})
	}
	o.court.mu.Lock()
	defer o.court.mu.Unlock()
	o.court.records[id] = r
	o.court.tell()
}

// base returns where an area of the model begins in its volume.
func (o *ordeal) base(a area) uint64 {
	if a.annex {
		return AnnexOff
	}
	return o.lead
}

// mayLackRoom returns true if a change of an area may be refused for that reason.
func (o *ordeal) mayLackRoom(a area) bool {
	if o.shaken.Load() { // the cleaner frees nothing that it cannot read
		return true
	}
	if o.reserves && a == (area{vol: reservedVolume}) {
		// In a cluster such a node gives its volumes away.
		return slices.ContainsFunc(o.running(), func(p *process) bool { return p.Overdrawn(p.self) })
	}
	return o.tight || o.short.Load()
}

// mayLose returns true if a request may fail for data that cannot be read.
func (o *ordeal) mayLose() bool { return o.alone || o.shaken.Load() }

// counts returns true if a node is in sync with some volume.
func (o *ordeal) counts(node NodeID) bool {
	o.court.mu.Lock()
	defer o.court.mu.Unlock()
	for _, r := range o.court.records {
		if r.Has(node) && !r.Deleted {
			return true
		}
	}
	return false
}

// random returns the choices of one actor.
func (o *ordeal) random(actor uint64) *rand.Rand { return rand.New(rand.NewPCG(o.seed, actor)) }

func (o *ordeal) logf(format string, args ...any) {
	o.t.Logf("%9.4f %s", time.Since(o.began).Seconds(), fmt.Sprintf(format, args...))
}

// failf ends the run with a failure.
func (o *ordeal) failf(format string, args ...any) {
	if o.ctx.Err() == nil {
		repeat := fmt.Sprintf("make ordeal SEED=%d SEEDS=1 STORY=1", o.seed)
		if o.outages {
			repeat += " OUTAGES=1"
		}
		o.t.Errorf("%9.4f VIOLATION: %s\n%srepeat it: %s", time.Since(o.began).Seconds(), fmt.Sprintf(format, args...),
			o.state(), repeat)
	}
	o.cancel()
}

// giveUp ends a run in which the only good copy is damaged beyond use. Nothing can be expected of it any more.
func (o *ordeal) giveUp(why string) {
	if o.ctx.Err() != nil {
		return
	}
	if !o.alone {
		o.failf("%s", why)
	}
	o.t.Logf("given up: %s", why)
	o.cancel()
}

// state describes the cluster for a failure.
func (o *ordeal) state() string {
	var s strings.Builder
	for id := range o.model.volumes() {
		r := o.recordOf(id)
		fmt.Fprintf(&s, "volume %d: epoch %d, owner %d, in sync %v\n", id, r.Epoch, r.Owner, r.InSync)
		for _, p := range o.running() {
			if v := p.Volume(id); v != nil {
				fmt.Fprintf(&s, "\tnode %d: %+v\n", p.self, v.Status())
			}
		}
	}
	for _, p := range o.running() {
		fmt.Fprintf(&s, "node %d: %+v, %d snapshots\n", p.self, p.store.Room(), p.store.Stats().Snapshots)
	}
	return s.String()
}

// sleep lets up to d pass. It returns false when the run has ended.
func (o *ordeal) sleep(r *rand.Rand, d time.Duration) bool {
	return pause(o.ctx, time.Duration(1+r.Int64N(int64(d))))
}

// within waits until ok returns true, for d at most.
func (o *ordeal) within(d time.Duration, ok func() bool) bool {
	for end := time.Now().Add(d); !ok(); {
		if time.Now().After(end) || !pause(o.ctx, 100*time.Millisecond) {
			return false
		}
	}
	return true
}

// healthy returns true if all copies of all volumes are in sync.
func (o *ordeal) healthy() bool {
	for id := range o.model.volumes() {
		if r := o.recordOf(id); len(r.InSync) != len(r.Replicas) || o.serving(id) == nil {
			return false
		}
	}
	return len(o.running()) == len(o.members)
}

// serving returns the process that serves a volume, or nil.
func (o *ordeal) serving(id vol.ID) *process {
	p := o.machines[o.recordOf(id).Owner].process()
	if p == nil || p.Volume(id) == nil || !p.Volume(id).Serving() {
		return nil
	}
	return p
}

func (o *ordeal) someMachine(r *rand.Rand) *machine {
	return o.machines[o.members[r.IntN(len(o.members))]]
}

func (o *ordeal) running() (list []*process) {
	for _, id := range o.members {
		if p := o.machines[id].process(); p != nil {
			list = append(list, p)
		}
	}
	return list
}

func (o *ordeal) play() {
	for _, id := range o.members {
		o.machines[id].start()
		o.work.Go(o.machines[id].supervise)
		o.work.Go(o.machines[id].sweep)
		if o.cramped {
			o.work.Go(o.machines[id].squeeze)
		}
	}
	if !o.within(time.Minute, o.healthy) {
		o.failf("a new cluster does not come in sync")
	}
	var actors sync.WaitGroup
	for i := range o.hosts {
		actors.Go((&host{o, o.random(10 + uint64(i))}).run)
	}
	actors.Go((&administrator{host{o, o.random(1)}}).run)
	actors.Go((&observer{host{o, o.random(5)}}).run)
	actors.Go((&host{o, o.random(6)}).reserve)
	if o.tight {
		actors.Go((&host{o, o.random(4)}).fill)
	}
	actors.Go(func() { o.strike(o.random(2)) })
	if o.outages {
		actors.Go(func() { o.interrupt(o.random(7)) })
	}
	if !o.within(time.Hour, func() bool { return o.steps.Load() >= ordealSteps }) {
		o.failf("hosts made %d requests in an hour", o.steps.Load())
	}
	o.calm.Store(true)
	actors.Wait()
	o.verify()
}

// verify ends a run: all copies come in sync and hold what the model says, and an empty pool holds nothing.
func (o *ordeal) verify() {
	a := &administrator{host{o, o.random(3)}}
	o.raised.Store(true)
	a.readAll()
	o.awaitRest()
	if !o.within(2*time.Minute, o.healthy) && (o.mayLackRoom(area{}) || o.alone) {
		a.deleteAll() // makes room, and gives up lost blocks
	}
	if !o.within(5*time.Minute, o.healthy) {
		o.failf("the copies do not come in sync")
	}
	o.compareCopies()
	a.deleteAll()
	o.compareCopies()
	for _, p := range o.running() {
		empty := func() bool { return p.store.Stats().UniqueBytes == 0 }
		if !o.machines[p.self].damaged.Load() && !o.within(5*time.Minute, empty) {
			o.failf("node %d does not free its space", p.self)
		}
	}
	o.awaitRelease()
}

// awaitRest waits until the disks have next to nothing to do. Without hosts all work has to end, and a drain that has
// not ended must say why.
func (o *ordeal) awaitRest() {
	for _, p := range o.running() {
		p.store.StopScrub() // a scheduled one is slow
	}
	rests := func() bool {
		most := int64(4 << 20)
		for _, p := range o.running() {
			stuck := slices.ContainsFunc(p.store.Devices(), func(d disks.Info) bool { return d.Stuck != "" })
			if stuck || len(p.store.Scrub().Lost) > 0 || o.machines[p.self].clogged.Load() {
				most += 8 << 20 // a drain, the cleaner and repairs try unreadable blocks again each minute
			}
		}
		o.traffic.Store(0)
		return pause(o.ctx, time.Minute) && o.traffic.Load() < most || !o.healthy() // then resyncs are repeated
	}
	if !o.within(10*time.Minute, rests) {
		o.failf("without hosts the nodes still read and write %d bytes in a minute", o.traffic.Load())
	}
	silent := func(d disks.Info) bool {
		paused := d.State == disks.Slow && o.outages // an idle disk keeps its mean
		return d.State != disks.OK && d.State != disks.Drained && !paused && d.Stuck == ""
	}
	for _, p := range o.running() {
		if !o.within(5*time.Minute, func() bool { return !slices.ContainsFunc(p.store.Devices(), silent) }) {
			o.failf("node %d does not say why a disk stays: %+v", p.self, p.store.Devices())
		}
	}
}

// compareCopiesOf reads an area from the stores of the nodes that are in sync. No actor changes it meanwhile.
func (o *ordeal) compareCopiesOf(a area) {
	for _, p := range o.running() {
		if r := o.recordOf(o.model.at(a).of); r.Has(p.self) {
			p.use(func() { o.compareCopy(p, a) })
		}
	}
}

func (o *ordeal) compareCopy(p *process, a area) {
	read := func(context.Context, uint64, []byte) error { return lsfs.ErrNoVolume }
	if x := p.store.Snapshot(a.vol); x != nil {
		read = x.Read
	} else if v := p.store.Volume(a.vol); v != nil {
		read = v.Read
	}
	want, got := o.model.at(a), make([]byte, chunkBytes)
	for at := 0; at < len(want.data); at += chunkBytes {
		err := read(o.ctx, o.base(a)+uint64(at), got)
		if bad := want.differs(at, got); err == nil && bad >= 0 {
			o.failf("node %d: %v differs at %#x", p.self, a, bad)
		} else if err != nil && o.machines[p.self].sound(p) && !(damaged(err) && o.alone) {
			o.failf("node %d: read %v at %#x: %v", p.self, a, at, err)
		}
	}
}

// compareCopies compares all areas, and checks the counters of sound pools.
func (o *ordeal) compareCopies() {
	for a := range o.model.images() {
		o.compareCopiesOf(a)
	}
	for _, p := range o.running() {
		if o.machines[p.self].damaged.Load() || o.ctx.Err() != nil {
			continue
		}
		report, err := p.store.Check(o.ctx)
		if err != nil || slices.ContainsFunc(report.Problems, func(f lsfs.Finding) bool {
			return f.Kind != lsfs.FoundLost || !o.alone
		}) {
			o.failf("check of node %d: %v, %+v", p.self, err, report)
		}
	}
}

func (o *ordeal) close() {
	o.cancel()
	o.work.Wait()
	for _, id := range o.members {
		o.machines[id].end()
	}
}
