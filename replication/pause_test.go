package replication

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/vol"
)

// TestOwnPause (M1, Z1): an owner that stood still has heard nothing of its replica for longer
// than that may be silent. That says nothing about the replica.
func TestOwnPause(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing.Pause = 200 * time.Millisecond
	var jump atomic.Int64
	b.clock = func() Instant { return bootTime() + Instant(jump.Load()) }
	a := b.start(1)
	b.clock = nil
	b.start(2)
	b.create(4<<20, 1)
	b.inSync(1, 2)
	a.write(t, 0, pattern(1, 4096))
	epoch := b.record().Epoch
	for range 5 {
		jump.Add(int64(2 * b.timing.Evict))
		time.Sleep(100 * time.Millisecond)
		if r := b.record(); r.Epoch != epoch {
			t.Fatalf("in sync are %v", r.InSync)
		}
	}
}

// stalling is a pool that notes in deaf while a goroutine that reads from peers, or sends them beacons, commits.
type stalling struct {
	Pool
	deaf atomic.Bool
}

func (p *stalling) Kick() {
	stack := make([]byte, 8<<10)
	stack = stack[:runtime.Stack(stack, false)]
	if bytes.Contains(stack, []byte("(*peer).serve")) || bytes.Contains(stack, []byte("(*Node).ticker")) {
		p.deaf.Store(true)
		defer p.deaf.Store(false)
	}
	p.Pool.Kick()
}

// TestOwnDiskStalls (M1, L1): the owner's disk hangs for a moment. No commit may wait for it on the goroutine that
// reads the replica's answers, or the replica would count as silent; nor on the one that sends beacons, or the owner
// would.
func TestOwnDiskStalls(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing = quick
	disks, start, _ := b.onDisks(2)
	pool := &stalling{}
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == 1 {
			pool.Pool = p
			return pool
		}
		return p
	}
	a := start(1)
	start(2)
	b.create(4<<20, 1)
	b.inSync(1, 2)
	var once sync.Once
	disks[1].Observe(func(op devicetest.Op) {
		if op.Kind == devicetest.Flush && pool.deaf.Load() {
			once.Do(func() { time.Sleep(2 * b.timing.Evict) })
		}
	})
	b.createAs(2, 1<<20, 3) // nobody serves it, and what is asked of it is tried again and again
	eventually(t, "it is known", func() bool { return a.Volume(2) != nil })
	held := make(chan error, 1)
	a.Volume(2).Submit(&Request{Op: OpRead, Len: 4096, Data: make([]byte, 4096), Done: func(r *Request) {
		held <- r.Err
	}})
	epoch := b.record().Epoch
	for i := uint64(0); len(held) == 0; i++ {
		a.write(t, 0, pattern(i, 4096))
	}
	if r := b.record(); r.Epoch != epoch {
		t.Errorf("a disk that hung for %s has cost a replica: in sync are %v", 2*b.timing.Evict, r.InSync)
	}
}

// reducing is a pool that notes in bad whether the goroutine that commits for all volumes, or the one that sends
// beacons, reduces blocks of hosts.
type reducing struct {
	Pool
	bad *atomic.Bool
}

func (p reducing) Pin(fp *dedup.Fingerprint) (lsfs.BID, bool) {
	stack := make([]byte, 8<<10)
	stack = stack[:runtime.Stack(stack, false)]
	if bytes.Contains(stack, []byte("(*Node).committed")) || bytes.Contains(stack, []byte("(*Node).ticker")) {
		p.bad.Store(true)
	}
	return p.Pool.Pin(fp)
}

