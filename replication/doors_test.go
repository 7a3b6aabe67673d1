package replication

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// doorway starts three nodes that serve hosts of every volume, and creates one volume, of which the third node has no
// copy. doors are the views of its ordered state that the nodes' device servers have.
func doorway(t *testing.T, timing Timing) (b *bench, nodes map[NodeID]*testNode, doors map[NodeID]*door) {
	return doorwayOn(t, timing, nil)
}

// doorwayOn is doorway with the pools that wrap makes.
func doorwayOn(t *testing.T, timing Timing, wrap func(NodeID, Pool) Pool) (
	b *bench, nodes map[NodeID]*testNode, doors map[NodeID]*door,
) {
	b = newBench(t)
	b.timing, b.wrap = timing, wrap
	b.members = []NodeID{1, 2, 3}
	nodes, doors = map[NodeID]*testNode{}, map[NodeID]*door{}
	for _, id := range b.members {
		nodes[id] = b.start(id)
		nodes[id].OpenDoors()
	}
	b.create(4<<20, 1)
	b.inSync(1, 2)
	for id, n := range nodes {
		doors[id] = newDoor(t, n)
	}
	eventually(t, "the third node hears the owner", func() bool {
		v := nodes[3].Volume(1)
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.state.hearsay.by != nil
	})
	return b, nodes, doors
}

// undisturbed demands that no session was dropped.
func undisturbed(t *testing.T, n *testNode) {
	t.Helper()
	select {
	case reason := <-n.dropped:
		t.Errorf("node %d dropped sessions: %s", n.self, reason)
	default:
	}
}

// TestDoor (C2): a node without a copy executes every kind of request through the owner, and knows
// each change of the ordered state before it is answered, wherever it was made.
func TestDoor(t *testing.T) {
	t.Parallel()
	_, nodes, doors := doorway(t, calm)
	data := pattern(1, 8192)
	if err := nodes[3].do(&Request{Op: OpWrite, Off: 4096, Len: 8192, Data: data}); err != nil {
		t.Fatal(err)
	}
	if got := nodes[1].read(t, 4096, 8192); !bytes.Equal(got, data) {
		t.Error("the owner does not have what was written through the third node")
	}
	swap := append(bytes.Clone(data[:512]), pattern(2, 512)...)
	if err := nodes[3].do(&Request{Op: OpCompareAndWrite, Off: 4096, Len: 512, Data: swap}); err != nil {
		t.Errorf("compare and write: %v", err)
	}
	if err := nodes[3].do(&Request{Op: OpCompareAndWrite, Off: 4096, Len: 512, Data: swap}); err != ErrMiscompare {
		t.Errorf("the second time: %v", err)
	}
	if err := nodes[3].do(&Request{Op: OpClone, Off: 1 << 20, Len: 4096, Source: 1, SourceOff: 8192}); err != nil {
		t.Errorf("clone: %v", err)
	}
	if got := nodes[3].read(t, 1<<20, 4096); !bytes.Equal(got, data[4096:]) {
		t.Error("the clone is not what was cloned")
	}
	var changes []StateID
	for i, by := range []NodeID{1, 3, 2, 3, 1} {
		value := pattern(uint64(i), 100)
		id := doors[by].change(t, value)
		changes = append(changes, id)
		for _, d := range doors {
			if got := d.now.Load(); got.id != id || !bytes.Equal(got.value, value) {
				t.Errorf("the change by node %d was answered before node %d knew: %v", by, d.n.self, got.id)
			}
		}
	}
	for _, d := range doors {
		if got := d.liveIDs(); !slices.Equal(got, changes) {
			t.Errorf("node %d was told of %v, the changes were %v", d.n.self, got, changes)
		}
		undisturbed(t, d.n)
	}
}

// TestDoorGetsCopy: hosts are served through a node while it gets a copy and loses it again.
// Nothing fails, and it misses no change of the ordered state.
func TestDoorGetsCopy(t *testing.T) {
	t.Parallel()
	b, nodes, doors := doorway(t, calm)
	var newest StateID
	nodes[3].Volume(1).Watch(func(id StateID, value []byte, _ bool) {
		if id.Before(newest) {
			t.Errorf("the third node goes back from state %v to %v", newest, id)
		}
		newest = id
		doors[3].now.Store(&stated{id, bytes.Clone(value)})
	})
	last := doors[1].change(t, []byte("first"))
	w := &writers{t: t, acked: map[uint64]uint64{}}
	w.start(0, nodes[3])
	w.start(1, nodes[1])
	w.progress(50)
	for round := range 2 {
		b.addReplica(3, ReplicaID{3, byte(round)})
		if got := doors[3].now.Load().id; got != last {
			t.Errorf("the new copy has brought state %v instead of %v", got, last)
		}
		b.inSync(1, 2, 3)
		w.progress(50)
		last = doors[3].change(t, []byte("with a copy"))
		b.removeReplica(3)
		last = doors[1].change(t, []byte("just without one"))
		eventually(t, "the third node knows", func() bool { return doors[3].now.Load().id == last })
		eventually(t, "the copy is gone", func() bool { return nodes[3].store.Volume(1) == nil })
		w.progress(50)
		last = doors[1].change(t, []byte("without one"))
		if got := doors[3].now.Load().id; got != last {
			t.Errorf("change %v was answered before the third node knew: %v", last, got)
		}
	}
	w.quit.Store(true)
	w.group.Wait()
	w.check(nodes[3])
	undisturbed(t, nodes[3])
}

