package replication

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

func TestMain(m *testing.M) {
	lab.AtOnce(8, 1)
	lab.NoLeaks(m)
}

// court is the raft group of the tests: one register per volume, decided at
// once, seen by every node that is up.
type court struct {
	mu      sync.Mutex
	records map[vol.ID]Record
	notify  map[NodeID]chan struct{}
	unread  map[NodeID]int  // how often a node was told to read the records, and has not yet done so
	cut     map[NodeID]bool // nodes without a quorum
}

// reach says whether a node reaches the court, as it does at first.
func (c *court) reach(n NodeID, yes bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cut[n] = !yes
}

func (c *court) propose(by NodeID, ch Change) (Record, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cut[by] {
		return Record{}, ErrOutcomeUnknown
	}
	rec := c.records[ch.Volume]
	if rec.Epoch != ch.Expect || !slices.Contains(ch.InSync, ch.Owner) || !rec.Has(ch.Owner) {
		return rec, ErrConflict
	}
	if ch.Owner != rec.Owner && slices.Contains(ch.InSync, rec.Owner) && ch.By != rec.Owner {
		return rec, ErrConflict
	}
	for _, n := range ch.InSync {
		if !rec.Has(n) && n != ch.Grow {
			return rec, ErrConflict
		}
	}
	rec.Epoch++
	rec.Owner, rec.InSync = ch.Owner, slices.Clone(ch.InSync)
	c.records[ch.Volume] = rec
	c.tell()
	return rec, nil
}

// tell has nodes, or all of them, look at the records. Called with mu. A node that was told before, and has not looked
// yet, is not told again.
func (c *court) tell(nodes ...NodeID) {
	for id, n := range c.notify {
		if len(nodes) > 0 && !slices.Contains(nodes, id) {
			continue
		}
		select {
		case n <- struct{}{}:
			c.unread[id]++
		default:
		}
	}
}

type seat struct {
	c  *court
	by NodeID
}

func (s seat) Propose(_ context.Context, ch Change) (Record, error) { return s.c.propose(s.by, ch) }

func (s seat) Keep(_ context.Context, list []Kept) error {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	for _, k := range list {
		if rec := s.c.records[k.Volume]; !s.c.cut[s.by] && rec.Epoch == k.Epoch && rec.Owner == s.by &&
			rec.Kept.Before(k.Op) {
			rec.Kept = k.Op
			s.c.records[k.Volume] = rec
			s.c.tell()
		}
	}
	return nil
}

func (s seat) Record(_ context.Context, v vol.ID) (Record, error) {
	s.c.mu.Lock()
	defer s.c.mu.Unlock()
	if s.c.cut[s.by] {
		return Record{}, ErrOutcomeUnknown
	}
	return s.c.records[v], nil
}

// bench is a small cluster in one process: real stores on files, real TCP on
// loopback, the tests' court instead of raft.
type bench struct {
	t      testing.TB
	tls    *tls.Config // nil: nodes talk in the clear
	court  *court
	mu     sync.Mutex
	addrs  map[NodeID]string
	nodes  map[NodeID]*testNode
	key    dedup.Key
	inc    Incarnation
	timing Timing
	// members are the nodes of the cluster, whether they run or not.
	members []NodeID
	wrap    func(NodeID, Pool) Pool            // what a node's pool is made of, or nil
	events  map[NodeID][]string                // codes
	told    func(id NodeID, code, text string) // is called with each event, or nil
	// wire is put on each connection that a node dials, or nil.
	wire func(from, to NodeID, c net.Conn) net.Conn
	// failed is called when the store of a node has failed; nil: that fails the test.
	failed func(n *testNode, err error)
	// refused is called before a node hears that it cannot reach another one, or nil.
	refused func(from, to NodeID)
	// memory are the listeners of nodes that talk inside of the process; nil: by TCP.
	memory map[NodeID]*memoryListener
	clock  func() Instant // nil: the system's
	budget int64          // of each node that starts; 0: the default
	flood  int            // Config.Flood
	books  map[NodeID]Notebook
}