// TestHeldByMany (M2, Z1): hosts have sent many writes while there was no owner. While the new owner reduces them, it
// goes on committing and sending beacons; otherwise it would conclude that it had stood still.
func TestHeldByMany(t *testing.T) {
	b := newBench(t)
	var bad atomic.Bool
	b.wrap = func(_ NodeID, p Pool) Pool { return reducing{p, &bad} }
	a, c := b.start(1), b.start(2)
	b.createAs(1, 4<<20, 2)
	b.inSync(1, 2)
	b.court.reach(1, false) // nobody takes over for now
	b.stop(2, c)
	v := a.Volume(1)
	done := make(chan error, 100)
	for i := range uint64(cap(done)) {
		v.Submit(&Request{Op: OpWrite, Off: i * 4096, Len: 4096, Data: pattern(i, 4096), Done: func(r *Request) {
			done <- r.Err
		}})
	}
	b.court.reach(1, true)
	for range cap(done) {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if bad.Load() {
		t.Error("the goroutine that commits, or the one that sends beacons, reduces the held writes")
	}
}

// choked is a connection whose other end takes nothing any more when the goroutine that hears
// another node writes to it.
type choked struct {
	net.Conn
	who  *atomic.Pointer[string] // a part of its stack
	open chan struct{}
}

func (c choked) Write(b []byte) (int, error) {
	if who := c.who.Load(); who != nil {
		stack := make([]byte, 8<<10)
		if bytes.Contains(stack[:runtime.Stack(stack, false)], []byte(*who)) {
			<-c.open
		}
	}
	return c.Conn.Write(b)
}

// TestOneStalls (M1): one of two replicas takes no data any more, and is struck. The other one stays in sync.
func TestOneStalls(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing = quick
	b.members = []NodeID{1, 2, 3}
	var who atomic.Pointer[string]
	open := make(chan struct{})
	b.wire = func(from, to NodeID, c net.Conn) net.Conn {
		if from == 1 && to == 3 {
			return choked{c, &who, open}
		}
		return c
	}
	a := b.start(1)
	b.start(2)
	b.start(3)
	b.create(4<<20, 1)
	b.addReplica(3, ReplicaID{3})
	b.inSync(1, 2, 3)
	reader := fmt.Sprintf("(*peer).serve(%p", (*a.peers.Load())[2])
	who.Store(&reader)
	for i := range uint64(1000) {
		a.write(t, 0, pattern(i, 4096))
		if r := b.record(); !r.Has(2) {
			t.Errorf("in sync are %v", r.InSync)
			break
		}
	}
	close(open)
}

// frozen is a connection whose other end stands still from a moment on: the kernels take some
// more bytes, and nothing comes back.
type frozen struct {
	net.Conn
	still  *atomic.Bool
	over   chan struct{}
	room   atomic.Int64
	closed chan struct{}
	once   sync.Once
}

func newFrozen(c net.Conn, still *atomic.Bool, over chan struct{}) *frozen {
	f := &frozen{Conn: c, still: still, over: over, closed: make(chan struct{})}
	f.room.Store(256 << 10) // what the kernels have room for
	return f
}

func (c *frozen) wait() error {
	select {
	case <-c.closed:
	case <-c.over:
	}
	return net.ErrClosed
}

func (c *frozen) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.still.Load() && err == nil {
		return 0, c.wait()
	}
	return n, err
}

