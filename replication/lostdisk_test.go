package replication

import (
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/vol"
)

// lossCase is a pair whose node 2 loses a capacity disk.
type lossCase struct {
	name     string
	streams  int       // that have written the volume in order, side by side; 0: it was written at random
	sizes    pairSizes // without -resync.rates; zero: the case is left out then
	leastMiB float64   // a second
	line     int64
	host     func(p *rotatingPair) // one command; nil: no host works
}

// TestLostDiskRate: the blocks of a lost disk come back at about the rate of a disk, in virtual time.
func TestLostDiskRate(t *testing.T) {
	t.Parallel()
	write := func(p *rotatingPair) {
		p.nodes[1].write(p.t, uint64(p.volume)-(1+rand.Uint64N(4096))*blockSize, pattern(rand.Uint64(), blockSize))
	}
	read := func(p *rotatingPair) {
		p.nodes[1].read(p.t, rand.Uint64N(uint64(p.volume/blockSize))*blockSize, blockSize)
	}
	for _, c := range []lossCase{
		{name: "one stream", streams: 1, line: 4 * two5},
		{name: "four streams", streams: 4, line: 4 * two5, leastMiB: 70,
			sizes: pairSizes{384 << 20, 2 << 20, [3]int64{1: littleFlash * 2, 2: 192 << 20}}},
		{name: "at random", line: 4 * two5, leastMiB: 12, sizes: smallPair(littleFlash)},
		{name: "gigabit", streams: 4, line: gigabit},
		{name: "beside writes", streams: 4, line: 4 * two5, host: write},
		{name: "beside reads", streams: 4, line: 4 * two5, host: read},
	} {
		if *allRates {
			c.sizes = pairSizes{2 << 30, 16 << 20, [3]int64{1: 768 << 20, 2: 768 << 20}}
		}
		if c.sizes.volume > 0 {
			t.Run(c.name, func(t *testing.T) { onRotating(t, c.sizes, c.run) })
		}
	}
}

func (c lossCase) run(t *testing.T, p *rotatingPair) {
	n := p.start(2)
	p.inSync(1, 2)
	c.fill(p)
	lost := n.store.Devices()[1]
	p.stop(2, n)
	if err := os.Remove(lost.Path); err != nil {
		t.Fatal(err)
	}
	n = p.start(2, lost.ID)
	p.inSync(1, 2)
	p.line.Set(c.line, 100*time.Microsecond)
	for id := range p.nodes {
		p.disks[id][0].Set(450<<20, 200*time.Microsecond)
		if id == 1 || *allRates { // in a small pair, checkpoints would keep the disks of node 2 seeking
			p.rotate(id)
		}
	}
	began := time.Now()
	c.load(p, "alone", func() bool { return time.Since(began) > time.Second })
	var asked atomic.Bool // an attempt asks for a spot before it walks the maps
	n.store.SetDonor(n.Intact, func(ctx context.Context, id vol.ID, blocks []vol.BlockNo) []tour.Spot {
		asked.Store(true)
		return n.Spots(ctx, id, blocks)
	})
	c.load(p, "until the repair begins", asked.Load)
	done := func() bool {
		d := n.store.Devices()[1]
		return d.ID != lost.ID || d.LiveBytes == 0
	}
	p.measure("a lost disk", lost.LiveBytes, c.leastMiB, func() bool {
		c.load(p, "beside the repair", done)
		return true
	})
}

func (c lossCase) fill(p *rotatingPair) {
	if c.streams == 0 {
		p.overwrite(1)
		return
	}
	const piece = 256 << 10
	each := uint64(p.volume) / uint64(c.streams)
	for at := uint64(0); at < each; at += piece {
		for off := at; off < uint64(p.volume); off += each {
			p.nodes[1].write(p.t, off, pattern(1+off, piece))
		}
	}
	time.Sleep(5 * time.Second)
}

// load waits until done returns true. Meanwhile eight hosts work, if the case has any.
func (c lossCase) load(p *rotatingPair, what string, done func() bool) {
	var hosts sync.WaitGroup
	var took [8][]time.Duration
	ctx, stop := context.WithTimeout(p.t.Context(), 2*time.Minute)
	for i := 0; i < len(took) && c.host != nil; i++ {
		hosts.Go(func() {
			for ctx.Err() == nil {
				began := time.Now()
				c.host(p)
				took[i] = append(took[i], time.Since(began))
			}
		})
	}
	began := time.Now()
	for !done() && ctx.Err() == nil {
		time.Sleep(time.Millisecond)
	}
	stop()
	hosts.Wait()
	if !done() {
		p.t.Fatalf("%s: no end", what)
	}
	if all := slices.Concat(took[:]...); len(all) > 0 {
		slices.Sort(all)
		p.t.Logf("hosts %s: %.0f IOPS, p99 %v", what, float64(len(all))/time.Since(began).Seconds(),
			all[len(all)*99/100].Round(100*time.Microsecond))
	}
}
