package replication

import (
	"bytes"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/vol"
)

// TestRestoredDisk (B4, M3): the owner's disk is put back to an older state while
// everything is off. The writes acknowledged since then are on the other copy, and stay: the copy that is ahead owns
// the volume.
func TestRestoredDisk(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	dir := t.TempDir()
	pathA, pathB := filepath.Join(dir, "a"), filepath.Join(dir, "b")
	a, c := b.startOn(1, pathA, true), b.startOn(2, pathB, true)
	b.create(4<<20, 1)
	b.inSync(1, 2)
	a.write(t, 0, pattern(1, 64<<10))
	b.stop(2, c)
	b.stop(1, a)
	old := filepath.Join(dir, "old")
	clone(t, pathA, old)
	a, c = b.startOn(1, pathA, false), b.startOn(2, pathB, false)
	b.inSync(1, 2)
	eventually(t, "the owner is active", func() bool {
		n := b.nodes[b.record().Owner]
		return n != nil && n.Volume(1) != nil && n.Volume(1).Status().Serving
	})
	acked := pattern(2, 64<<10)
	a.write(t, 0, acked)
	// Both at once, so that both are recorded in sync.
	b.court.mu.Lock()
	b.court.cut[1], b.court.cut[2] = true, true
	b.court.mu.Unlock()
	b.stop(2, c)
	b.stop(1, a)
	b.court.mu.Lock()
	b.court.cut[1], b.court.cut[2] = false, false
	r := b.court.records[1]
	both := len(r.InSync) == 2
	r.Epoch, r.Owner = r.Epoch+1, 1
	b.court.records[1] = r
	b.court.mu.Unlock()
	if !both {
		t.Fatalf("%+v", r)
	}
	clone(t, old, pathA)
	a, c = b.startOn(1, pathA, false), b.startOn(2, pathB, false)
	for what, n := range map[string]*testNode{"restored": a, "other": c} {
		// Sessions are dropped when the volume gets its other owner: an initiator asks again.
		got := make([]byte, len(acked))
		eventually(t, "a read through the "+what+" node", func() bool {
			return n.do(&Request{Op: OpRead, Len: uint64(len(got)), Data: got}) == nil
		})
		if !bytes.Equal(got, acked) {
			t.Errorf("acknowledged writes are gone when read through the %s node", what)
		}
	}
	b.inSync(1, 2)
	b.equal()
}

// clone copies the content of the file from to the file to.
func clone(t *testing.T, from, to string) {
	t.Helper()
	r, err := os.Open(from)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	w, err := os.Create(to)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if _, err := io.Copy(w, r); err != nil {
		t.Fatal(err)
	}
}

// lookedAt is a pool that does not say which copies it has before the test lets it.
type lookedAt struct {
	Pool
	looks *barrier
}

func (p lookedAt) Copy(id vol.ID) Copy {
	p.looks.pass()
	return p.Pool.Copy(id)
}

// TestGreetedTooEarly (B1, B4): a node starts again before it could be struck, and is greeted before it
// has looked at its copies. It has not lost them.
func TestGreetedTooEarly(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	_, start, _ := b.onDisks(2)
	a, c := b.pairBy(start, 4<<20)
	a.write(t, 0, pattern(1, 4096))
	b.court.reach(1, false)
	b.stop(2, c)
	g := newBarrier()
	b.wrap = func(_ NodeID, p Pool) Pool { return lookedAt{p, g} }
	g.armed.Store(true)
	start(2)
	<-g.reached
	for end := time.Now().Add(time.Second); a.linkTo(2) == nil && time.Now().Before(end); time.Sleep(time.Millisecond) {
	}
	close(g.open)
	eventually(t, "there is a link", func() bool { return a.linkTo(2) != nil })
	b.court.reach(1, true)
	a.write(t, 0, pattern(2, 4096))
	if strings.Contains(b.eventsOf(1), "replica-amnesia") {
		t.Error("the copy is said to have lost what it had")
	}
}

// TestLostWhileAllWereDown (B2, B4): both nodes were down, and one comes back without its copy: the owner or the
// replica. The other goes on soon: there is nothing to wait for.
func TestLostWhileAllWereDown(t *testing.T) {
	t.Parallel()
	for lost := NodeID(1); lost <= 2; lost++ {
		b := newBench(t)
		b.timing.Stall, b.timing.BootWait = time.Hour, time.Hour
		disks, start, open := b.onDisks(2)
		a, _ := b.pairBy(start, 4<<20)
		a.write(t, 0, pattern(1, 4096))
		b.stopAll()
		disks[lost] = devicetest.New(uint64(lost), 96<<20)
		if err := lsfs.Format(t.Context(), lsfs.FormatConfig{Devices: []string{"disk"}, OpenDevice: open(lost),
			SegmentBytes: 1 << 20}); err != nil {
			t.Fatal(err)
		}
		b.timing.HeadStart = 0
		start(lost)
		other := start(3 - lost)
		eventually(t, "the other node serves", func() bool { return other.Volume(1) != nil && other.Volume(1).Serving() })
		if !bytes.Equal(other.read(t, 0, 4096), pattern(1, 4096)) {
			t.Error("the write is gone")
		}
		other.write(t, 4096, pattern(2, 4096))
		b.inSync(1, 2)
		if !strings.Contains(b.eventsOf(lost), "replica-lost") {
			t.Errorf("nobody was told of the loss on node %d", lost)
		}
	}
}