// TestDoorAcrossTakeOver: the owner's process ends while hosts write through a node without a copy.
// That node holds their requests until there is another owner.
func TestDoorAcrossTakeOver(t *testing.T) {
	t.Parallel()
	b, nodes, doors := doorway(t, calm)
	last := doors[1].change(t, []byte("reserved"))
	var quit atomic.Bool
	var done atomic.Int64
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		data := pattern(3, 4096)
		for !quit.Load() {
			r := &Request{Op: OpWrite, Off: 4096, Len: 4096, Data: data, State: doors[3].now.Load().id,
				Recheck: func(r *Request) error {
					r.State = doors[3].now.Load().id
					return nil
				}}
			switch err := nodes[3].do(r); {
			case err == nil:
				done.Add(1)
			case !errors.Is(err, ErrBusy): // nobody knows whether it took effect: the initiator repeats it
				t.Errorf("a write: %v", err)
				return
			}
		}
	}()
	eventually(t, "writes", func() bool { return done.Load() > 20 })
	b.stop(1, nodes[1])
	was := done.Load()
	eventually(t, "writes after the take-over", func() bool { return done.Load() > was+20 })
	quit.Store(true)
	<-ended
	if got := doors[3].now.Load().id; got != last {
		t.Errorf("the state is %v after the take-over, and was %v", got, last)
	}
	last = doors[2].change(t, []byte("released"))
	if got := doors[3].now.Load().id; got != last {
		t.Errorf("the new owner's change %v was answered before the third node knew: %v", last, got)
	}
	undisturbed(t, nodes[3])
}

// TestDoorMissesChange: a node that was not told of a change of the ordered state learns of it when
// the owner refuses a request, and its hosts log in again: nobody told them what they lost. The refusal may come while
// the node waits for the answer to an earlier question.
func TestDoorMissesChange(t *testing.T) {
	t.Parallel()
	t.Run("idle", func(t *testing.T) { missesChange(t, false) })
	t.Run("asking", func(t *testing.T) { missesChange(t, true) })
}

func missesChange(t *testing.T, asking bool) {
	timing := calm
	timing.Fresh = time.Second // so long it waits for the owner's word
	b, nodes, doors := doorway(t, timing)
	old := doors[1].change(t, []byte("first"))
	eventually(t, "the third node is told", func() bool { return doors[3].now.Load().id == old })
	v := nodes[3].Volume(1)
	locked := func(f func() bool) func() bool {
		return func() bool {
			v.mu.Lock()
			defer v.mu.Unlock()
			return f()
		}
	}
	h, epoch, done := &v.state.hearsay, b.record().Epoch, make(chan error, 1)
	eventually(t, "the node has no question", locked(func() bool {
		idle := !h.learning && h.epoch == epoch
		h.learning = h.learning || idle && asking
		return idle
	}))
	nodes[1].doors.Store(false)
	next := doors[1].change(t, []byte("second"))
	nodes[1].doors.Store(true)
	if got := doors[3].now.Load().id; got != old {
		t.Fatalf("the third node knows of %v", got)
	}
	r := &Request{Op: OpWrite, Off: 0, Len: 4096, Data: pattern(4, 4096), State: old, Recheck: func(*Request) error {
		return ErrReserved
	}}
	go func() { done <- nodes[3].do(r) }()
	if asking {
		eventually(t, "the request is refused", locked(func() bool {
			h.learning = len(v.door.held) == 0 || !h.behind
			return !h.learning
		}))
	}
	// Its session may be dropped before it is looked at again.
	if err := <-done; err != ErrReserved && err != ErrUnavailable {
		t.Errorf("a request that the new state forbids: %v", err)
	}
	if got := doors[3].now.Load().id; got != next {
		t.Errorf("the third node knows of %v, not of %v", got, next)
	}
	eventually(t, "its hosts log in again", func() bool { return len(nodes[3].dropped) > 0 })
}

// metaCopy has a barrier before it notes the position from which it takes the stream.
type metaCopy struct {
	Copy
	position *barrier
}

func (c metaCopy) SetMeta(ctx context.Context, m lsfs.Meta) error {
	if c.Meta().Durable == (vol.OpID{}) && m.Durable != (vol.OpID{}) {
		c.position.pass()
	}
	return c.Copy.SetMeta(ctx, m)
}