// eventsOf lists the codes of the events of a node.
func (b *bench) eventsOf(id NodeID) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Join(b.events[id], " ")
}

type testNode struct {
	*Node
	store    *lsfs.Store
	faults   *faulty
	listener net.Listener
	quit     chan struct{}
	done     sync.WaitGroup
	dropped  chan string
	use      deviceUse
}

// calm lets no node that lives be silent for too long, however busy the machine is. A process that ends is
// known to be dead at once (L5), so only tests of silence have to wait for it.
var calm = Timing{
	Beacon: 20 * time.Millisecond, Lease: 3 * time.Second, Grace: 3500 * time.Millisecond,
	HeadStart: 20 * time.Second, Evict: 20 * time.Second, Stall: 20 * time.Second,
	BootWait: 10 * time.Second, Retry: 50 * time.Millisecond,
	Drop: 10 * time.Second, Hold: 25 * time.Second, Pause: 10 * time.Second, Late: 10 * time.Second,
	Fresh: 5 * time.Second,
	Keep:  time.Hour,
}

// Tests in which an owner has to lose its lease are short with these.
const (
	quickLease     = 1500 * time.Millisecond
	quickGrace     = 1700 * time.Millisecond
	quickHeadStart = 700 * time.Millisecond
)

// quick is for tests of silence: of one node, while others live and must not count as silent. So they have more time
// where their code runs slower.
var quick = Timing{
	Beacon: 20 * time.Millisecond, Lease: slowdown * quickLease, Grace: slowdown * quickGrace,
	HeadStart: slowdown * quickHeadStart, Evict: slowdown * 1500 * time.Millisecond, Stall: slowdown * 2 * time.Second,
	BootWait: slowdown * 2 * time.Second, Retry: 50 * time.Millisecond,
	Drop: slowdown * 2 * time.Second, Hold: slowdown * 5 * time.Second, Pause: slowdown * 5 * time.Second,
	Late: slowdown * 5 * time.Second, Fresh: slowdown * 2 * time.Second,
	Keep: time.Hour,
}

func newBench(t testing.TB) *bench {
	return &bench{t: t, timing: calm, members: []NodeID{1, 2}, addrs: map[NodeID]string{},
		nodes: map[NodeID]*testNode{}, events: map[NodeID][]string{},
		court: &court{records: map[vol.ID]Record{}, notify: map[NodeID]chan struct{}{}, unread: map[NodeID]int{},
			cut: map[NodeID]bool{}}}
}

// listeners counts the calls of listen.
var listeners atomic.Uint32

// listen listens at a host of the loopback that no other node has had. The peers of a stopped node go on dialling its
// address. Nodes of all tests have the same numbers, and would take a stranger at that port for their peer.
func listen() (net.Listener, error) {
	n := listeners.Add(1)
	return net.Listen("tcp", fmt.Sprintf("127.%d.%d.%d:0", 1+n>>16, n>>8&0xff, n&0xff))
}

type tcp struct {
	b  *bench
	me NodeID
}

