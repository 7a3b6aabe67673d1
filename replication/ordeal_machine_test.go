//go:build simruntime

package replication

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// machine is a node of an ordeal: its hardware, and the process that runs on it.
type machine struct {
	o         *ordeal
	id        NodeID
	catalogue string // empty: duplicates are not merged later

	last     atomic.Pointer[process] // it may be gone
	fuse     atomic.Int64            // the power is cut with the write or flush that counts this down to 0
	isolated atomic.Bool             // its links to the other nodes are cut
	doomed   atomic.Bool             // a write or a flush is about to fail
	damaged  atomic.Bool             // its pool has lost something
	clogged  atomic.Bool             // damaged segments have kept its pool full

	mu       sync.Mutex
	r        *rand.Rand
	hardware *hardware
	scrub    lsfs.ScrubState // what the last process has left to do; only in runs with outages
}

// hardware is what outlives a process. machine.mu guards it.
type hardware struct {
	disks  map[string]*devicetest.Disk // by path
	cache  *devicetest.Disk            // nil: there is none
	record lsfs.PoolRecord
	listed []disks.Info // as the store has told them to Persist
	book   *memoryBook
}

func (h *hardware) paths() []string { return slices.Sorted(maps.Keys(h.disks)) }

func (h *hardware) insert(path string, d *devicetest.Disk) {
	d.SetPath(path)
	h.disks[path] = d
}

// process is one life of a node.
type process struct {
	*testNode
	on     *hardware
	dead   chan struct{} // closed when nothing leaves it any more
	die    sync.Once
	failed atomic.Bool  // its store has
	users  atomic.Int32 // callers of use
}

// use calls f unless the process is gone. Its store stays open meanwhile.
func (p *process) use(f func()) {
	p.users.Add(1)
	defer p.users.Add(-1)
	if !p.gone() {
		f()
	}
}

func (p *process) gone() bool {
	select {
	case <-p.dead:
		return true
	default:
		return false
	}
}

func (p *process) alive() bool { return !p.gone() && !p.failed.Load() }

// ending is how a process ends.
type ending string

const (
	powerCut ending = "loses power"
	killed   ending = "is killed"
	stopped  ending = "is stopped"
)

func newMachine(o *ordeal, id NodeID) *machine {
	m := &machine{o: o, id: id, r: o.random(100 + uint64(id))}
	if o.merges {
		m.catalogue = o.t.TempDir()
	}
	m.format()
	return m
}

// process returns the process that runs, or nil.
func (m *machine) process() *process {
	if p := m.last.Load(); p != nil && !p.gone() {
		return p
	}
	return nil
}

// sound returns true if a process of the machine has no reason to fail a read.
func (m *machine) sound(p *process) bool { return p.alive() && !m.doomed.Load() && !m.hurt() }

// hurt returns true if the store of the machine may meet data that it cannot read.
func (m *machine) hurt() bool { return m.damaged.Load() || m.o.shaken.Load() }

func (m *machine) draw(n int) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.r.IntN(n)
}

// format gives the machine a new pool.
func (m *machine) format() {
	size, seed := int64(128<<20), uint64(m.draw(1<<40))
	if m.o.tight {
		size = int64(48+m.draw(3)*4) << 20
	}
	h := &hardware{disks: map[string]*devicetest.Disk{}, book: &memoryBook{}}
	c := lsfs.FormatConfig{Devices: []string{"flash"}, OpenDevice: m.opener(h), SegmentBytes: 1 << 20,
		Pool: [16]byte(pattern(seed, 16))}
	if m.o.tiers {
		c.Devices, c.Classes = append(c.Devices, "capacity"), []disks.Class{disks.Flash, disks.Capacity}
		h.insert("capacity", devicetest.New(seed, size-26<<20))
		size = 28 << 20
	}
	h.insert("flash", devicetest.New(seed, size))
	if m.o.caches {
		h.cache = devicetest.New(seed, 8<<20)
	}
	if err := errors.Join(lsfs.Format(m.o.ctx, c), os.RemoveAll(m.catalogue)); err != nil {
		m.o.failf("format node %d: %v", m.id, err)
	}
	m.damaged.Store(false)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hardware = h
}

