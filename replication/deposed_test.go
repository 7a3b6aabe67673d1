package replication

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// TestDeposedAndBusy: an owner that has not heard yet that another node owns the volume, and
// whose hosts go on writing, is asked by that node for its promise. Then it hears of the new owner: its copy is out of
// sync, or (forced) has been replaced by a new replica.
func TestDeposedAndBusy(t *testing.T) {
	t.Parallel()
	for _, forced := range []bool{false, true} {
		t.Run(fmt.Sprint(forced), func(t *testing.T) {
			b := newBench(t)
			b.timing = quick
			a, c := b.pair(64 << 20)
			b.court.mu.Lock()
			b.court.cut[1] = true
			told := b.court.notify[1]
			delete(b.court.notify, 1)
			r := b.court.records[1]
			r.Epoch, r.Owner, r.InSync, r.Forced = r.Epoch+1, 2, []NodeID{2}, forced
			if forced {
				r.Replicas = slices.Clone(r.Replicas)
				r.Replicas[0].ID[0]++
			}
			b.court.records[1] = r
			b.court.tell(2)
			b.court.mu.Unlock()
			data := pattern(1, 4096)
			ended := make(chan error, 1<<20)
			open, off := 0, uint64(0)
			busy := func(d time.Duration) {
				for end := time.Now().Add(d); time.Now().Before(end); off = (off + 4096) % (64 << 20) {
					open++
					op := []RequestOp{OpWrite, OpUnmap}[off/4096%2]
					r := &Request{Op: op, Off: off, Len: 4096, Done: func(r *Request) { ended <- r.Err }}
					if op == OpWrite {
						r.Data = data
					}
					a.Volume(1).Submit(r)
					a.Kick()
					time.Sleep(time.Millisecond)
				}
			}
			for end := time.Now().Add(patience); !c.Volume(1).Status().Serving; busy(
				slowdown * 500 * time.Millisecond) {
				if time.Now().After(end) {
					t.Fatal("node 2 does not serve")
				}
			}
			busy(slowdown * 500 * time.Millisecond)
			b.court.mu.Lock()
			b.court.cut[1] = false
			b.court.notify[1] = told
			b.court.tell(1)
			b.court.mu.Unlock()
			busy(slowdown * 500 * time.Millisecond)
			kinds := map[string]int{}
			for ; open > 0; open-- {
				kinds[fmt.Sprint(<-ended)]++
			}
			t.Log(kinds)
			b.inSync(1, 2)
			b.equal()
		})
	}
}

// onDisks makes disks for nodes 1 to n and says how to start one on its disk, and to open that.
func (b *bench) onDisks(n int) (disks []*devicetest.Disk, start func(NodeID) *testNode, open func(NodeID) func(string) (device.Device, error)) {
	b.t.Helper()
	disks = make([]*devicetest.Disk, n+1)
	open = func(id NodeID) func(string) (device.Device, error) {
		return func(string) (device.Device, error) {
			disks[id].Reopen()
			return disks[id], nil
		}
	}
	for id := 1; id <= n; id++ {
		disks[id] = devicetest.New(uint64(id), 96<<20)
		if err := lsfs.Format(b.t.Context(), lsfs.FormatConfig{Devices: []string{"disk"}, OpenDevice: open(NodeID(id)),
			SegmentBytes: 1 << 20}); err != nil {
			b.t.Fatal(err)
		}
	}
	return disks, func(id NodeID) *testNode {
		return b.startWith(id, lsfs.Config{Devices: []string{"disk"}, OpenDevice: open(id)})
	}, open
}

// carryingLost returns how to start a node of onDisks that carries lost blocks (Y8), and has no scheduled scrub.
func (b *bench) carryingLost(open func(NodeID) func(string) (device.Device, error)) func(NodeID) *testNode {
	return func(id NodeID) *testNode {
		n := b.startWith(id, lsfs.Config{Devices: []string{"disk"}, ScrubInterval: -1, OpenDevice: open(id)})
		n.CarryLost()
		return n
	}
}

// stopAll stops all nodes at one moment: none finds out that another one is gone.
func (b *bench) stopAll() {
	for _, id := range b.members {
		b.court.reach(id, false)
	}
	for _, id := range b.members {
		b.stop(id, b.nodes[id])
	}
	for _, id := range b.members {
		b.court.reach(id, true)
	}
}