func (d tcp) Dial(ctx context.Context, n NodeID) (net.Conn, error) {
	d.b.mu.Lock()
	addr, memory := d.b.addrs[n], d.b.memory[n]
	d.b.mu.Unlock()
	if addr == "" {
		return nil, errors.New("no such node yet")
	}
	var c net.Conn
	var err error
	if memory != nil {
		c, err = memory.dial()
	} else {
		c, err = (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	}
	if err != nil {
		if d.b.refused != nil {
			d.b.refused(d.me, n)
		}
		return nil, err
	}
	if d.b.wire != nil {
		c = d.b.wire(d.me, n, c)
	}
	if d.b.tls != nil {
		c = tls.Client(Records(c), d.b.tls)
	}
	if _, err := c.Write([]byte{byte(d.me)}); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (b *bench) start(id NodeID) *testNode {
	b.t.Helper()
	dir := b.t.TempDir()
	return b.startOn(id, filepath.Join(dir, "device"), true)
}

func (b *bench) startOn(id NodeID, path string, format bool) *testNode {
	b.t.Helper()
	ctx := b.t.Context()
	if format {
		if err := lsfs.Format(ctx, lsfs.FormatConfig{Devices: []string{path}, Sizes: []int64{256 << 20}}); err != nil {
			b.t.Fatal(err)
		}
	}
	return b.startWith(id, lsfs.Config{Devices: []string{path}})
}

// startWith starts a node on a pool that is formatted.
func (b *bench) startWith(id NodeID, c lsfs.Config) *testNode {
	b.t.Helper()
	store, err := b.openStore(c)
	if err != nil {
		b.t.Fatal(err)
	}
	return b.startOver(id, store)
}

func (b *bench) openStore(c lsfs.Config) (*lsfs.Store, error) {
	c.Key, c.L1Bytes, c.MetadataBytes, c.IndexBytes, c.Logger = b.key, 16<<20, 32<<20, cmp.Or(c.IndexBytes, 4<<20),
		slog.New(slog.DiscardHandler)
	return lsfs.Open(b.t.Context(), c)
}

// startOver starts a node on a store that is open.
func (b *bench) startOver(id NodeID, store *lsfs.Store) *testNode {
	b.t.Helper()
	var ln net.Listener
	var err error
	if b.memory != nil {
		m := &memoryListener{make(chan net.Conn), make(chan struct{})}
		b.mu.Lock()
		b.memory[id] = m
		b.mu.Unlock()
		ln = m
	} else if ln, err = listen(); err != nil {
		b.t.Fatal(err)
	}
	b.mu.Lock()
	b.inc++
	inc := b.inc
	b.addrs[id] = ln.Addr().String()
	b.mu.Unlock()
	pool := Local(store)
	if b.wrap != nil {
		pool = b.wrap(id, pool)
	}
	n := &testNode{store: store, faults: newFaulty(pool), listener: ln, quit: make(chan struct{}),
		dropped: make(chan string, 100)}
	log := slog.New(slog.DiscardHandler)
	if testing.Verbose() {
		log = slog.New(slog.NewTextHandler(b.t.Output(), nil)).With("node", id)
	}
	n.Node = NewNode(Config{
		Self: id, Incarnation: inc, Pool: n.faults, Key: b.key, Control: seat{b.court, id}, Transport: tcp{b, id},
		Logger: log, Timing: b.timing, Clock: b.clock, Budget: b.budget, Flood: b.flood,
		Event: func(_ slog.Level, code, text string) {
			if b.told != nil {
				b.told(id, code, text)
			}
			b.mu.Lock()
			b.events[id] = append(b.events[id], code)
			b.mu.Unlock()
		},
		Flush: func() {},
		DropSessions: func(_ vol.ID, reason string) {
			select {
			case n.dropped <- reason:
			default:
			}
		},
		Fatal: func(err error) {
			if b.failed == nil {
				b.t.Errorf("node %d: store failed: %v", id, err)
			} else {
				b.failed(n, err)
			}
		},
		Notebook: b.books[id],
	})
	changed := make(chan struct{}, 1)
	changed <- struct{}{}
	b.court.mu.Lock()
	b.court.notify[id], b.court.unread[id] = changed, 1
	b.court.mu.Unlock()
	n.done.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			n.done.Go(func() {
				if b.tls != nil {
					c = tls.Server(Records(c), b.tls)
				}
				var from [1]byte
				if _, err := c.Read(from[:]); err != nil {
					c.Close()
					return
				}
				n.Accept(NodeID(from[0]), c)
			})
		}
	})
	n.done.Go(func() {
		for {
			select {
			case <-changed:
			case <-n.quit:
				return
			}
			b.court.mu.Lock()
			b.court.unread[id]--
			if b.court.notify[id] != changed { // it is not to hear of anything
				b.court.mu.Unlock()
				continue
			}
			var recs []Record
			for _, r := range b.court.records {
				recs = append(recs, r)
			}
			b.court.mu.Unlock()
			n.Update(recs, b.members)
		}
	})
	b.mu.Lock()
	b.nodes[id] = n
	b.mu.Unlock()
	b.t.Cleanup(func() { b.stop(id, n) })
	return n
}

