package replication

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// TestAbandoned (Z1): a command that waits for an owner, and whose session ends
// meanwhile, has no effect when there is one; its neighbour has.
func TestAbandoned(t *testing.T) {
	b := newBench(t)
	a, c := b.start(1), b.start(2)
	b.createAs(1, 1<<20, 2)
	b.inSync(1, 2)
	b.court.reach(1, false) // nobody takes over for now
	b.stop(2, c)
	var abandoned atomic.Bool
	write := func(off uint64, gone *atomic.Bool) chan error {
		done := make(chan error, 1)
		a.Volume(1).Submit(&Request{
			Op: OpWrite, Off: off, Len: 4096, Data: bytes.Repeat([]byte{7}, 4096), Abandoned: gone,
			Done: func(r *Request) { done <- r.Err },
		})
		a.Kick()
		return done
	}
	lost, kept := write(0, &abandoned), write(4096, nil)
	abandoned.Store(true)
	b.court.reach(1, true)
	if err := <-lost; err != ErrBusy {
		t.Errorf("an abandoned write ended with %v", err)
	}
	if err := <-kept; err != nil {
		t.Errorf("a held write ended with %v", err)
	}
	got := a.readFrom(t, 1, 0, 8192)
	if !bytes.Equal(got[:4096], make([]byte, 4096)) || got[4096] != 7 {
		t.Errorf("blocks hold %d and %d", got[0], got[4096])
	}
	if err := <-write(0, &abandoned); err != ErrBusy {
		t.Errorf("an abandoned write at its owner ended with %v", err)
	}
}

// barrier holds up the first call that comes to it when it is armed.
type barrier struct {
	armed         atomic.Bool
	reached, open chan struct{}
}

func newBarrier() *barrier { return &barrier{reached: make(chan struct{}), open: make(chan struct{})} }

func (g *barrier) pass() {
	if g.armed.CompareAndSwap(true, false) {
		close(g.reached)
		<-g.open
	}
}

// gatedPool has a barrier before its look for a block, and its copies have one before they say
// which version a chunk has.
type gatedPool struct {
	Pool
	pin, versions *barrier
}

// gate has a node open its store with such a pool.
func (b *bench) gate(node NodeID) gatedPool {
	gates := gatedPool{pin: newBarrier(), versions: newBarrier()}
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == node {
			return gatedPool{p, gates.pin, gates.versions}
		}
		return p
	}
	return gates
}

func (p gatedPool) Pin(fp *dedup.Fingerprint) (lsfs.BID, bool) {
	p.pin.pass()
	return p.Pool.Pin(fp)
}

func (p gatedPool) Copy(id vol.ID) Copy {
	if c := p.Pool.Copy(id); c != nil {
		return gatedCopy{c, p.versions}
	}
	return nil
}

type gatedCopy struct {
	Copy
	versions *barrier
}

func (c gatedCopy) ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error {
	c.versions.pass()
	return c.Copy.ChunkVersions(ctx, first, dst)
}

// TestForwardedByADeadLink (Z1): a long write that came by a link that has ended, and that has no number yet, must not
// overwrite what its initiator has written since by another link.
func TestForwardedByADeadLink(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	g := b.gate(1).pin
	a, c := b.pair(4 << 20)
	c.write(t, 0, pattern(1, 4096))
	eventually(t, "the owner looks for duplicates", a.Volume(1).policy.shares) // not while it fills a replica
	g.armed.Store(true)
	old := make(chan error, 1)
	go func() {
		old <- c.do(&Request{Op: OpWrite, Len: 2 * partBytes, Data: pattern(2, 2*partBytes)})
	}()
	<-g.reached
	c.linkTo(1).Fail(errors.New("cut"))
	if err := <-old; err != ErrBusy {
		t.Fatalf("the write ended with %v", err)
	}
	data := pattern(3, 2*partBytes)
	c.write(t, 0, data)
	close(g.open)
	for end := time.Now().Add(300 * time.Millisecond); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if got := a.read(t, 0, len(data)); !bytes.Equal(got, data) {
			t.Fatal("a write that its initiator was told to repeat has replaced a later one")
		}
	}
	b.equal()
}