// TestLevelledAfterTheOwner (M3, Y4): an owner dies while it makes another copy equal, and a
// chunk of that is still at work there when the copy has become the owner's.
func TestLevelledAfterTheOwner(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	g := b.gate(2).versions
	disks, start, open := b.onDisks(2)
	a, c := b.pairBy(start, 4<<20)
	a.write(t, 0, pattern(1, 1<<20))
	b.stopAll()
	tail(t, disks[1], open(1), b.key, []vol.BlockNo{10})

	g.armed.Store(true)
	c, a = start(2), start(1)
	<-g.reached
	b.stop(1, a)
	data := pattern(7, 64*blockSize)
	done := make(chan error, 1)
	go func() {
		for {
			err := c.do(&Request{Op: OpWrite, Off: 10 * blockSize, Len: uint64(len(data)), Data: data})
			if err == nil || !errors.Is(err, ErrBusy) && !errors.Is(err, ErrUnavailable) {
				done <- err
				return
			}
		}
	}()
	select {
	case err := <-done:
		done <- err
	case <-time.After(slowdown * 2 * time.Second):
	}
	close(g.open)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	c.Volume(1).copy.filling.begin() // nothing of what the dead owner had asked for is at work
	if got := c.read(t, 10*blockSize, len(data)); !bytes.Equal(got, data) {
		t.Error("what a dead owner had asked for has replaced an acknowledged write")
	}
}

// TestHalfLevelled (M3): an owner dies while it makes the first of two other copies equal. These
// two end with the same operation, and are not the same; either may own the volume next.
func TestHalfLevelled(t *testing.T) {
	t.Parallel()
	for heir := NodeID(2); heir <= 3; heir++ {
		t.Run(fmt.Sprint(heir), func(t *testing.T) { halfLevelled(t, heir) })
	}
}

func halfLevelled(t *testing.T, heir NodeID) {
	b := newBench(t)
	b.members = []NodeID{1, 2, 3}
	g := b.gate(2).versions
	disks, start, open := b.onDisks(3)
	a := start(1)
	start(2)
	start(3)
	b.create(4<<20, 1)
	b.inSync(1, 2) // the order in which they are made equal
	b.addReplica(3, ReplicaID{3})
	b.inSync(1, 2, 3)
	a.write(t, 0, pattern(1, 4<<20))
	b.stopAll()
	tail(t, disks[1], open(1), b.key, []vol.BlockNo{10, 256 + 10}) // written when the power went

	g.armed.Store(true)
	start(3)
	c := start(2)
	a = start(1)
	<-g.reached
	eventually(t, "one chunk is levelled", func() bool {
		for i, at := range []uint64{10, 256 + 10} {
			got := make([]byte, 64*blockSize)
			if err := c.store.Volume(1).Read(t.Context(), at*blockSize, got); err == nil &&
				bytes.Equal(got, pattern(uint64(1000+i), len(got))) {
				return true
			}
		}
		return false
	})
	b.court.reach(5-heir, false)
	b.stop(1, a)
	close(g.open)
	b.inSync(2, 3)
	b.court.reach(5-heir, true)
	b.equal()
	if owner := b.record().Owner; owner != heir {
		t.Errorf("node %d owns the volume", owner)
	}
}

// TestRollbackHalfLevelled (C7): nobody has heard of a rollback but its owner's disk, and the owner dies for good while
// it makes the other copy equal. That is rolled back as a whole or not at all.
func TestRollbackHalfLevelled(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		t.Run(fmt.Sprint(restart), func(t *testing.T) { rollbackHalfLevelled(t, restart) })
	}
}

