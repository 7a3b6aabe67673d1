package replication

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// fetchPair is two nodes in virtual time with a volume of one parcel. Their reads for each other take donorRead.
type fetchPair struct {
	*bench
	wanted              []lsfs.Wanted // all blocks
	reading, readingMax atomic.Int32
}

const donorRead = 10 * time.Millisecond

type slowDonor struct {
	Copy
	pair *fetchPair
}

func (d slowDonor) ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block,
	buf []byte) error {
	p := d.pair
	if n := p.reading.Add(1); n > p.readingMax.Load() {
		p.readingMax.Store(n)
	}
	defer p.reading.Add(-1)
	time.Sleep(donorRead)
	return d.Copy.ReadChosen(ctx, start, index, dst, buf)
}

func onFetchPair(t *testing.T, test func(t *testing.T, p *fetchPair)) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		p := &fetchPair{bench: newBench(t)}
		p.inVirtualTime()
		p.wrap = func(_ NodeID, pool Pool) Pool {
			return wrappedPool{largePool{Pool: pool}, func(c Copy) Copy { return slowDonor{c, p} }}
		}
		a, _ := p.pairBy(func(id NodeID) *testNode {
			n, _ := p.onPaced(id, dir, 768<<20)
			return n
		}, chunkBytes)
		content := pattern(1, chunkBytes)
		a.write(t, 0, content)
		p.wanted = p.wantedOf(content)
		time.Sleep(time.Duration(2 * foreQuiet))
		test(t, p)
	})
}

// fetch asks a donor for so many parcels at once, and returns how long that took.
func (p *fetchPair) fetch(donor lsfs.Donor, parcels int) time.Duration {
	began := time.Now()
	ctx, cancel := context.WithTimeout(p.t.Context(), time.Minute)
	defer cancel()
	var calls sync.WaitGroup
	for range parcels {
		calls.Go(func() {
			list := slices.Clone(p.wanted)
			donor(ctx, list)
			if i := slices.IndexFunc(list, func(w lsfs.Wanted) bool { return w.Err != nil }); i >= 0 {
				p.t.Errorf("block %d: %v", i, list[i].Err)
			}
		})
	}
	calls.Wait()
	return time.Since(began)
}

// misplace gives each block a first place that is gone.
func (p *fetchPair) misplace() {
	for i := range p.wanted {
		w := &p.wanted[i]
		w.Places = slices.Insert(w.Places, 0, lsfs.Place{Volume: 9, Start: vol.BlockNo(i), Blocks: 1})
	}
}

// hostsRead tells a node from now on that reads of its hosts take so long, instead of a millisecond.
func (p *fetchPair) hostsRead(id NodeID, took time.Duration) {
	n := p.nodes[id]
	n.sampled(&n.throttle.read, n.now()-Instant(time.Millisecond), ordinary)
	go func() {
		for pause(n.ctx, donorRead) {
			n.sampled(&n.throttle.read, n.now()-Instant(took), copying)
		}
	}()
	time.Sleep(10 * donorRead)
}

// TestFetchKeepsRate: the limit of either node holds for repairs, unless a read waits for them.
func TestFetchKeepsRate(t *testing.T) {
	t.Parallel()
	for id := NodeID(1); id <= 2; id++ {
		onFetchPair(t, func(t *testing.T, p *fetchPair) {
			c := p.nodes[2]
			if took := p.fetch(c.Intact, 9); took != donorRead {
				t.Errorf("9 MiB take %v without a limit", took)
			}
			p.nodes[id].SetResyncRate(4 << 20)
			if took := p.fetch(c.Intact, 9); took < 1800*time.Millisecond || took > 2400*time.Millisecond {
				t.Errorf("9 MiB take %v with 4 MiB/s at node %d", took, id)
			}
			urgently := func(ctx context.Context, list []lsfs.Wanted) { fetchUrgently(ctx, c.donors(), list) }
			if took := p.fetch(urgently, 2); took != donorRead {
				t.Errorf("reads wait for %v", took)
			}
		})
	}
}

// TestShortFetchesKeepRate: the limit also holds for short lists, and for blocks that are asked for one by one.
func TestShortFetchesKeepRate(t *testing.T) {
	t.Parallel()
	onFetchPair(t, func(t *testing.T, p *fetchPair) {
		c := p.nodes[2]
		c.SetResyncRate(1 << 20)
		p.wanted = p.wanted[:urgentBlocks]
		for _, how := range []string{"together", "one by one"} {
			var took time.Duration
			for range 12 { // in turn, so that the time does not depend on the order of goroutines
				took += p.fetch(c.Intact, 1)
			}
			if took < 2500*time.Millisecond || took > 4*time.Second {
				t.Errorf("3 MiB take %v %s, with 1 MiB/s", took, how)
			}
			if took = p.fetch(c.Intact, 12); took < 2500*time.Millisecond {
				t.Errorf("3 MiB take %v %s, in 12 calls at once", took, how)
			}
			p.misplace()
		}
	})
}

// TestFetchGivesWay: few parcels are under way while hosts work. The rate falls only above the bearable latency.
func TestFetchGivesWay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		node NodeID
		took time.Duration
	}{{1, BearableLatency * 3 / 4}, {1, 2 * BearableLatency}, {2, 2 * BearableLatency}} {
		onFetchPair(t, func(t *testing.T, p *fetchPair) {
			p.hostsRead(c.node, c.took)
			for range 3 {
				p.fetch(p.nodes[2].Intact, 8)
				time.Sleep(time.Duration(judgeEvery))
			}
			limit := p.nodes[c.node].Resyncs().LimitBytes
			if (limit > 0) != (c.took > BearableLatency) || p.readingMax.Load() > parallelChunks {
				t.Errorf("%+v: limit %d, %d reads at once", c, limit, p.readingMax.Load())
			}
			time.Sleep(time.Duration(2 * fetchesLinger))
			if limit := p.nodes[c.node].Resyncs().LimitBytes; limit != 0 {
				t.Errorf("%+v: a limit of %d stays", c, limit)
			}
		})
	}
}

// TestFetchBothWays: two busy nodes repair each other.
func TestFetchBothWays(t *testing.T) {
	t.Parallel()
	onFetchPair(t, func(t *testing.T, p *fetchPair) {
		p.hostsRead(1, time.Millisecond)
		p.hostsRead(2, time.Millisecond)
		var nodes sync.WaitGroup
		for _, n := range p.nodes {
			nodes.Go(func() { p.fetch(n.Intact, 2*parallelChunks) })
		}
		nodes.Wait()
	})
}

// TestFetchFewSingles: parcels whose first places are gone do not flood the donor with reads.
func TestFetchFewSingles(t *testing.T) {
	t.Parallel()
	onFetchPair(t, func(t *testing.T, p *fetchPair) {
		p.misplace()
		if p.fetch(p.nodes[2].Intact, 4); p.readingMax.Load() > fetchMost {
			t.Errorf("%d reads at once", p.readingMax.Load())
		}
	})
}
