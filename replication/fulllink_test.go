package replication

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// TestFullLink (L7): hosts bring four seconds of writes at once. The copies stay in sync, no command fails, and reads
// of another volume do not wait.
func TestFullLink(t *testing.T) {
	for name, c := range map[string]struct{ atOwner, atOther int }{
		"through the owner":      {64, 0},
		"through the other node": {0, 64},
		"through both":           {32, 32},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const piece, rate, quiet = 256 << 10, 4 << 20, vol.ID(2)
				b := newBench(t)
				b.inVirtualTime()
				b.wire = func(_, _ NodeID, conn net.Conn) net.Conn { return paced{conn, bytesPerSecond(rate)} }
				_, start, _ := b.onDisks(2)
				a, other := b.pairBy(start, 64*piece)
				defer b.stopAll()
				b.mirror(a, quiet, 1<<20)
				epochs, began := b.record().Epoch+b.recordOf(quiet).Epoch, time.Now()
				var hosts sync.WaitGroup
				for i := range c.atOwner + c.atOther {
					n := a
					if i >= c.atOwner {
						n = other
					}
					hosts.Go(func() {
						r := &Request{Op: OpWrite, Off: uint64(i * piece), Len: piece, Data: pattern(uint64(i), piece)}
						if err := n.do(r); err != nil {
							t.Errorf("write %d: %v", i, err)
						}
					})
				}
				hosts.Go(func() {
					for i := range 40 {
						asked := time.Now()
						err := []*testNode{a, other}[i%2].on(quiet, &Request{Op: OpRead, Len: 512, Data: make([]byte, 512)})
						if took := time.Since(asked); err != nil || took > time.Second {
							t.Errorf("read %d took %s: %v", i, took, err)
						}
						time.Sleep(50 * time.Millisecond)
					}
				})
				hosts.Wait()
				if b.record().Epoch+b.recordOf(quiet).Epoch != epochs {
					t.Errorf("a replica was struck: %+v, %+v", b.record(), b.recordOf(quiet))
				}
				if took := time.Since(began); took > 6*time.Second {
					t.Errorf("the writes took %s: some were sent twice", took)
				}
				b.equal()
			})
		})
	}
}

// flooded starts two nodes whose link takes what rate says, and 12 MiB of long writes behind the first 256 KiB of
// volume 1, which the caller waits for. The replica is in sync, or being filled.
func flooded(t *testing.T, rate *atomic.Int64, filled bool) (b *bench, owner *testNode, hosts *sync.WaitGroup) {
	const writes, piece = 48, 256 << 10
	b, hosts = newBench(t), &sync.WaitGroup{}
	b.inVirtualTime()
	b.wire = func(_, _ NodeID, conn net.Conn) net.Conn { return paced{conn, rate} }
	_, start, _ := b.onDisks(2)
	owner, other := b.pairBy(start, 32<<20)
	if filled {
		b.stop(2, other)
		owner.write(t, 0, pattern(writes, 8*chunkBytes))
		start(2)
		eventually(t, "the resync", func() bool { return owner.Resyncs().SentBytes > 0 })
	}
	for i := range uint64(writes) {
		hosts.Go(func() { owner.write(t, (i+1)*piece, pattern(i, piece)) })
	}
	synctest.Wait()
	return b, owner, hosts
}

// TestShortBesideLong (L7): a short write does not wait for all long ones that came before it. These take 750 ms.
func TestShortBesideLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, owner, hosts := flooded(t, bytesPerSecond(16<<20), false)
		defer b.stopAll()
		began := time.Now()
		if owner.write(t, 0, pattern(1, blockSize)); time.Since(began) > 100*time.Millisecond {
			t.Errorf("it took %s", time.Since(began))
		}
		if hosts.Wait(); time.Since(began) > 800*time.Millisecond {
			t.Errorf("the long ones took %s: the link was idle", time.Since(began))
		}
		b.equal()
	})
}

// TestLongBesideShort (L7): short writes keep the link full. The long ones have half of it.
func TestLongBesideShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const short = longBytes - blockSize
		b, owner, hosts := flooded(t, bytesPerSecond(16<<20), false)
		defer b.stopAll()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		var others sync.WaitGroup
		for i := range uint64(64) {
			others.Go(func() {
				for seed := i; ctx.Err() == nil; seed += 64 {
					owner.write(t, 16<<20+i*short, pattern(1000+seed, short))
				}
			})
		}
		if hosts.Wait(); ctx.Err() != nil {
			t.Error("the long writes starve")
		}
		cancel()
		others.Wait()
	})
}

// TestShortBesideLongReads (L7): the same for reads through the other node.
func TestShortBesideLongReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const reads, piece = 48, 256 << 10
		b := newBench(t)
		b.inVirtualTime()
		b.wire = func(_, _ NodeID, conn net.Conn) net.Conn { return paced{conn, bytesPerSecond(16 << 20)} }
		_, start, _ := b.onDisks(2)
		owner, other := b.pairBy(start, piece)
		defer b.stopAll()
		content := pattern(1, piece)
		owner.write(t, 0, content)
		var hosts sync.WaitGroup
		for range reads {
			hosts.Go(func() {
				if !bytes.Equal(other.read(t, 0, piece), content) {
					t.Error("a read has other content")
				}
			})
		}
		time.Sleep(50 * time.Millisecond)
		began := time.Now()
		if other.read(t, 0, blockSize); time.Since(began) > 400*time.Millisecond {
			t.Errorf("it took %s", time.Since(began))
		}
		hosts.Wait()
	})
}

// TestPostponedWithoutReplica (L7): the link stands still. Postponed writes go on when the replica is struck, or its
// resync is given up, and not only when the link is closed.
func TestPostponedWithoutReplica(t *testing.T) {
	for name, filled := range map[string]bool{"in sync": false, "being filled": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				rate := bytesPerSecond(16 << 20)
				b, _, hosts := flooded(t, rate, filled)
				defer b.stopAll()
				began := time.Now()
				rate.Store(1 << 10)
				if hosts.Wait(); time.Since(began) > 2500*time.Millisecond {
					t.Errorf("the writes took %s", time.Since(began))
				}
				rate.Store(16 << 20)
			})
		})
	}
}

func bytesPerSecond(n int64) *atomic.Int64 {
	var rate atomic.Int64
	rate.Store(n)
	return &rate
}

// paced is a connection that takes so many bytes a second, in each direction.
type paced struct {
	net.Conn
	rate *atomic.Int64
}

func (p paced) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * time.Second / time.Duration(p.rate.Load()))
	return p.Conn.Write(b)
}

func (p paced) Read(b []byte) (int, error) {
	n, err := p.Conn.Read(b)
	time.Sleep(time.Duration(n) * time.Second / time.Duration(p.rate.Load()))
	return n, err
}