// opener opens the disks of some hardware. Each access takes time, and each change burns the fuse.
func (m *machine) opener(h *hardware) func(path string) (device.Device, error) {
	return func(path string) (device.Device, error) {
		m.mu.Lock()
		defer m.mu.Unlock()
		d := h.disks[path]
		d.Reopen()
		d.Observe(func(op devicetest.Op) {
			if p := m.process(); p != nil && op.Kind != devicetest.Read && m.fuse.Add(-1) == 0 {
				m.cut(p, powerCut)
			}
			if m.o.outages && op.Kind == devicetest.Read && errors.Is(op.Err, syscall.EIO) {
				m.o.shaken.Store(true)
			}
			if op.Kind == devicetest.Read || op.Kind == devicetest.Write {
				m.o.traffic.Add(op.Len)
			}
			if m.o.access > 0 {
				time.Sleep(time.Duration(m.draw(int(m.o.access))))
			}
		})
		return d, nil
	}
}

// config returns the settings for a process, and the hardware on which it runs.
func (m *machine) config() (lsfs.Config, *hardware) {
	m.mu.Lock()
	defer m.mu.Unlock()
	h, r := m.hardware, m.r
	c := lsfs.Config{Devices: h.paths(), OpenDevice: m.opener(h), PoolRecord: h.record, Event: m.storeEvent,
		L1Bytes: 1 << 20 << r.IntN(4), MetadataBytes: 8 << 20, IndexBytes: 64 << 10 << r.IntN(5),
		CheckpointBytes: 256 << 10 << r.IntN(6), ColdAfter: time.Second << r.IntN(10), Discard: r.IntN(2) == 0,
		Catalogue: m.catalogue, MergeInterval: 3 * time.Second, RootVersion: format.RootOfGroups,
		ScrubFrom: m.scrub}
	if m.o.raised.Load() && r.IntN(2) == 0 { // else the node learns the level after its start
		c.RootVersion = format.RootVersion
	}
	if h.cache != nil {
		h.cache.Reopen()
		c.L2 = lsfs.L2Config{Path: "cache", Open: func(string) (device.Device, error) { return h.cache, nil }}
	}
	c.Persist = func(generation uint64, list []disks.Info) error {
		m.mu.Lock()
		defer m.mu.Unlock()
		h.record.Generation, h.listed = generation, list
		return nil
	}
	return c, h
}

func (m *machine) storeEvent(e lsfs.Event) {
	m.o.logf("store %d: %s: %s", m.id, e.Code, e.Text)
	if e.Code == "no-space" && strings.Contains(e.Text, "Damaged blocks") {
		m.clogged.Store(true)
	}
	if e.Code == "refs-low" || (e.Code == "counter-corrected" || e.Code == "corrupt") && !m.hurt() {
		m.o.failf("store %d: %s", m.id, e.Text)
	}
}

// start starts a process, on a new pool if the old one does not open.
func (m *machine) start() {
	o := m.o
	c, h := m.config()
	store, err := m.openInOutage(c)
	o.logf("node %d starts: %v", m.id, err)
	switch {
	case err == nil:
		m.serve(store, h)
	case !m.damaged.Load() || o.ctx.Err() != nil:
		o.failf("the sound pool of node %d does not open: %v", m.id, err)
	default:
		m.rebuild(errors.Is(err, disks.ErrLost))
	}
}

// rebuild starts the node on a new pool, which may keep the blocks of the old one.
func (m *machine) rebuild(salvage bool) {
	o := m.o
	if !o.within(time.Minute, func() bool { return !o.counts(m.id) }) {
		o.giveUp("the pool with the only good copy is gone")
		return
	}
	if salvage {
		c, _ := m.config()
		_, err := lsfs.Salvage(o.ctx, c, false, nil)
		if o.logf("node %d is salvaged: %v", m.id, err); err == nil {
			m.start()
			return
		}
	}
	o.logf("node %d gets a new pool", m.id)
	m.format()
	m.start()
}