// errBadPage is the error of a store that cannot read its metadata.
var errBadPage error = &lsfs.CorruptError{What: "page"}

// faulty is a pool with faults that a test switches on.
type faulty struct {
	Pool
	full   atomic.Bool           // the next unmap reports that it had no room
	sealed atomic.Bool           // no room for copies of shared metadata
	tight  atomic.Bool           // no room to unmap more than a leaf at once
	broken atomic.Pointer[error] // the error of each change of a map
}

func newFaulty(p Pool) *faulty {
	f := &faulty{}
	f.Pool = wrappedPool{p, func(c Copy) Copy { return sealedCopy{c, f} }}
	return f
}

type sealedCopy struct {
	Copy
	f *faulty
}

func (c sealedCopy) AdmitUnmap(start vol.BlockNo, count uint32) bool {
	return c.Copy.AdmitUnmap(start, count) && !(c.f.sealed.Load() && count < 512)
}

func (c sealedCopy) UnmapPart(start vol.BlockNo, count uint32) uint32 {
	if c.f.tight.Load() {
		return min(count, 512)
	}
	return c.Copy.UnmapPart(start, count)
}

func (f *faulty) Append(op *lsfs.Op) {
	if op.Kind == lsfs.OpUnmap && f.full.Swap(false) {
		done := op.Done
		op.Done = func(op *lsfs.Op, _ error) { done(op, lsfs.ErrNoSpace) }
	}
	if bad := f.broken.Load(); bad != nil && (op.Kind == lsfs.OpUnmap || op.Kind == lsfs.OpCopy ||
		op.Kind == lsfs.OpWrite) {
		failWith(op, *bad)
	}
	f.Pool.Append(op)
}

// failWith makes the store refuse op, and its Done get err.
func failWith(op *lsfs.Op, err error) {
	done, kind, count := op.Done, op.Kind, op.Count
	op.Kind, op.Count = lsfs.OpWrite, 0
	op.Done = func(op *lsfs.Op, _ error) {
		op.Done, op.Kind, op.Count = done, kind, count
		done(op, err)
	}
}

// stop ends a node as a dying process does: its listener is gone.
func (b *bench) stop(id NodeID, n *testNode) {
	b.mu.Lock()
	if n == nil || b.nodes[id] != n {
		b.mu.Unlock()
		return
	}
	delete(b.nodes, id)
	b.mu.Unlock()
	b.court.mu.Lock()
	delete(b.court.notify, id)
	delete(b.court.unread, id)
	b.court.mu.Unlock()
	n.listener.Close()
	close(n.quit)
	n.Close()
	n.done.Wait()
	if err := n.store.Close(); err != nil && b.failed == nil {
		b.t.Error(err)
	}
}

// pairBy starts two nodes with one volume, owned by the first and in sync on both. The owner knows that.
func (b *bench) pairBy(start func(NodeID) *testNode, size uint64) (a, c *testNode) {
	a, c = start(1), start(2)
	b.mirror(a, 1, size)
	return a, c
}

// mirror creates a volume on node 1, and waits until that node knows that node 2 is in sync.
func (b *bench) mirror(owner *testNode, id vol.ID, size uint64) {
	b.createAs(id, size, 1)
	b.inSyncAs(id, 1, 2)
	eventually(b.t, "the owner knows it", func() bool {
		v := owner.Volume(id)
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.g.Record().Has(2) && v.g.Undecided() == nil
	})
}

// pair is pairBy on new pools.
func (b *bench) pair(size uint64) (a, c *testNode) { return b.pairBy(b.start, size) }