// TestDoorStateWhileStreamBegins: the ordered state changes while a node that serves hosts begins to take the stream
// for its new copy. It does not go back to the value before, and its hosts hear of the change once.
func TestDoorStateWhileStreamBegins(t *testing.T) {
	t.Parallel()
	position := newBarrier()
	b, nodes, doors := doorwayOn(t, calm, func(id NodeID, p Pool) Pool {
		if id == 3 {
			return wrappedPool{p, func(c Copy) Copy { return metaCopy{c, position} }}
		}
		return p
	})
	first := doors[1].change(t, []byte("first"))
	position.armed.Store(true)
	b.addReplica(3, ReplicaID{3})
	<-position.reached
	second := doors[1].change(t, []byte("second"))
	if got := doors[3].now.Load().id; got != second {
		t.Errorf("the third node knows of %v, not of %v", got, second)
	}
	before := doors[3].told()
	close(position.open)
	b.inSync(1, 2, 3)
	if got := doors[3].told(); got != before {
		t.Errorf("the third node was told of %d more values, and there was no new one", got-before)
	}
	if got := doors[3].liveIDs(); !slices.Equal(got, []StateID{first, second}) {
		t.Errorf("the third node was told of %v, the changes were %v and %v", got, first, second)
	}
	undisturbed(t, nodes[3])
}

// TestDoorStateBeforeStream: a change of the ordered state has its number, and has not committed, when a node that
// serves hosts begins to take the stream for its new copy. Neither the stream nor the owner tells that node's hosts
// of it, so they log in again.
func TestDoorStateBeforeStream(t *testing.T) {
	t.Parallel()
	late := &latePool{held: make(chan struct{})}
	b, nodes, doors := doorwayOn(t, calm, func(id NodeID, p Pool) Pool {
		if id == 2 {
			late.Pool = p
			return late
		}
		return p
	})
	doors[1].change(t, []byte("first"))
	late.armed.Store(true)
	changed := make(chan StateID)
	go func() { changed <- doors[1].change(t, []byte("second")) }()
	<-late.held
	b.addReplica(3, ReplicaID{3})
	eventually(t, "the third node takes the stream", func() bool {
		v := nodes[1].Volume(1)
		v.mu.Lock()
		defer v.mu.Unlock()
		f := v.owner.follower(3)
		return f != nil && f.ready
	})
	late.goOn()
	second := <-changed
	if got := doors[3].now.Load().id; got != second {
		t.Errorf("the third node knows of %v, not of %v", got, second)
	}
	if !slices.Contains(doors[3].liveIDs(), second) {
		eventually(t, "its hosts log in again", func() bool { return len(nodes[3].dropped) > 0 })
	}
	b.inSync(1, 2, 3)
}

// TestDoorForgetsLostState: a change that its owner has never committed stands in the copy of a node, and the next
// owner fills that copy. The node goes on with the value that this owner has told, even if the lost one has a later
// number.
func TestDoorForgetsLostState(t *testing.T) {
	t.Parallel()
	_, nodes, doors := doorway(t, calm)
	good := doors[1].change(t, []byte("in force"))
	v := nodes[3].Volume(1)
	v.mu.Lock()
	epoch := v.state.hearsay.told
	v.state.note(storedState(StateID{Epoch: good.Epoch, Seq: good.Seq + 100}, []byte("lost")), false)
	v.mu.Unlock()
	v.state.announce()
	v.state.takeStream(epoch, storedState(good, []byte("in force")))
	if got := doors[3].now.Load(); got.id != good || string(got.value) != "in force" {
		t.Errorf("the third node goes on with %v", got.id)
	}
}

// TestDoorKeepsStreamedState: a node has just lost its copy. The stream still brings it a value, and then comes the
// answer to its question, with the value before.
func TestDoorKeepsStreamedState(t *testing.T) {
	t.Parallel()
	_, nodes, doors := doorway(t, calm)
	old := doors[1].change(t, []byte("old"))
	v, streamed := nodes[3].Volume(1), StateID{Epoch: old.Epoch + 1, Seq: old.Seq + 2}
	v.mu.Lock()
	v.state.note(storedState(streamed, []byte("streamed")), true)
	v.mu.Unlock()
	v.state.announce()
	v.state.take(streamed.Epoch, nil, old, []byte("old"))
	if got := doors[3].now.Load().id; got != streamed {
		t.Errorf("the third node goes back to %v", got)
	}
	v.state.take(streamed.Epoch+1, nil, old, []byte("old"))
	if got := doors[3].now.Load().id; got != old {
		t.Errorf("the third node keeps %v, which the next owner does not have", got)
	}
}

// latePool keeps a change of the ordered state, and what follows it, until it is told to go on.
type latePool struct {
	Pool
	armed atomic.Bool
	held  chan struct{} // closed when there is one

	mu  sync.Mutex
	ops []*lsfs.Op
}

func (p *latePool) Append(op *lsfs.Op) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.armed.Load() || len(p.ops) == 0 && op.Kind != lsfs.OpState {
		p.Pool.Append(op)
		return
	}
	if p.ops = append(p.ops, op); len(p.ops) == 1 {
		close(p.held)
	}
}

func (p *latePool) goOn() {
	p.mu.Lock()
	p.armed.Store(false)
	for _, op := range p.ops {
		p.Pool.Append(op)
	}
	p.ops = nil
	p.mu.Unlock()
	p.Pool.Kick()
}