// TestReducedTooLong (Z3): a forwarded long write is still being reduced when the session that
// brought it has ended and its initiator has written anew by another path. It must not land on that.
func TestReducedTooLong(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	g := b.gate(1).pin
	a, c := b.pair(4 << 20)
	c.write(t, 0, pattern(1, 4096))
	eventually(t, "the owner looks for duplicates", a.Volume(1).policy.shares) // not while it fills a replica
	g.armed.Store(true)
	var gone atomic.Bool
	old := make(chan error, 1)
	go func() {
		old <- c.do(&Request{Op: OpWrite, Len: 2 * partBytes, Data: pattern(2, 2*partBytes), Abandoned: &gone})
	}()
	<-g.reached
	gone.Store(true)
	c.SettleForwards() // now its initiator learns that the session is over
	data := pattern(3, 2*partBytes)
	a.write(t, 0, data)
	close(g.open)
	if err := <-old; err == nil {
		t.Error("the old write was acknowledged")
	}
	for end := time.Now().Add(300 * time.Millisecond); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if got := a.read(t, 0, len(data)); !bytes.Equal(got, data) {
			t.Fatal("a write that its initiator has given up has replaced a later one")
		}
	}
	b.equal()
}

// TestBusyAfterTheEnd: the answer to a forwarded command comes when the volume has been deleted
// here. The command ends all the same.
func TestBusyAfterTheEnd(t *testing.T) {
	b := newBench(t)
	var g dam
	b.wire = func(from, _ NodeID, c net.Conn) net.Conn {
		if from == 2 {
			return dammedConn{c, &g}
		}
		return c
	}
	_, c := b.pair(1 << 20)
	v := c.Volume(1)
	b.readRecords()
	gone := func(tell NodeID) {
		b.court.mu.Lock()
		r := b.court.records[1]
		r.Deleted = true
		b.court.records[1] = r
		b.court.tell(tell)
		b.court.mu.Unlock()
		eventually(t, "the volume is gone", func() bool { return b.nodes[tell].Volume(1) == nil })
	}
	gone(1)
	g.Lock()
	done := make(chan error, 1)
	v.Submit(&Request{Op: OpWrite, Len: 4096, Data: pattern(1, 4096), Done: func(r *Request) { done <- r.Err }})
	c.Kick()
	time.Sleep(50 * time.Millisecond) // the answer is on its way
	gone(2)
	g.Unlock()
	select {
	case err := <-done:
		if err != ErrDeleted {
			t.Errorf("it ended with %v", err)
		}
	case <-time.After(patience):
		t.Error("it never ends")
	}
}

// TestReadBehindAWaitingWrite (R2, Z3): a write stands in line for its range, behind a slow reader. It will take effect
// even if its path is gone, so no read may return older content.
func TestReadBehindAWaitingWrite(t *testing.T) {
	b := newBench(t)
	a, _ := b.pair(1 << 20)
	old, data := pattern(1, 4096), pattern(2, 4096)
	a.write(t, 0, old)
	v := a.Volume(1)
	buf := make([]byte, len(data))
	eventually(t, "the block is in memory", func() bool {
		return bytes.Equal(a.read(t, 0, len(old)), old) && v.TryRead(0, buf)
	})
	slow := &hold{end: 1}
	if err := v.lock(slow, nil, nil); err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	v.Submit(&Request{Op: OpWrite, Len: 4096, Data: data, Done: func(r *Request) { done <- r.Err }})
	a.Kick()
	if v.TryRead(0, buf) {
		t.Error("a read has overtaken a write that stands in line")
	}
	v.unlockRange(slow)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if got := a.read(t, 0, len(data)); !bytes.Equal(got, data) {
		t.Error("the write has no effect")
	}
}
