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