func rollbackHalfLevelled(t *testing.T, restart bool) {
	const chunks = 4 * sentChunks
	b := newBench(t)
	disks, start, open := b.onDisks(2)
	a := start(1)
	start(2)
	b.create(chunks<<20, 1)
	b.inSync(1, 2)
	fill := func(seed uint64) {
		for i := range uint64(chunks) {
			a.write(t, i<<20, pattern(seed+i, 4096))
		}
	}
	fill(1000)
	if err := a.Volume(1).TakeSnapshot(t.Context(), 77); err != nil {
		t.Fatal(err)
	}
	fill(2000)
	b.inSync(1, 2)
	b.stopAll()
	tailOf(t, disks[1], open(1), b.key, []*lsfs.Op{{Kind: lsfs.OpRollback, Snapshot: 77}})

	half := make(chan struct{})
	goOn := sync.OnceFunc(func() { close(half) })
	t.Cleanup(goOn)
	b.wrap = func(id NodeID, p Pool) Pool {
		if id == 2 {
			return halfPool{p, chunks / 2, half}
		}
		return p
	}
	c := start(2)
	a = start(1)
	// rolled counts the chunks of node 2 that are as in the snapshot.
	rolled := func() (n int) {
		got := make([]byte, 4096)
		for i := range uint64(chunks) {
			if err := c.store.Volume(1).Read(t.Context(), i<<20, got); err != nil {
				t.Fatal(err)
			}
			if bytes.Equal(got, pattern(1000+i, 4096)) {
				n++
			}
		}
		return n
	}
	eventually(t, "a chunk is levelled", func() bool { return rolled() > 0 })
	b.stop(1, a)
	goOn()
	if restart {
		b.stop(2, c)
		c = start(2)
	}
	c.read(t, 0, 4096) // it owns the volume
	if n := rolled(); n != 0 && n != chunks {
		t.Errorf("%d chunks of %d are rolled back", n, chunks)
	}
	eventually(t, "nothing is kept any more", func() bool { return c.fallbacks() == 0 })
	start(1)
	b.inSync(1, 2)
	b.equal()
}

// halfPool has copies that answer about chunk from, and later ones, only when open is closed.
type halfPool struct {
	Pool
	from uint32
	open chan struct{}
}

func (p halfPool) Copy(id vol.ID) Copy {
	if c := p.Pool.Copy(id); c != nil {
		return halfCopy{c, p}
	}
	return nil
}

type halfCopy struct {
	Copy
	p halfPool
}

func (c halfCopy) ChunkVersions(ctx context.Context, first uint32, dst []vol.Seq) error {
	if c.p.from <= first {
		<-c.p.open
	}
	return c.Copy.ChunkVersions(ctx, first, dst)
}

