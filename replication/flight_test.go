package replication

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestFlood (L7): the replica's disk is slower than hosts write. A short write waits for floodBytes of long ones at
// most, and for fewer if other volumes have these in flight. The long ones go on even then.
func TestFlood(t *testing.T) {
	t.Parallel()
	const writes, piece, rate = 2 * floodBytes / partBytes, partBytes, 64 << 20
	for name, others := range map[string]int64{"alone": 0, "beside a volume that hangs": floodBytes} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				b.inVirtualTime()
				defer b.stopAll()
				a, _ := b.onPaced(1, dir, 1<<30)
				_, disk := b.onPaced(2, dir, 1<<30)
				b.create((writes+1)*piece, 1)
				b.inSync(1, 2)
				disk.Set(rate, 0)
				a.works.flood.bytes.Add(others)
				var hosts sync.WaitGroup
				for i := range uint64(writes) {
					hosts.Go(func() { a.write(t, (i+1)*piece, pattern(i, piece)) })
				}
				synctest.Wait()
				began := time.Now()
				a.write(t, 0, pattern(0, blockSize))
				ahead := max(floodBytes-others, floodBytes/floodShare) + 5<<20 // and its own commit
				if took := time.Since(began); took > time.Duration(ahead)*time.Second/rate {
					t.Errorf("the short write took %s", took)
				}
				if hosts.Wait(); a.works.flood.bytes.Load() != others {
					t.Errorf("%d bytes stay counted", a.works.flood.bytes.Load()-others)
				}
			})
		})
	}
}

// TestForwardedToSlowOwner (L7): hosts bring a node that is not the owner as many writes as the disks take in eight
// seconds. They do not take the owner's budget, no path fails, and a short write overtakes them. This also holds when a
// hanging volume has used up the node's bound.
func TestForwardedToSlowOwner(t *testing.T) {
	t.Parallel()
	const piece, bound = 128 << 10, 8 << 20
	for name, c := range map[string]struct{ rate, others int64 }{
		"alone":                      {bound / 3, 0},
		"beside a volume that hangs": {bound / 8, bound},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				b.flood = bound / forwardedFloods
				b.inVirtualTime()
				defer b.stopAll()
				owner, disk := b.onPaced(1, dir, 1<<30)
				other, otherDisk := b.onPaced(2, dir, 1<<30)
				b.create(4*bound, 1)
				b.inSync(1, 2)
				disk.Set(c.rate, 10*time.Millisecond)
				otherDisk.Set(c.rate, 10*time.Millisecond)
				other.forwards.flood.bytes.Add(c.others)
				var hosts sync.WaitGroup
				for i := range uint64(8 * c.rate / piece) {
					hosts.Go(func() {
						r := &Request{Op: OpWrite, Off: (1 + i) * piece, Len: piece, Data: pattern(i, piece)}
						if err := other.do(r); err != nil {
							t.Errorf("write %d: %v", i, err)
						}
					})
					time.Sleep(time.Millisecond) // so the link is never full
				}
				if used := owner.works.used.Load(); used > 3*bound { // a work is twice as long as these writes
					t.Errorf("the writes take %d bytes at the owner", used)
				}
				began := time.Now()
				if other.write(t, 0, pattern(0, blockSize)); time.Since(began) > 2*time.Second {
					t.Errorf("a short write took %s", time.Since(began))
				}
				if hosts.Wait(); other.forwards.flood.bytes.Load() != c.others {
					t.Errorf("%d bytes stay counted", other.forwards.flood.bytes.Load()-c.others)
				}
			})
		})
	}
}
