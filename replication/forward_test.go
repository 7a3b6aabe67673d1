package replication

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/tests/lab"
)

// A forwarded request whose answer never comes must not be called BUSY when it may
// not happen twice: the initiator would repeat it, and find its own first attempt.
func TestForwardWithoutAnswer(t *testing.T) {
	for _, c := range []struct {
		op    RequestOp
		cause error
		want  error
		onto  uint64 // the clone's source
	}{
		{OpWrite, ErrBusy, ErrBusy, 8192},
		{OpUnmap, ErrBusy, ErrBusy, 8192},
		{OpClone, ErrBusy, ErrBusy, 8192},
		{OpClone, ErrBusy, ErrUnavailable, 4096}, // onto itself
		{OpCompareAndWrite, ErrBusy, ErrUnavailable, 8192},
		{OpState, ErrBusy, ErrUnavailable, 8192},
		{OpWrite, ErrUnavailable, ErrUnavailable, 8192},
		{OpCompareAndWrite, errNeverSent, ErrBusy, 8192},
		{OpState, errNeverSent, ErrBusy, 8192},
		{OpWrite, errNeverSent, ErrBusy, 8192},
	} {
		n := &Node{cfg: Config{Flush: func() {}, Clock: func() Instant { return 0 }}}
		n.inbound.Store(&[]*link.Link{})
		ended := 0
		r := &Request{Op: c.op, Len: 8192, Source: 1, SourceOff: c.onto, Done: func(*Request) { ended++ }}
		n.forwards.open = map[uint64]forwarded{7: {v: &Volume{node: n, id: 1}, r: r}}
		n.endForwards(c.cause, func(*forwarded) bool { return true })
		if ended != 1 || r.Err != c.want || len(n.forwards.open) != 0 {
			t.Errorf("operation %d ended by %v: %d times, %v; want %v", c.op, c.cause, ended, r.Err, c.want)
		}
	}
}

// TestRequestUsedAgain (Z5): the device server uses a request for one command after the other. Each command may wait
// for an owner as long as the first.
func TestRequestUsedAgain(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.start(1), b.start(2)
	b.createAs(1, 1<<20, 2)
	b.inSync(1, 2)
	done := make(chan error, 1)
	r := &Request{Op: OpWrite, Len: blockSize, Data: pattern(1, blockSize), Done: func(r *Request) { done <- r.Err }}
	a.Volume(1).Submit(r)
	a.Kick()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	r.expires -= Instant(2 * a.timing.Drop) // so much time passes

	b.court.reach(1, false) // nobody takes over for now
	b.stop(2, c)
	eventually(t, "the link ends", func() bool { return a.linkTo(2) == nil })
	a.Volume(1).Submit(r)
	for range 2 {
		last := a.start.ticked.Load()
		eventually(t, "a tick", func() bool { return a.start.ticked.Load() != last })
	}
	b.court.reach(1, true)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// TestForwardedToBusyOwner (Z3): hosts bring the other node more reads than rotating disks do in Drop. No path fails
// while the owner answers, up to Hold.
func TestForwardedToBusyOwner(t *testing.T) {
	t.Parallel()
	const reads, stride = 400, 32 << 10
	timing := reign.DefaultTiming
	die := func(b *bench, n *testNode) {
		n.failed.Store(true) // or it would answer the reads that its end cuts short
		b.stop(1, n)
	}
	for name, c := range map[string]struct {
		all   time.Duration           // what the owner's disk needs for the reads
		then  func(*bench, *testNode) // happens to the owner a second after Drop, or nil
		fails time.Duration           // when the path fails; 0: never
	}{
		"a long queue":         {all: 2 * timing.Drop},
		"and the owner dies":   {all: 2 * timing.Drop, then: die},
		"and the volume moves": {all: 2 * timing.Drop, then: func(b *bench, n *testNode) { n.moveTo(b.t, 2) }},
		"a queue beyond Hold":  {all: 2 * timing.Hold, fails: timing.Hold},
		"a disk that is stuck": {all: reads * 2 * timing.Drop, fails: timing.Drop},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				b := newBench(t)
				b.inVirtualTime()
				defer b.stopAll()
				owner, disk := b.onPaced(1, dir, 1<<30)
				other, _ := b.onPaced(2, dir, 1<<30)
				b.mirror(owner, 1, 64<<20)
				for i := range uint64(64) { // the first ones leave the cache
					owner.write(t, i<<20, pattern(i, 1<<20))
				}
				disk.SetSeek(c.all / reads)
				began := time.Now()
				var hosts sync.WaitGroup
				var fails atomic.Int64
				for i := range uint64(reads) {
					hosts.Go(func() {
						r := &Request{Op: OpRead, Off: i * stride, Len: blockSize, Data: make([]byte, blockSize)}
						if other.do(r) != nil {
							fails.CompareAndSwap(0, int64(time.Since(began)))
						}
					})
				}
				if c.then != nil {
					time.Sleep(timing.Drop + time.Second)
					c.then(b, owner)
				}
				hosts.Wait()
				if got := time.Duration(fails.Load()); got.Round(time.Second) != c.fails {
					t.Errorf("the path failed after %s, want %s", got, c.fails)
				}
				if took := time.Since(began); took < timing.Drop {
					t.Errorf("the reads took %s: they did not need the disk", took)
				}
			})
		})
	}
}

// TestRefusedBesideServed (Z5): the owner serves one volume, and refuses the requests of another one again and again.
// Their path fails after Drop. A slow link looks like a queue at the owner, so there a read may take up to Hold.
func TestRefusedBesideServed(t *testing.T) {
	t.Parallel()
	timing := reign.DefaultTiming
	slow := timing.Beacon / 2 * 19 / 20 // nearly the time between two attempts
	for name, c := range map[string]struct {
		op               RequestOp
		roundTrip, fails time.Duration
	}{
		"a read":             {OpRead, 0, timing.Drop},
		"a read, slow link":  {OpRead, slow, timing.Hold},
		"a write, slow link": {OpWrite, slow, timing.Drop},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, line := newBench(t), new(lab.Line)
				b.inVirtualTime()
				b.wire = func(_, _ NodeID, conn net.Conn) net.Conn { return line.Put(conn) }
				_, start, _ := b.onDisks(2)
				_, other := b.pairBy(start, 1<<20)
				defer b.stopAll()
				unknown := b.record()
				unknown.Volume = 2
				b.court.mu.Lock()
				b.court.records[2] = unknown
				b.court.tell(2)
				b.court.mu.Unlock()
				eventually(t, "the other node knows the volume", func() bool { return other.Volume(2) != nil })
				line.Set(0, c.roundTrip/2)
				began, ended := time.Now(), make(chan error, 1)
				go func() { ended <- other.on(2, &Request{Op: c.op, Len: blockSize, Data: pattern(1, blockSize)}) }()
				var hosts sync.WaitGroup
				defer hosts.Wait()
				for len(ended) == 0 && time.Since(began) < c.fails+time.Second {
					hosts.Go(func() { other.read(t, 0, blockSize) })
					time.Sleep(10 * time.Millisecond)
				}
				if took := time.Since(began); len(ended) == 0 || <-ended != ErrUnavailable || took < c.fails {
					t.Errorf("the path must fail after %s; the test ended after %s", c.fails, took)
				}
			})
		})
	}
}