// readRecords waits until no node is about to read the records: what is recorded next without telling a node stays
// unknown to it.
func (b *bench) readRecords() {
	b.t.Helper()
	eventually(b.t, "all nodes have read the records", func() bool {
		b.court.mu.Lock()
		defer b.court.mu.Unlock()
		for _, n := range b.court.unread {
			if n > 0 {
				return false
			}
		}
		return true
	})
}

// create records a volume as the cluster does: in sync at its owner alone.
func (b *bench) create(size uint64, owner NodeID) { b.createAs(1, size, owner) }

func (b *bench) createAs(id vol.ID, size uint64, owner NodeID) {
	b.court.mu.Lock()
	b.court.records[id] = Record{Volume: id, SizeBytes: size, Epoch: 1, Owner: owner, InSync: []NodeID{owner},
		Replicas: []Replica{{Node: 1, ID: ReplicaID{1}}, {Node: 2, ID: ReplicaID{2}}}, Dedup: true, Compress: true}
	b.court.tell()
	b.court.mu.Unlock()
}

func (b *bench) record() Record { return b.recordOf(1) }

func (b *bench) recordOf(id vol.ID) Record {
	b.court.mu.Lock()
	defer b.court.mu.Unlock()
	return b.court.records[id]
}

// patience is how long a test waits before it fails. It is long because a machine may be very busy; no result depends
// on it.
const patience = 5 * time.Minute

func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	deadline := time.Now().Add(patience)
	for !ok() {
		if time.Now().After(deadline) {
			var stacks strings.Builder
			_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1) // a Builder does not fail
			t.Fatalf("%s did not come true in %s\n%s", what, patience, &stacks)
		}
		<-time.After(2 * time.Millisecond)
	}
}

// moveTo gives volume 1 to another node as soon as no other change of its record is on its way.
func (n *testNode) moveTo(t testing.TB, to NodeID) {
	t.Helper()
	eventually(t, fmt.Sprintf("the move to node %d", to), func() bool {
		return n.Volume(1).MoveTo(t.Context(), to) == nil
	})
}

func (b *bench) inSync(nodes ...NodeID) {
	b.t.Helper()
	b.inSyncAs(1, nodes...)
}

func (b *bench) inSyncAs(id vol.ID, nodes ...NodeID) {
	b.t.Helper()
	eventually(b.t, fmt.Sprintf("in sync: %v", nodes), func() bool {
		r := b.recordOf(id)
		return len(r.InSync) == len(nodes) && !slices.ContainsFunc(nodes, func(n NodeID) bool { return !r.Has(n) })
	})
}

// do runs a request through a node and waits for it.
func (n *testNode) do(r *Request) error { return n.on(1, r) }

// on is do for another volume than 1.
func (n *testNode) on(id vol.ID, r *Request) error {
	var v *Volume
	for v == nil {
		v = n.Volume(id)
		if v == nil {
			<-time.After(time.Millisecond)
		}
	}
	done := make(chan struct{})
	r.Done = func(*Request) { close(done) }
	v.Submit(r)
	n.Kick()
	<-done
	return r.Err
}

// serve is do, but repeats the request while no owner answers, as an initiator does.
func (n *testNode) serve(t *testing.T, r Request) {
	t.Helper()
	eventually(t, fmt.Sprintf("request %d at %d", r.Op, r.Off), func() bool {
		again := r
		err := n.do(&again)
		if err != nil && !errors.Is(err, ErrBusy) && !errors.Is(err, ErrUnavailable) {
			t.Fatalf("request %d at %d: %v", r.Op, r.Off, err)
		}
		return err == nil
	})
}

func (n *testNode) write(t *testing.T, off uint64, data []byte) {
	t.Helper()
	n.serve(t, Request{Op: OpWrite, Off: off, Len: uint64(len(data)), Data: data})
}

func (n *testNode) read(t *testing.T, off uint64, size int) []byte {
	t.Helper()
	data := make([]byte, size)
	n.readInto(t, off, data)
	return data
}

func (n *testNode) readInto(t *testing.T, off uint64, data []byte) {
	t.Helper()
	if n.Volume(1) != nil && n.Volume(1).TryRead(off, data) {
		return
	}
	n.serve(t, Request{Op: OpRead, Off: off, Len: uint64(len(data)), Data: data})
}

