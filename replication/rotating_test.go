package replication

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// rotatingPair is two nodes in virtual time. Each has flash and four capacity disks. Those of node 1 rotate, and have
// most of its data.
type rotatingPair struct {
	*bench
	pairSizes
	t     *testing.T
	dir   string
	line  lab.Line
	disks [3][5]*devicetest.Paced // by node; the flash is first
}

type pairSizes struct {
	volume  int64
	segment uint32
	flash   [3]int64 // by node
}

// rotatingBytes is the size of a small volume, and littleFlash holds a small part of it.
const rotatingBytes, littleFlash = 72 << 20, 24 << 20

// smallPair has that volume, and so much flash at node 2.
func smallPair(flash int64) pairSizes {
	return pairSizes{rotatingBytes, 1 << 20, [3]int64{1: littleFlash, 2: flash}}
}

// onRotating runs a test in which node 1 has the volume.
func onRotating(t *testing.T, sizes pairSizes, test func(t *testing.T, p *rotatingPair)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		p := &rotatingPair{bench: newBench(t), pairSizes: sizes, t: t, dir: dir}
		p.behind(&p.line)
		p.wrapPool(1, func(pool Pool) Pool { return wrappedPool{pool, func(c Copy) Copy { return uncached{c} }} })
		p.start(1)
		p.create(uint64(p.volume), 1)
		p.owner(1)
		test(t, p)
	})
}

func (p *rotatingPair) start(id NodeID, forget ...disks.ID) *testNode {
	f := lsfs.FormatConfig{Sizes: []int64{p.flash[id]}, Classes: []disks.Class{disks.Flash},
		SegmentBytes: p.segment, Devices: []string{filepath.Join(p.dir, fmt.Sprint(id))}}
	for i := range 4 {
		f.Sizes, f.Classes = append(f.Sizes, 2*p.volume), append(f.Classes, disks.Capacity)
		f.Devices = append(f.Devices, fmt.Sprint(f.Devices[0], "-", i))
	}
	if _, err := os.Stat(f.Devices[0]); err != nil {
		if err := lsfs.Format(p.t.Context(), f); err != nil {
			p.t.Fatal(err)
		}
	}
	n := p.startWith(id, lsfs.Config{Devices: f.Devices, PoolRecord: lsfs.PoolRecord{Forget: forget}, ScrubInterval: -1,
		OpenDevice: func(path string) (device.Device, error) {
			d, err := device.Open(path, device.Options{})
			if err != nil {
				return nil, err
			}
			paced := devicetest.Pace(d)
			p.disks[id][slices.Index(f.Devices, path)] = paced
			return paced, nil
		}})
	n.SendMissed()
	n.SendSparse()
	return n
}

// overwrite writes each block of the volume once, in random order.
func (p *rotatingPair) overwrite(seed uint64) {
	order := rand.New(rand.NewPCG(seed, 1)).Perm(int(p.volume / blockSize))
	var hosts sync.WaitGroup
	for part := range slices.Chunk(order, len(order)/64) {
		hosts.Go(func() {
			for _, b := range part {
				p.nodes[1].write(p.t, uint64(b)*blockSize, pattern(seed<<32+uint64(b), blockSize))
			}
		})
	}
	hosts.Wait()
	time.Sleep(5 * time.Second)
}

// rotate lets the capacity disks of a node take their time.
func (p *rotatingPair) rotate(id NodeID) {
	for _, d := range p.disks[id][1:] {
		d.Set(150<<20, 8*time.Millisecond)
		d.SetSeek(8 * time.Millisecond)
	}
}

func (p *rotatingPair) unlimit() {
	for _, d := range slices.Concat(p.disks[1][:], p.disks[2][:]) {
		d.Set(0, 0)
		d.SetSeek(0)
	}
	p.line.Set(0, 0)
}

// measure lets the disks take their time until done returns true. So many bytes have to move meanwhile, at leastMiB
// a second or more.
func (p *rotatingPair) measure(what string, bytes int64, leastMiB float64, done func() bool) {
	p.rotate(1)
	began := time.Now()
	for !done() && time.Since(began) < time.Minute {
		time.Sleep(10 * time.Millisecond)
	}
	rate := float64(bytes) / (1 << 20) / time.Since(began).Seconds()
	if p.t.Logf("%s: %.1f MiB/s", what, rate); rate < leastMiB {
		p.t.Errorf("%s is slower than %.0f MiB/s", what, leastMiB)
	}
	p.unlimit()
	p.inSync(1, 2)
	p.equal()
}

// resync starts node 2, which needs so many bytes, and gets each of them once.
func (p *rotatingPair) resync(what string, bytes int64) {
	before := p.nodes[1].Resyncs().SentBytes
	p.start(2)
	p.measure(what, bytes, 100, func() bool { return len(p.record().InSync) == 2 })
	if sent := p.nodes[1].Resyncs().SentBytes - before; sent != bytes {
		p.t.Errorf("%s: %d bytes were sent for %d", what, sent, bytes)
	}
}

// TestRotatingResync (Y14): data that was written at random gets its second copy without a seek for each block.
func TestRotatingResync(t *testing.T) {
	t.Parallel()
	onRotating(t, smallPair(6*rotatingBytes), func(t *testing.T, p *rotatingPair) {
		p.overwrite(1)
		if err := p.nodes[1].Volume(1).TakeSnapshot(t.Context(), 100); err != nil {
			t.Fatal(err)
		}
		p.overwrite(2)
		p.resync("a new copy with a snapshot", 2*rotatingBytes)
		p.stop(2, p.nodes[2])
		p.inSync(1)
		p.overwrite(3)
		p.resync("missed blocks", rotatingBytes)
	})
}

// uncached is a copy of a large pool, whose metadata is not in RAM.
type uncached struct{ Copy }

func (uncached) ByPlace([]vol.BlockNo) {}