// serve starts a node on a store.
func (m *machine) serve(store *lsfs.Store, h *hardware) {
	o := m.o
	o.bench.mu.Lock()
	o.books[m.id] = h.book
	o.bench.mu.Unlock()
	if o.reserves {
		store.Reserve(map[vol.ID]uint64{reservedVolume: reservedBytes / blockSize})
	}
	o.court.reach(m.id, true)
	n := o.startOver(m.id, store)
	store.SetDonor(n.Intact, n.Spots)
	p := &process{testNode: n, on: h, dead: make(chan struct{})}
	p.allowFeatures(o.raised.Load())
	m.last.Store(p)
}

// allowFeatures lets the node use the features of the first release, or all.
func (p *process) allowFeatures(all bool) {
	p.CarryLost()
	if all {
		p.store.RaiseRoot(format.RootVersion)
		p.useAllInResyncs()
		p.OpenDoors()
	}
}

// addDisk gives a running node another disk. With replaces, that one is drained and removed.
func (m *machine) addDisk(ctx context.Context, p *process, class disks.Class, size int64, replaces disks.ID) {
	m.mu.Lock()
	seed := m.r.Uint64()
	path := fmt.Sprintf("disk-%04x", seed&0xffff)
	p.on.insert(path, devicetest.New(seed, size))
	m.mu.Unlock()
	_, err := p.store.AddDevice(ctx, path, disks.NewDisk{Class: class, Replaces: replaces})
	m.o.logf("node %d gets %s in place of %v: %v", m.id, path, replaces, err)
}

// cut ends a process for all others. Unless it is stopped, the machine keeps what its hardware has at this moment, and
// the process goes on with the old hardware until end.
func (m *machine) cut(p *process, how ending) {
	p.die.Do(func() {
		m.o.logf("node %d %s", m.id, how)
		m.o.court.reach(m.id, false)
		close(p.dead)
		m.mu.Lock()
		defer m.mu.Unlock()
		if how != stopped {
			m.hardware = p.on.after(how, m.r)
		}
	})
}

// after returns the hardware as a kill or a power cut leaves it.
func (h *hardware) after(how ending, r *rand.Rand) *hardware {
	text, _ := h.book.Read() // it does not fail
	crash := devicetest.CrashOptions{Keep: 1}
	if how == powerCut {
		text = text[:r.IntN(len(text)+1)]
		crash = devicetest.CrashOptions{Keep: float64(r.IntN(3)) / 2, Tear: r.IntN(2) == 0, InOrder: r.IntN(2) == 0}
	}
	left := &hardware{disks: map[string]*devicetest.Disk{}, record: h.record, listed: h.listed,
		book: &memoryBook{text: text}}
	for _, path := range h.paths() {
		crash.Seed = r.Uint64()
		left.insert(path, h.disks[path].Crash(crash))
	}
	if h.cache != nil {
		left.cache = h.cache.Crash(crash)
	}
	return left
}

// end kills the process if it still runs, and waits until it has stopped.
func (m *machine) end() {
	p := m.last.Load()
	if p == nil {
		return
	}
	for m.cut(p, killed); p.users.Load() > 0; {
		time.Sleep(10 * time.Millisecond)
	}
	if m.o.outages {
		scrub := p.store.Scrub()
		m.mu.Lock()
		m.scrub = lsfs.ScrubState{Lost: scrub.Lost, Recount: scrub.Recount}
		m.mu.Unlock()
	}
	m.o.stop(m.id, p.testNode)
}