func (c *frozen) Write(b []byte) (int, error) {
	if c.still.Load() {
		if c.room.Add(-int64(len(b))) < 0 {
			return 0, c.wait()
		}
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *frozen) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// TestOneStandsStill (M1): one of three nodes stands still while much is under way to it. The owner's
// disk, its beacons and its hosts do not stand still with it.
func TestOneStandsStill(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing = quick
	b.members = []NodeID{1, 2, 3}
	var still atomic.Bool
	end := make(chan struct{})
	b.wire = func(from, to NodeID, c net.Conn) net.Conn {
		if from == 3 || to == 3 {
			return newFrozen(c, &still, end)
		}
		return c
	}
	a := b.start(1)
	b.start(2)
	b.start(3)
	b.create(16<<20, 1)
	b.addReplica(3, ReplicaID{3})
	b.inSync(1, 2, 3)
	var hosts sync.WaitGroup
	var over atomic.Bool
	var good atomic.Int64
	defer hosts.Wait()
	defer over.Store(true)
	defer close(end)
	for i := range uint64(256) {
		hosts.Go(func() {
			for n := uint64(0); !over.Load(); n++ {
				if a.do(&Request{Op: OpWrite, Off: i * 4096, Len: 4096, Data: pattern(i<<32+n, 4096)}) == nil {
					good.Add(1)
				}
			}
		})
	}
	eventually(t, "hosts write", func() bool { return good.Load() > 1000 })
	still.Store(true)
	b.inSync(1, 2)
	before := good.Load()
	eventually(t, "hosts write on", func() bool { return good.Load() > before+1000 })
	if r := b.record(); r.Owner != 1 || !r.Has(2) {
		t.Errorf("node %d owns the volume, in sync are %v", r.Owner, r.InSync)
	}
}

// lastChunk is a connection whose other end stands still as soon as it is sent a chunk.
type lastChunk struct{ *frozen }

func (c lastChunk) Write(b []byte) (int, error) {
	if len(b) > 64<<10 {
		c.still.Store(true)
	}
	return c.frozen.Write(b)
}

// unstoring is a pool whose disk hangs when a chunk is to be stored, until the end.
type unstoring struct {
	Pool
	still *atomic.Bool
	end   chan struct{}
}

func (p unstoring) Append(op *lsfs.Op) {
	if op.Kind != lsfs.OpCopy {
		p.Pool.Append(op)
		return
	}
	p.still.Store(true)
	go func() {
		<-p.end
		p.Pool.Append(op)
		p.Pool.Kick()
	}()
}

// writesSoon has a host write to the beginning of volume 1, while another node or its disk stands still.
func (n *testNode) writesSoon(t *testing.T) {
	t.Helper()
	written := make(chan error, 1)
	go func() { written <- n.do(&Request{Op: OpWrite, Len: 4096, Data: pattern(2, 4096)}) }()
	select {
	case err := <-written:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(patience):
		t.Error("a host waits for what stands still")
	}
}

// TestFilledStandsStill (Y4): a replica that is being filled stands still when it is sent a chunk, or its
// disk does. Hosts write to that chunk all the same.
func TestFilledStandsStill(t *testing.T) {
	t.Parallel()
	t.Run("process", func(t *testing.T) { filledStandsStill(t, false) })
	t.Run("disk", func(t *testing.T) { filledStandsStill(t, true) })
}

func filledStandsStill(t *testing.T, disk bool) {
	b := newBench(t)
	b.timing = quick
	var still atomic.Bool
	end := make(chan struct{})
	a := b.start(1)
	b.create(4<<20, 1)
	data := pattern(1, 1<<20)
	a.write(t, 0, data)
	if disk {
		b.wrap = func(_ NodeID, p Pool) Pool { return unstoring{p, &still, end} }
	} else {
		b.wire = func(from, _ NodeID, c net.Conn) net.Conn {
			f := newFrozen(c, &still, end)
			if from == 1 {
				return lastChunk{f}
			}
			return f
		}
	}
	b.start(2)
	eventually(t, "it stands still", still.Load)
	eventually(t, "the chunk is held", func() bool {
		v := a.Volume(1)
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.locks.others.head != nil
	})
	a.writesSoon(t)
	close(end)
}

// TestStandbysDiskStalls (M2): the disk of a standby hangs while the goroutine that hears the owner
// commits to it. That says nothing about the owner, who cannot reach the quorum just then.
func TestStandbysDiskStalls(t *testing.T) {
	t.Parallel()
	t.Run("link", func(t *testing.T) { standbysDiskStalls(t, false) })
	t.Run("another link", func(t *testing.T) { standbysDiskStalls(t, true) })
}

func standbysDiskStalls(t *testing.T, cut bool) {
	b := newBench(t)
	b.timing = quick
	disks, start, _ := b.onDisks(2)
	a := start(1)
	start(2)
	b.create(4<<20, 1)
	b.inSync(1, 2)
	a.write(t, 0, pattern(1, 4096))
	b.court.reach(1, false)
	defer b.court.reach(1, true)
	var once sync.Once
	over := make(chan struct{})
	disks[2].Observe(func(op devicetest.Op) {
		stack := make([]byte, 8<<10)
		if op.Kind == devicetest.Flush && bytes.Contains(stack[:runtime.Stack(stack, false)],
			[]byte("(*Node).Accept")) {
			once.Do(func() {
				if cut {
					a.linkTo(2).Fail(net.ErrClosed) // the next one waits for the end of this one
				}
				time.Sleep(3 * (b.timing.Grace + b.timing.HeadStart) / 2)
				close(over)
			})
		}
	})
	for i := uint64(0); ; i++ {
		a.write(t, 0, pattern(i, 4096))
		select {
		case <-over:
			if r := b.record(); r.Owner != 1 {
				t.Errorf("node %d owns the volume", r.Owner)
			}
			return
		default:
		}
	}
}

// unreadCopy cannot be looked into until the end.
type unreadCopy struct {
	Copy
	armed, still *atomic.Bool
	end          chan struct{}
}

func (c unreadCopy) Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error {
	if c.armed.Load() {
		c.still.Store(true)
		<-c.end
	}
	return c.Copy.Fingerprints(ctx, start, dst)
}

// TestCheckedStandsStill (M1): copies are compared when the disk of one hangs. Hosts write all the same.
func TestCheckedStandsStill(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing = quick
	var armed, still atomic.Bool
	end := make(chan struct{})
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == 2 {
			return wrappedPool{p, func(c Copy) Copy { return unreadCopy{c, &armed, &still, end} }}
		}
		return p
	}
	a, _ := b.pair(4 << 20)
	a.write(t, 0, pattern(1, 4096))
	armed.Store(true)
	checked := make(chan CheckResult, 1)
	go func() {
		r, _ := a.Volume(1).Check(t.Context(), nil)
		checked <- r
	}()
	eventually(t, "it stands still", still.Load)
	a.writesSoon(t)
	close(end)
	if r := <-checked; len(r.Replicas) != 1 || r.Replicas[0].Err == nil {
		t.Errorf("%+v", r)
	}
}