// TestAgainstModel runs every operation through both nodes against a plain
// array, and then compares the copies.
func TestAgainstModel(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	r := rand.New(rand.NewPCG(seed, 7))
	b := newBench(t)
	const size = 4 << 20
	a, c := b.pair(size)
	model := make([]byte, size)
	pool := make([][]byte, 8)
	for i := range pool {
		pool[i] = make([]byte, 64<<10)
		for j := range pool[i] {
			pool[i][j] = byte(r.Uint32()) >> (i % 5)
		}
	}
	for i := range 600 {
		n := []*testNode{a, c}[r.IntN(2)]
		off := r.Uint64N(size/512) * 512
		length := min((1+r.Uint64N([]uint64{4, 100, 100}[i%3]))*512, size-off) // some lie inside a block
		if r.IntN(2) == 0 {
			off, length = off&^4095, (length+4095)&^4095
			length = min(length, size-off)
		}
		switch r.IntN(8) {
		case 0, 1:
			data := bytes.Clone(pool[r.IntN(len(pool))][:length])
			if err := n.do(&Request{Op: OpWrite, Off: off, Len: length, Data: data,
				Atomic: r.IntN(2) == 0}); err != nil {
				t.Fatal(err)
			}
			copy(model[off:], data)
		case 6:
			data := bytes.Clone(pool[r.IntN(len(pool))][:length])
			if err := n.do(&Request{Op: OpOrWrite, Off: off, Len: length, Data: data}); err != nil {
				t.Fatal(err)
			}
			for i := range data {
				model[off+uint64(i)] |= data[i]
			}
		case 7:
			req := &Request{Op: OpExtents, Off: off, Len: size - off, Extents: make([]Extent, 0, 1+r.IntN(20))}
			if err := n.do(req); err != nil {
				t.Fatal(err)
			}
			at := off
			for i, x := range req.Extents {
				if x.Bytes == 0 || !x.Mapped && !bytes.Equal(model[at:at+x.Bytes], make([]byte, x.Bytes)) {
					t.Fatalf("operation %d: %v at %d is not a hole", i, x, at)
				}
				if (at+x.Bytes)%4096 != 0 {
					t.Fatalf("extent of %d bytes at %d ends inside a block", x.Bytes, at)
				}
				at += x.Bytes
			}
			if len(req.Extents) == 0 || at > size || len(req.Extents) < cap(req.Extents) && at != size {
				t.Fatalf("extents of %d to %d end at %d", off, size, at)
			}
		case 2:
			if err := n.do(&Request{Op: OpUnmap, Off: off, Len: length}); err != nil {
				t.Fatal(err)
			}
			clear(model[off : off+length])
		case 3:
			pattern := pool[r.IntN(len(pool))][:512]
			if r.IntN(4) == 0 {
				pattern = make([]byte, 512)
			}
			if err := n.do(&Request{Op: OpWriteSame, Off: off, Len: length, Data: bytes.Clone(pattern)}); err != nil {
				t.Fatal(err)
			}
			copy(model[off:off+length], bytes.Repeat(pattern, int(length/512)))
		case 4:
			data := slices.Concat(model[off:off+512], pool[r.IntN(len(pool))][:512])
			want := error(nil)
			if r.IntN(2) == 0 {
				data[100] ^= 1
				want = ErrMiscompare
			}
			req := &Request{Op: OpCompareAndWrite, Off: off, Len: 512, Data: data}
			if err := n.do(req); err != want || want != nil && req.Miscompare != 100 {
				t.Fatalf("operation %d: compare and write: %v at %d, want %v", i, err, req.Miscompare, want)
			}
			if want == nil {
				copy(model[off:], data[512:])
			}
		case 5:
			if got := n.read(t, off, int(length)); !bytes.Equal(got, model[off:off+length]) {
				t.Fatalf("operation %d: read at %d differs", i, off)
			}
		}
	}
	for _, n := range []*testNode{a, c} {
		if !bytes.Equal(n.read(t, 0, size), model) {
			t.Error("the volume differs from the model")
		}
	}
	b.equal()
}

