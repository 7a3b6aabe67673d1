package replication

import (
	"net"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// TestGapOnce (W3): the owner answers a gap with all operations in flight. So a replica reports it once for a run of
// operations, and again if the owner has begun anew without closing it.
func TestGapOnce(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(4 << 20)
	a.write(t, 0, pattern(1, blockSize))
	b.stop(1, a)
	here, there := net.Pipe()
	defer there.Close()
	l, v := link.New(1, here, c.now, 0), c.Volume(1)
	v.mu.Lock()
	next := v.next
	v.mu.Unlock()
	gaps := 0
	for _, run := range []struct {
		first, last vol.Seq
		gaps        int
	}{
		{1, 100, 1},
		{101, 200, 0}, // the run goes on
		{1, 200, 1},
		{0, 0, 0}, // the expected one, which is dropped later
		{201, 300, 1},
	} {
		for seq := next + run.first; seq <= next+run.last; seq++ {
			h := wire.Header{Type: wire.Prepare, Volume: 1, Epoch: 99, Seq: uint64(seq)}
			if v.expects(l, h) != (seq == next) {
				t.Fatalf("operation %d, and %d is the next one", seq, next)
			}
		}
		out := l.Begin()
		l.Queue(out)
		if gaps += run.gaps; len(out) != gaps*wire.HeaderLen {
			t.Fatalf("%d gaps are reported after %+v, want %d", len(out)/wire.HeaderLen, run, gaps)
		}
	}
}

// TestEpochBehindWaiting (W2): a write and an EPOCH operation wait at a replica when its link breaks. It takes the
// write from the new link, although that is of the epoch before.
func TestEpochBehindWaiting(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(4 << 20)
	a.write(t, 0, pattern(1, blockSize))
	v := c.Volume(1)
	// waiting returns the link of the operations that wait, as soon as there are n from another one than old.
	waiting := func(n int, old *link.Link) (l *link.Link) {
		eventually(t, "operations wait at the replica", func() bool {
			v.mu.Lock()
			defer v.mu.Unlock()
			l = v.copy.ackTo
			return len(v.copy.blocked) == n && l != old
		})
		return l
	}
	var host sync.WaitGroup
	err := v.hush(func(Copy) error {
		host.Go(func() { a.write(t, 0, pattern(2, blockSize)) })
		waiting(1, nil)
		b.amend(func(*Record) {})
		old := waiting(2, nil)
		epoch := b.record().Epoch
		a.linkTo(2).Fail(errReplaced)
		waiting(2, old)
		if b.record().Epoch != epoch {
			t.Error("the replica was struck")
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	host.Wait()
	b.inSync(1, 2)
	b.equal()
}