// TestRefusedByTheProcessBefore (L5): a node hears late that nobody listened at the owner's, which has started again
// meanwhile and has a lease from it. That is no reason to take over.
func TestRefusedByTheProcessBefore(t *testing.T) {
	b := newBench(t)
	late := newBarrier()
	b.refused = func(from, to NodeID) {
		if from == 2 && to == 1 {
			late.pass()
		}
	}
	_, start, _ := b.onDisks(2)
	a, c := b.pairBy(start, 4<<20)
	a.write(t, 0, pattern(1, 4096))
	late.armed.Store(true)
	b.stop(1, a)
	<-late.reached
	a = start(1)
	eventually(t, "node 1 has greeted", func() bool { return a.linkTo(2) != nil })
	epoch := b.record().Epoch
	close(late.open)
	eventually(t, "node 2 reaches node 1", func() bool { return c.linkTo(1) != nil })
	eventually(t, "node 1 serves", func() bool { return a.Volume(1).Serving() })
	if r := b.record(); r.Owner != 1 || !r.Has(2) || r.Epoch > epoch+1 {
		t.Errorf("after epoch %d the record is %+v", epoch, r)
	}
}

// TestOlderThanTheRecord (B4): all nodes were down, and the owner's comes back first, with its disk as it was before
// writes that both had acknowledged. It knows that from the record alone, serves nothing, and is filled again.
func TestOlderThanTheRecord(t *testing.T) {
	t.Parallel()
	const size = 4 << 20
	b := newBench(t)
	b.timing = quick
	b.timing.Keep = 20 * time.Millisecond
	disks, start, _ := b.onDisks(2)
	a, c := b.pairBy(start, size)
	a.write(t, 0, pattern(1, size/2))
	image := disks[1].Crash(devicetest.CrashOptions{})
	image.SetPath("disk")
	want := pattern(2, size/2)
	a.write(t, 0, want)
	eventually(t, "the record knows", func() bool { return b.record().Kept == c.store.Volume(1).Meta().Durable })
	b.stopAll()
	disks[1] = image
	a = start(1)
	eventually(t, "node 1 knows that its copy is older", func() bool {
		return strings.Contains(b.eventsOf(1), "replica-older")
	})
	if s, _ := a.Volume(1).Standing(); !s.Forgot {
		t.Errorf("it stands at %+v", s)
	}
	time.Sleep(3 * b.timing.BootWait / 2)
	if r := b.record(); r.Owner != 1 || !r.Has(2) || a.Volume(1).Serving() {
		t.Errorf("alone it serves: %v, and the record is %+v", a.Volume(1).Serving(), r)
	}
	c = start(2)
	b.inSync(1, 2)
	if got := c.read(t, 0, size/2); !bytes.Equal(got, want) {
		t.Error("what was written last is gone")
	}
	b.equal()
}

// TestPromisedNodeReconnects (M2, M3): this node has promised a later epoch to the next owner, whose link then breaks.
// It asks for missing operations on the new link.
func TestPromisedNodeReconnects(t *testing.T) {
	b := newBench(t)
	_, c := b.pair(4 << 20) // node 1 owns
	b.stop(1, b.nodes[1])
	v := c.Volume(1)
	lost, found := &link.Link{Peer: 3}, &link.Link{Peer: 3}
	v.mu.Lock()
	v.copy.ackTo = lost
	v.g.Promise(v.g.Record().Epoch + 1) // as a promise to node 3 leaves it
	v.mu.Unlock()
	v.position(found)
	v.mu.Lock()
	to := v.copy.ackTo
	v.copy.ackTo = nil
	v.mu.Unlock()
	if to != found {
		t.Error("operations are asked for on the broken link")
	}
}

// unreset is a connection to a machine that loses its power: only Close ends it.
type unreset struct {
	net.Conn
	closed chan struct{}
	once   sync.Once
}

func (c *unreset) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		<-c.closed
	}
	return n, err
}

func (c *unreset) Write(b []byte) (int, error) {
	c.Conn.Write(b)
	return len(b), nil
}

func (c *unreset) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// TestRestoredUnnoticed (B4): a replica's machine is put back to an older image and starts again, before the owner's
// link to it has ended. The owner finds that out when the new process greets.
func TestRestoredUnnoticed(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing.Drop, b.timing.Evict, b.timing.HeadStart = time.Hour, time.Hour, time.Hour
	b.wire = func(_, _ NodeID, c net.Conn) net.Conn { return &unreset{Conn: c, closed: make(chan struct{})} }
	dir := t.TempDir()
	path, old := filepath.Join(dir, "b"), filepath.Join(dir, "old")
	c := b.startOn(2, path, true)
	a := b.start(1)
	b.create(4<<20, 1)
	b.inSync(1, 2)
	a.write(t, 0, pattern(1, blockSize))
	clone(t, path, old)
	a.write(t, 0, pattern(2, blockSize))
	epoch := b.record().Epoch
	b.stop(2, c)
	b.startOn(2, old, false)
	eventually(t, "the owner has noticed it", func() bool { return strings.Contains(b.eventsOf(1), "replica-amnesia") })
	eventually(t, "the replica is struck", func() bool { return b.record().Epoch > epoch })
	b.inSync(1, 2)
	b.equal()
}
