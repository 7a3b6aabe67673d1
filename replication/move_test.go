package replication

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
)

// TestMove (M6): a volume goes back and forth under load from both nodes. No
// command fails, no session is dropped, and every acknowledged write is there.
func TestMove(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing.Lease, b.timing.Grace = time.Minute, 70*time.Second // a busy machine holds commands for some seconds
	const blocks = 64
	a, c := b.pair(4 << 20)
	nodes := map[NodeID]*testNode{1: a, 2: c}
	var stop atomic.Bool
	var group sync.WaitGroup
	var longest, done atomic.Int64
	for w := range 4 {
		n := nodes[NodeID(1+w%2)]
		group.Go(func() {
			for i := uint64(1); !stop.Load(); i++ {
				off := uint64(w*blocks)*4096 + (i%blocks)*4096
				data := bytes.Repeat(binary.LittleEndian.AppendUint64(nil, i<<8|uint64(w)), 512)
				began := time.Now()
				var err error
				switch i % 3 {
				case 0:
					err = n.do(&Request{Op: OpWrite, Off: off, Len: 4096, Data: data})
				case 1: // ragged: under a range lock of its own
					err = n.do(&Request{Op: OpWrite, Off: off, Len: 4096 - 512, Data: data[512:]})
					if err == nil {
						err = n.do(&Request{Op: OpWrite, Off: off + 4096 - 512, Len: 512, Data: data[:512]})
					}
				case 2: // once and only once
					old := make([]byte, 512)
					if err = n.do(&Request{Op: OpRead, Off: off, Len: 512, Data: old}); err == nil {
						err = n.do(&Request{Op: OpCompareAndWrite, Off: off, Len: 512,
							Data: append(old, data[:512]...)})
					}
					if err == nil {
						err = n.do(&Request{Op: OpWrite, Off: off, Len: 4096, Data: data})
					}
				}
				if err != nil {
					t.Errorf("writer %d: command %d: %v", w, i, err)
					return
				}
				longest.Store(max(longest.Load(), int64(time.Since(began))))
				got := make([]byte, 4096)
				if err := n.do(&Request{Op: OpRead, Off: off, Len: 4096, Data: got}); err != nil ||
					!bytes.Equal(got, data) {
					t.Errorf("writer %d: block %d is not what was written: %v", w, i%blocks, err)
					return
				}
				done.Add(1)
			}
		})
	}
	for i := range 10 {
		was := done.Load()
		waitFor(t, &stop, func() bool { return done.Load() > was+20 })
		from := b.record().Owner
		to := 3 - from
		if err := nodes[to].Volume(1).MoveTo(t.Context(), from); !errors.Is(err, ErrNotOwner) {
			t.Fatalf("MoveTo at another node than the owner: %v", err)
		}
		if err := nodes[from].Volume(1).MoveTo(t.Context(), 9); err == nil {
			t.Fatal("moved to a stranger")
		}
		eventually(t, "the owner is active", func() bool { return nodes[from].Volume(1).Status().Serving })
		began := time.Now()
		if err := nodes[from].Volume(1).MoveTo(t.Context(), to); err != nil {
			t.Fatalf("move %d: %v", i, err)
		}
		if r := b.record(); r.Owner != to || len(r.InSync) != 2 {
			t.Fatalf("after move %d the record is %+v", i, r)
		}
		eventually(t, "the new owner is active", func() bool { return nodes[to].Volume(1).Status().Serving })
		t.Logf("move %d: %v", i, time.Since(began))
	}
	stop.Store(true)
	group.Wait()
	t.Logf("%d commands, the longest took %v", done.Load(), time.Duration(longest.Load()))
	if longest.Load() > int64(b.timing.Lease) {
		t.Error("M6: a command waited as long as for a lease")
	}
	for id, n := range nodes {
		select {
		case reason := <-n.dropped:
			t.Errorf("node %d dropped sessions: %s", id, reason)
		default:
		}
	}
	b.equal()
}

// TestMoveWithoutQuorum: without a quorum the volume stays stopped until the outcome is
// known (M7), and then goes where the record says.
func TestMoveWithoutQuorum(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(1 << 20)
	a.write(t, 0, pattern(1, 4096))
	b.court.reach(1, false)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	moved := make(chan error, 1)
	go func() { moved <- a.Volume(1).MoveTo(ctx, 2) }()
	eventually(t, "the move is proposed", func() bool {
		v := a.Volume(1)
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.g.Undecided() != nil
	})
	cancel()
	if err := <-moved; !errors.Is(err, context.Canceled) {
		t.Fatalf("without a quorum: %v", err)
	}
	if a.Volume(1).Status().Serving || a.Volume(1).TryRead(0, make([]byte, 4096)) {
		t.Fatal("M7: serves although another may own the volume")
	}
	b.court.reach(1, true)
	data := pattern(2, 4096)
	a.write(t, 0, data) // held until the move is decided, then forwarded
	if r := b.record(); r.Owner != 2 {
		t.Errorf("record %+v", r)
	}
	if got := c.read(t, 0, 4096); !bytes.Equal(got, data) {
		t.Error("a held write is missing")
	}
}

// TestMoveGivenUp (M6): a move is given up while it waits for an operation in flight. The owner serves on, also the
// commands that it has held meanwhile.
func TestMoveGivenUp(t *testing.T) {
	t.Parallel()
	b, disks, _, a, _ := diskPair(t, 8<<20)
	a.write(t, 0, pattern(1, 4096))
	v, written := a.Volume(1), make(chan error, 2)
	write := func(off uint64) { written <- a.do(&Request{Op: OpWrite, Off: off, Len: 4096, Data: pattern(2, 4096)}) }
	release := disks[2].Hold(devicetest.Flush)
	go write(0)
	eventually(t, "a write is in flight", func() bool { return v.Status().InFlight > 0 })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	moved := make(chan error, 1)
	go func() { moved <- v.MoveTo(ctx, 2) }()
	eventually(t, "the owner stops", func() bool { return !v.active.Load() })
	go write(4096)
	eventually(t, "a write is held", func() bool { return v.Status().Held == 1 })
	cancel()
	if err := <-moved; !errors.Is(err, context.Canceled) {
		t.Errorf("the move ends with %v", err)
	}
	release()
	if err := errors.Join(<-written, <-written); err != nil || b.record().Owner != 1 {
		t.Errorf("the writes end with %v, and the record is %+v", err, b.record())
	}
	b.equal()
}

// TestMoveRefused (M6): the node that is to get the volume leaves the in-sync set before the move is decided. The owner
// serves on, also the commands that it has held meanwhile.
func TestMoveRefused(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.pair(1 << 20)
	a.write(t, 0, pattern(1, 4096))
	b.court.reach(1, false)
	moved, written := make(chan error, 1), make(chan error, 1)
	go func() { moved <- a.Volume(1).MoveTo(t.Context(), 2) }()
	eventually(t, "the move is proposed", a.Volume(1).cedes)
	data := pattern(2, 4096)
	go func() { written <- a.do(&Request{Op: OpWrite, Len: 4096, Data: data}) }()
	eventually(t, "a write is held", func() bool { return a.Volume(1).Status().Held == 1 })
	if err := c.Volume(1).Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	b.court.reach(1, true)
	if err := <-moved; err == nil || b.record().Owner != 1 {
		t.Errorf("the move ends with %v, and the record is %+v", err, b.record())
	}
	if err := <-written; err != nil || !bytes.Equal(a.read(t, 0, 4096), data) {
		t.Errorf("the write that was held is missing: %v", err)
	}
}