// equal compares the copies of all in-sync replicas. A machine that is busy may
// take an owner for dead, so whoever owns the volume by now does it.
func (b *bench) equal() {
	b.t.Helper()
	b.equalAs(1)
}

func (b *bench) equalAs(id vol.ID) {
	b.t.Helper()
	for !b.compared(id) {
	}
}

// compared is equalAs, and false when the record has changed meanwhile.
func (b *bench) compared(id vol.ID) bool {
	b.t.Helper()
	var owner *testNode
	var rec Record
	eventually(b.t, "the owner's view", func() bool {
		rec = b.recordOf(id)
		owner = b.nodes[rec.Owner]
		if owner == nil || owner.Volume(id) == nil {
			return false
		}
		s := owner.Volume(id).Status()
		return s.Role == Active && s.Epoch == rec.Epoch
	})
	res, err := owner.Volume(id).Check(b.t.Context(), nil)
	if b.recordOf(id).Epoch != rec.Epoch {
		return false
	}
	if err != nil {
		b.t.Fatal(err)
	}
	for _, r := range res.Replicas {
		if !r.Equal || r.Err != nil {
			b.t.Errorf("volume %d, replica on node %d: different chunks %v, state differs: %v, %v", id, r.Node,
				r.Different, r.State, r.Err)
		}
	}
	if len(res.Replicas) != len(rec.InSync)-1 {
		b.t.Errorf("%d replicas compared, in sync are %v", len(res.Replicas), rec.InSync)
	}
	return true
}

func pattern(seed uint64, size int) []byte {
	p := make([]byte, size)
	lab.Fill(rand.New(rand.NewPCG(seed, 3)), p)
	return p
}

// TestTakeOverAndReturn: the owner dies, the other takes over with everything
// acknowledged, the dead one comes back and receives what changed and no more.
func TestTakeOverAndReturn(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	path := filepath.Join(t.TempDir(), "device")
	a := b.startOn(1, path, true)
	c := b.start(2)
	const size = 32 << 20
	b.create(size, 1)
	b.inSync(1, 2)
	first := pattern(1, 8<<20)
	a.write(t, 0, first[:4<<20])
	c.write(t, 4<<20, first[4<<20:])
	b.stop(1, a)
	second := pattern(2, 1<<20)
	c.write(t, 2<<20, second) // waits for the take-over
	copy(first[2<<20:], second)
	if got := c.read(t, 0, len(first)); !bytes.Equal(got, first) {
		t.Fatal("the new owner lost acknowledged data")
	}
	if r := b.record(); r.Owner != 2 || !slices.Equal(r.InSync, []NodeID{2}) {
		t.Fatalf("record %+v", r)
	}
	a = b.startOn(1, path, false)
	var sent int64
	eventually(t, "resync", func() bool {
		for _, s := range c.Volume(1).Status().Replicas {
			sent = max(sent, s.SentBytes)
		}
		r := b.record()
		return r.Has(1)
	})
	if sent > 3<<20 {
		t.Errorf("the resync of 1 MiB sent %d bytes", sent)
	}
	b.equal()
	if got := a.read(t, 0, len(first)); !bytes.Equal(got, first) {
		t.Error("the returned node's path shows other data")
	}
}

// TestReplicaDeath: the owner goes on alone only after the record says so.
func TestReplicaDeath(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(8 << 20)
	b.court.reach(1, false) // no quorum for the owner
	b.stop(2, c)
	done := make(chan error, 1)
	go func() {
		done <- a.do(&Request{Op: OpWrite, Len: 4096, Data: pattern(1, 4096)})
	}()
	select {
	case err := <-done:
		t.Fatalf("M1: a degraded write was answered (%v) before the record allowed it", err)
	case <-time.After(700 * time.Millisecond):
	}
	b.court.reach(1, true)
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	b.inSync(1)
}

