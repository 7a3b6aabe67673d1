package replication

import (
	"bytes"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

var (
	badDiskSeed  = flag.Uint64("baddisk.seed", 1, "first seed of TestBadDiskAgainstModel")
	badDiskSeeds = flag.Uint64("baddisk.seeds", 6, "number of its seeds")
)

// TestBadDiskAgainstModel: the disk of node 2 keeps losing blocks and metadata, while hosts and the administrator use
// all that a volume can do, and either node owns it. Node 1 is sound, so every request succeeds and reads what a model
// says. The simulator cannot show that: its stores have no pages.
func TestBadDiskAgainstModel(t *testing.T) {
	for seed := *badDiskSeed; seed < *badDiskSeed+*badDiskSeeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				m := newBadDisk(t, seed)
				defer m.close()
				for range 120 {
					m.step()
				}
				m.verify()
			})
		})
	}
}

// badDisk is a pair of nodes with one volume, and the model of that volume.
type badDisk struct {
	*bench
	t    *testing.T
	r    *rand.Rand
	good *testNode // node 1, which hosts use
	disk *devicetest.Disk
	open func(string) (device.Device, error)

	ending   sync.WaitGroup // stops of node 2 after its store has failed
	hopeless atomic.Bool    // the event resync-failing has come, as after the loss of an inner page

	content, annex []byte
	snapshots      map[vol.ID][]byte
	next           vol.ID // of a snapshot
}

const badDiskAnnex = 4 << 20

func newBadDisk(t *testing.T, seed uint64) *badDisk {
	m := &badDisk{bench: newBench(t), t: t, r: rand.New(rand.NewPCG(seed, 5)), content: make([]byte, 4<<20),
		annex: make([]byte, badDiskAnnex), snapshots: map[vol.ID][]byte{}, next: 100}
	m.inVirtualTime()
	m.failed = func(n *testNode, err error) {
		if n.self == 1 {
			t.Errorf("the sound store failed: %v", err)
		}
		t.Logf("node 2 ends: %v", err)
		m.ending.Go(func() { m.end(n) })
	}
	m.told = func(_ NodeID, code, text string) {
		if code == "resync-failing" {
			m.hopeless.Store(strings.Contains(text, "page"))
		}
	}
	disks, start, open := m.onDisks(2)
	m.disk, m.open = disks[2], open(2)
	m.good, _ = m.pairBy(func(id NodeID) *testNode { return newest(start(id)) }, uint64(len(m.content)))
	m.write(0, len(m.content))
	return m
}

// newest gives a node the features of the newest level.
func newest(n *testNode) *testNode {
	n.SendMissed()
	n.SendSparse()
	n.ClearHoles()
	n.CarryLost()
	return n
}

func (m *badDisk) close() {
	m.ending.Wait()
	m.stopAll()
}

// end stops a process of node 2, and tells node 1 so.
func (m *badDisk) end(n *testNode) {
	m.stop(2, n)
	m.good.Ended(2, n.cfg.Incarnation)
}

// bad returns node 2, or nil if it does not run.
func (m *badDisk) bad() *testNode {
	m.ending.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.nodes[2]
}

// step does one thing at random.
func (m *badDisk) step() {
	off, n := m.someBlocks(len(m.content))
	switch k := m.r.IntN(24); {
	case k < 5:
		m.write(off, n)
	case k < 7:
		m.write(off+sectorSize*m.r.IntN(4), sectorSize*(1+m.r.IntN(4)))
	case k < 8:
		m.must(Request{Op: OpUnmap, Off: uint64(off), Len: uint64(n)})
		clear(m.content[off:][:n])
	case k < 11:
		m.clone(off, n)
	case k < 14:
		m.compare(0, m.content, off, n)
		off, n = m.someBlocks(badDiskAnnex)
		m.compare(AnnexOff, m.annex, off, n)
	case k < 17:
		m.administer()
	case k < 19:
		if m.damage(); m.r.IntN(2) == 0 {
			m.bringBack() // before anything repairs it
		}
	case k < 22:
		m.bringBack()
	default:
		time.Sleep(time.Duration(m.r.IntN(3000)) * time.Millisecond)
	}
}