// TestLevelledAndDeposed (W2): a half-levelled copy becomes the owner and levels the others. At this moment it is
// deposed, and promises a later epoch. The promise stays written.
func TestLevelledAndDeposed(t *testing.T) {
	b := newBench(t)
	g := b.gate(2).versions
	_, start, _ := b.onDisks(2)
	a := start(1)
	start(2)
	b.create(4<<20, 1)
	b.inSync(1, 2)
	a.write(t, 0, pattern(1, 1<<20))
	b.stopAll()

	b.wrap = func(id NodeID, p Pool) Pool {
		if id == 1 {
			c := p.Copy(1)
			m := c.Meta()
			m.SyncFrom = vol.OpID{Epoch: 1, Seq: 1}
			if err := c.SetMeta(t.Context(), m); err != nil {
				t.Fatal(err)
			}
			return p
		}
		return gatedPool{p, newBarrier(), g}
	}
	g.armed.Store(true)
	start(2)
	a = start(1)
	<-g.reached // a chunk is being made equal
	v := a.Volume(1)
	v.mu.Lock()
	v.copy.frozen = true // another goroutine changes the copy's metadata
	v.mu.Unlock()
	close(g.open)
	eventually(t, "the new owner is done with the others", func() bool {
		stacks := make([]byte, 1<<20)
		for s := range bytes.SplitSeq(stacks[:runtime.Stack(stacks, true)], []byte("\n\n")) {
			if bytes.Contains(s, []byte("(*activation).run(")) && bytes.Contains(s, []byte("(*Volume).hush(")) {
				return true
			}
		}
		return false
	})
	b.amend(func(r *Record) { r.Owner = 2 })
	eventually(t, "it is deposed", func() bool { return v.Status().Role == Standby })
	c := a.store.Volume(1)
	m := c.Meta()
	m.Promised = 99
	if err := c.SetMeta(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	v.mu.Lock()
	v.copy.frozen = false
	v.still.Broadcast()
	v.mu.Unlock()
	eventually(t, "node 2 has been promised", func() bool {
		return b.nodes[2].Volume(1).Status().Role == Active || c.Meta().Promised != 99
	})
	if p := c.Meta().Promised; p != 99 {
		t.Errorf("the promised epoch went back to %d", p)
	}
}

// TestNotTakenInAfterAll (M4, M7): whether a replica that has been filled counts is not known for a
// while, in which the link breaks and comes back; then the record says no. The replica is
// filled once more, while hosts write.
func TestNotTakenInAfterAll(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a := b.start(1)
	b.create(16<<20, 1)
	eventually(t, "the owner serves", func() bool { return a.Volume(1) != nil && a.Volume(1).Serving() })
	b.court.reach(1, false)
	b.start(2)
	proposed := func() bool {
		v := a.Volume(1)
		v.mu.Lock()
		defer v.mu.Unlock()
		c := v.g.Undecided()
		return c != nil && c.Grow == 2
	}
	eventually(t, "the replica is proposed", proposed)
	var quit atomic.Bool
	var open atomic.Int32
	done := make(chan struct{})
	go func() {
		defer close(done)
		for off := uint64(0); !quit.Load(); off = (off + 4096) % (16 << 20) {
			open.Add(1)
			a.Volume(1).Submit(&Request{Op: OpWrite, Off: off, Len: 4096, Data: pattern(off, 4096),
				Done: func(*Request) { open.Add(-1) }})
			a.Kick()
			time.Sleep(50 * time.Microsecond)
		}
	}()
	old := a.linkTo(2)
	old.Fail(errors.New("cut"))
	eventually(t, "there is another link", func() bool { l := a.linkTo(2); return l != nil && l != old })
	time.Sleep(700 * time.Millisecond) // the attempt has been given up
	b.amend(func(*Record) {})          // an administrator's change came first
	b.court.reach(1, true)
	b.inSync(1, 2)
	time.Sleep(100 * time.Millisecond)
	quit.Store(true)
	<-done
	eventually(t, "all writes have ended", func() bool { return open.Load() == 0 })
	b.equal()
}

// TestOwnerBeforeIsBack (W2): a replica that has promised to a new owner, and has not read the record yet, is greeted
// by the previous owner. It asks the new owner for missing operations.
func TestOwnerBeforeIsBack(t *testing.T) {
	b := newBench(t)
	_, c := b.pair(4 << 20)
	v := c.Volume(1)
	from := func(id NodeID) *link.Link {
		here, there := net.Pipe()
		t.Cleanup(func() { here.Close(); there.Close() })
		return link.New(id, here, c.now, c.timing.Late)
	}
	heir := from(3)
	if _, err := v.promise(t.Context(), heir, b.record().Epoch+1); err != nil {
		t.Fatal(err)
	}
	v.position(from(1))
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.copy.ackTo != heir {
		t.Errorf("the stream is expected from node %d, and node 3 has the promise", v.copy.ackTo.Peer)
	}
}

// TestPromisedWhileLeaving (W2, M6): an owner that gives a volume away promises before it reads the record, and ignores
// operations until then. Afterwards it asks for them, also if the record has changed more than once.
func TestPromisedWhileLeaving(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, _ := b.pair(4 << 20)
	a.write(t, 0, pattern(1, blockSize))
	v, rec := a.Volume(1), b.record()
	rec.Owner, rec.Epoch = 2, rec.Epoch+2
	here, _ := net.Pipe()
	heir := link.New(2, here, a.now, 0) // nobody writes its queue
	defer heir.Fail(net.ErrClosed)
	v.mu.Lock()
	v.leaving = true
	v.mu.Unlock()
	pos, err := v.promise(t.Context(), heir, rec.Epoch)
	if err != nil {
		t.Fatal(err)
	}
	v.event(func(g *reign.Machine) { g.Recorded(a.now(), rec, true) })
	got := heir.Begin()
	defer heir.Queue(got)
	want := wire.Header{Type: wire.Gap, Volume: 1, Epoch: uint64(rec.Epoch), Seq: uint64(pos.Durable.Seq + 1)}
	if !bytes.HasSuffix(got, wire.AppendFrame(nil, want, nil, nil)) {
		t.Errorf("the new owner is not asked for operation %d: it gets %x", want.Seq, got)
	}
}