// TestFullReplica: a replica whose pool has no room although the owner's has is
// struck and filled again; neither node ends.
func TestFullReplica(t *testing.T) {
	b := newBench(t)
	a, c := b.pair(4 << 20)
	a.write(t, 0, pattern(1, 64<<10))
	epoch := b.record().Epoch
	c.faults.full.Store(true)
	if err := c.do(&Request{Op: OpUnmap, Off: 4096, Len: 8192}); err != nil {
		t.Fatal(err)
	}
	if r := b.record(); r.Epoch == epoch {
		t.Errorf("answered with the set %v that has not got it", r.InSync)
	}
	b.inSync(1, 2)
	if got := c.read(t, 4096, 8192); !bytes.Equal(got, make([]byte, 8192)) {
		t.Error("not unmapped")
	}
	b.equal()
}

// TestDamagedReplica: a replica that cannot read the metadata of a volume is struck, and not
// in sync before it can. Its node, which has other volumes, does not end.
func TestDamagedReplica(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(4 << 20)
	a.write(t, 0, pattern(1, 64<<10))
	c.faults.broken.Store(&errBadPage)
	if err := c.do(&Request{Op: OpUnmap, Off: 4096, Len: 8192}); err != nil {
		t.Fatal(err)
	}
	b.inSync(1)
	eventually(t, "the operator is told why it is not filled", func() bool {
		return strings.Contains(b.eventsOf(1), "resync-failing")
	})
	if n := strings.Count(b.eventsOf(1), "resync-started"); n > 2 {
		t.Errorf("%d attempts to fill it were told of", n)
	}
	b.inSync(1)
	c.faults.broken.Store(nil)
	b.inSync(1, 2)
	b.equal()
}

// TestLockRace: two nodes race COMPARE AND WRITE on one sector; every success is
// one increment.
func TestLockRace(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(4 << 20)
	sector := func(i int) []byte {
		s := make([]byte, 512)
		s[0], s[1] = byte(i), byte(i>>8)
		return s
	}
	var group sync.WaitGroup
	for _, n := range []*testNode{a, c, a, c} {
		group.Go(func() {
			for range 50 {
				for i := 0; ; i++ {
					cur := make([]byte, 512)
					if err := n.do(&Request{Op: OpRead, Off: 512, Len: 512, Data: cur}); err != nil {
						t.Error(err)
						return
					}
					v := int(cur[0]) | int(cur[1])<<8
					err := n.do(&Request{Op: OpCompareAndWrite, Off: 512, Len: 512,
						Data: slices.Concat(sector(v), sector(v+1))})
					if err == nil {
						break
					}
					if err != ErrMiscompare {
						t.Error(err)
						return
					}
				}
			}
		})
	}
	group.Wait()
	if got := c.read(t, 512, 512); !bytes.Equal(got, sector(200)) {
		t.Errorf("counter %d after 200 successful increments", int(got[0])|int(got[1])<<8)
	}
}

// TestRestartOfEverything: both stop, both come back, nothing acknowledged is
// missing, and no full resync is needed.
func TestRestartOfEverything(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	dir := t.TempDir()
	a, c := b.startOn(1, filepath.Join(dir, "a"), true), b.startOn(2, filepath.Join(dir, "b"), true)
	b.create(16<<20, 1)
	b.inSync(1, 2)
	data := pattern(5, 2<<20)
	a.write(t, 1<<20, data)
	epoch := b.record().Epoch
	b.stop(2, c)
	b.stop(1, a)
	a, c = b.startOn(1, filepath.Join(dir, "a"), false), b.startOn(2, filepath.Join(dir, "b"), false)
	if got := c.read(t, 1<<20, len(data)); !bytes.Equal(got, data) {
		t.Error("data lost over a restart of all nodes")
	}
	b.inSync(1, 2)
	if b.record().Epoch <= epoch {
		t.Error("M5: the restarted owner serves in its old epoch")
	}
	b.equal()
	_ = a
}