// someBlocks returns a range of whole blocks below size. Long ones begin at a page of the map, which clones then share.
func (m *badDisk) someBlocks(size int) (off, n int) {
	const leaf = leafBlocks * blockSize
	if m.r.IntN(3) == 0 {
		return m.r.IntN(size/leaf) * leaf, leaf
	}
	off = m.r.IntN(size/blockSize) * blockSize
	return off, min((1+m.r.IntN(100))*blockSize, size-off)
}

// must has a request succeed, or returns ErrNoClone. Like a host, it repeats the request while the owner changes.
func (m *badDisk) must(r Request) (err error) {
	m.t.Helper()
	m.t.Logf("operation %d of %d bytes at %#x, source %#x", r.Op, r.Len, r.Off, r.SourceOff)
	eventually(m.t, "the request is executed", func() bool {
		err = m.good.do(new(r))
		return err != ErrBusy && err != ErrUnavailable
	})
	if err != nil && err != ErrNoClone {
		m.t.Fatalf("operation %d of %d bytes at %#x: %v", r.Op, r.Len, r.Off, err)
	}
	return err
}

func (m *badDisk) write(off, n int) {
	for at := off; at < off+n; at += chunkBytes {
		data := pattern(m.r.Uint64N(200), min(chunkBytes, off+n-at))
		m.must(Request{Op: OpWrite, Off: uint64(at), Len: uint64(len(data)), Data: data})
		copy(m.content[at:], data)
	}
}

// clone copies a range of the volume into the annex, or back.
func (m *badDisk) clone(off, n int) {
	at := min(off%badDiskAnnex, badDiskAnnex-n)
	r := Request{Op: OpClone, Source: 1, SourceOff: uint64(off), Off: AnnexOff + uint64(at), Len: uint64(n)}
	from, to := m.content[off:][:n], m.annex[at:][:n]
	if m.r.IntN(3) == 0 {
		r.Off, r.SourceOff, from, to = r.SourceOff, r.Off, to, from
	}
	for m.must(r) != nil {
		time.Sleep(time.Second) // a resync ends
	}
	copy(to, from)
}

// compare reads n bytes at off of the volume or its annex, which begins at base.
func (m *badDisk) compare(base uint64, model []byte, off, n int) {
	m.t.Helper()
	for at := off; at < off+n; at += chunkBytes {
		got := make([]byte, min(chunkBytes, off+n-at))
		m.must(Request{Op: OpRead, Off: base + uint64(at), Len: uint64(len(got)), Data: got})
		if !bytes.Equal(got, model[at:][:len(got)]) {
			m.t.Fatalf("%d bytes at %#x differ from the model", len(got), base+uint64(at))
		}
	}
}

// atOwner repeats a call at the owner until it succeeds.
func (m *badDisk) atOwner(what string, f func(v *Volume) error) {
	m.t.Helper()
	eventually(m.t, what, func() bool {
		err := f(m.owner(1).Volume(1))
		if m.t.Logf("%s: %v", what, err); err != nil {
			time.Sleep(time.Second)
		}
		return err == nil
	})
}

func (m *badDisk) administer() {
	ids := slices.Sorted(maps.Keys(m.snapshots))
	switch k := m.r.IntN(6); {
	case k == 0 && len(m.content) < 12<<20:
		m.content = append(m.content, make([]byte, 2<<20)...)
		m.resize(uint64(len(m.content)))
		m.grown(uint64(len(m.content)), m.good)
	case k < 3 && len(ids) < 4:
		id := m.next
		m.next++
		m.atOwner(fmt.Sprint("snapshot ", id), func(v *Volume) error { return v.TakeSnapshot(m.t.Context(), id) })
		m.snapshots[id] = bytes.Clone(m.content)
	case len(ids) == 0:
	case k < 5:
		id := ids[m.r.IntN(len(ids))]
		m.atOwner(fmt.Sprint("rollback to ", id), func(v *Volume) error { return v.RollBack(m.t.Context(), id) })
		clear(m.content[copy(m.content, m.snapshots[id]):])
	default:
		delete(m.snapshots, ids[m.r.IntN(len(ids))])
		m.reconcile()
	}
}