// supervise is the service manager: it starts the node some time after each end.
func (m *machine) supervise() {
	o, r := m.o, m.o.random(200+uint64(m.id))
	for o.sleep(r, 200*time.Millisecond) {
		hopeless := m.hopeless()
		if p := m.process(); p != nil && p.alive() && !hopeless {
			continue
		}
		if m.end(); r.IntN(2) == 0 {
			o.tellEnded(m.id)
		}
		if hopeless {
			m.rebuild(false)
			continue
		}
		if o.ram {
			// Wait until the node is out of sync: it has lost the writes in its RAM, and must not become owner (W6).
			o.within(10*time.Second, func() bool { return !o.counts(m.id) })
		}
		replace := m.harmWhileDown(r)
		if !o.sleep(r, time.Second<<r.IntN(4)) {
			return
		}
		m.start()
		if p := m.process(); p != nil && replace != nil {
			m.addDisk(o.ctx, p, replace.Class, replace.DiskBytes, disks.ID{})
		} else if r.IntN(3) == 0 && !o.calm.Load() && !o.ram && o.mayFail(m.id) {
			m.burnFuse(r) // during the resync
		}
	}
}

// sweep tells the node now and then which snapshots there are, and which features it may use.
func (m *machine) sweep() {
	for r := m.o.random(300 + uint64(m.id)); m.o.sleep(r, m.o.sweep); {
		if p := m.process(); p != nil {
			p.allowFeatures(m.o.raised.Load())
			p.use(func() { p.ReconcileSnapshots(m.o.model.known()) })
		}
	}
}

// squeeze keeps taking pages of metadata out of the node's RAM.
func (m *machine) squeeze() {
	r := m.o.random(400 + uint64(m.id))
	for apart, oneIn := 10*time.Millisecond<<r.IntN(6), 1<<r.IntN(3); m.o.sleep(r, apart); {
		if p := m.process(); p != nil {
			p.use(func() { lsfs.Squeeze(p.store, r, oneIn) })
		}
	}
}

// tellEnded is the watcher of a node (L5).
func (o *ordeal) tellEnded(id NodeID) {
	o.bench.mu.Lock()
	last := o.inc
	o.bench.mu.Unlock()
	for _, p := range o.running() {
		p.Ended(id, last)
	}
}

func (o *ordeal) storeFailed(n *testNode, err error) {
	m := o.machines[n.self]
	if p := m.process(); p != nil && p.testNode == n {
		o.logf("the store of node %d fails: %v", n.self, err)
		if p.failed.Store(true); !m.hurt() && !m.doomed.Load() {
			o.failf("the sound store of node %d fails: %v", n.self, err)
		} else if errors.Is(err, lsfs.ErrNoSpace) && !o.shaken.Load() {
			o.failf("node %d withdraws for lack of room: %v", n.self, err)
		}
	}
}

// hopeless returns true if status says that the node cannot be filled, for a reason that asks for a new pool.
func (m *machine) hopeless() bool {
	if !m.damaged.Load() {
		return false
	}
	reasons := regexp.MustCompile("corrupt page|until a scrub has ended|the cleaner finds nothing to free")
	for _, p := range m.o.running() {
		for _, v := range p.Volumes() {
			for _, r := range v.Status().Replicas {
				if r.Node == m.id && reasons.MatchString(fmt.Sprint(r.Obstacle)) {
					return true
				}
			}
		}
	}
	return false
}

// cable is a connection between two processes. It breaks when one of them is gone or isolated.
type cable struct {
	net.Conn
	broken func() bool
}

func (o *ordeal) cable(from, to NodeID, c net.Conn) net.Conn {
	a, b := o.machines[from], o.machines[to]
	p, q := a.process(), b.process()
	return cable{o.line.Put(c), func() bool {
		return p == nil || q == nil || p.gone() || q.gone() || a.isolated.Load() || b.isolated.Load()
	}}
}

func (c cable) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.broken() {
		return 0, net.ErrClosed
	}
	return n, err
}

func (c cable) Write(p []byte) (int, error) {
	if c.broken() {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(p)
}