// reconcile tells the running nodes which snapshots there are.
func (m *badDisk) reconcile() {
	of := map[vol.ID]vol.ID{}
	for id := range m.snapshots {
		of[id] = 1
	}
	m.good.ReconcileSnapshots(known(m.next, of))
	if n := m.bad(); n != nil {
		n.ReconcileSnapshots(known(m.next, of))
	}
}

// damage harms the disk of node 2, mostly while that node is stopped and has nothing in RAM.
func (m *badDisk) damage() {
	if n := m.bad(); n != nil && m.r.IntN(4) > 0 {
		m.end(n)
	}
	at, n := int64(0), (1+m.r.IntN(64))*blockSize
	for page := make([]byte, blockSize); dedup.IsZero(page); m.disk.Peek(page, at) {
		at = 1<<20 + m.r.Int64N(m.disk.Size()-2<<20)&^(blockSize-1)
	}
	kind := m.r.IntN(6)
	m.t.Logf("damage %d, at %d for %d", kind, at, n)
	switch kind {
	case 0, 4:
		damageMaps(m.disk)
	case 1:
		identities(m.disk, true)
	case 2:
		m.disk.Overwrite(at, pattern(0, n))
	case 3:
		m.disk.FailRange(devicetest.Read, at, at+int64(n), syscall.EIO)
	}
}

// bringBack starts node 2 if it does not run. If it is in sync, the volume goes to the other node.
func (m *badDisk) bringBack() {
	if n := m.bad(); n != nil && m.hopeless.Load() {
		m.end(n)
	}
	if m.bad() == nil {
		m.restart()
		m.reconcile()
		time.Sleep(time.Duration(min(m.r.IntN(5), 2)) * time.Second)
	}
	if r := m.record(); len(r.InSync) == 2 && m.bad() != nil {
		m.t.Logf("move to node %d: %v", 3-r.Owner, m.owner(1).Volume(1).MoveTo(m.t.Context(), 3-r.Owner))
	}
}

// restart starts node 2. If its pool does not open or cannot be filled it gets a new one, as by twinsan store rebuild.
func (m *badDisk) restart() {
	m.inSync(1)
	c := lsfs.Config{Devices: []string{"disk"}, OpenDevice: m.open}
	if !m.hopeless.Swap(false) {
		store, err := m.openStore(c)
		if m.t.Logf("node 2 starts: %v", err); err == nil {
			newest(m.startOver(2, store))
			return
		}
	}
	m.disk.Heal()
	if err := lsfs.Format(m.t.Context(), lsfs.FormatConfig{Devices: c.Devices, OpenDevice: m.open,
		SegmentBytes: 1 << 20, Force: true, Pool: [16]byte(pattern(m.r.Uint64(), 16))}); err != nil {
		m.t.Fatal(err)
	}
	newest(m.startWith(2, c))
}

// verify ends a run: node 2 comes in sync, and serves all of the volume and of its annex.
func (m *badDisk) verify() {
	m.disk.Heal()
	eventually(m.t, "node 2 owns the volume", func() bool {
		if m.record().Owner == 1 || m.bad() == nil {
			m.bringBack()
		}
		time.Sleep(time.Second)
		return m.record().Owner == 2 && m.bad() != nil
	})
	m.compare(0, m.content, 0, len(m.content))
	m.compare(AnnexOff, m.annex, 0, len(m.annex))
	for id, want := range m.snapshots {
		if !bytes.Equal(m.good.content(m.t, id), want) {
			m.t.Errorf("snapshot %d differs on node 1", id)
		}
		if n := m.bad(); n != nil {
			got := make([]byte, len(want))
			if err := n.store.Snapshot(id).Read(m.t.Context(), 0, got); !damaged(err) && !bytes.Equal(got, want) {
				m.t.Errorf("snapshot %d differs on node 2 (%v)", id, err)
			}
		}
	}
}
