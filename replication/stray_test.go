package replication

import (
	"bytes"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
)

// forwardedBy has the owner read a write of a block that a process of a node has forwarded.
func (b *bench) forwardedBy(node NodeID, inc Incarnation, data []byte) (l *link.Link, answers func() int) {
	a := b.nodes[b.record().Owner]
	here, there := net.Pipe()
	b.t.Cleanup(func() { there.Close() })
	l = link.New(node, here, a.now, a.timing.Late)
	l.Incarnation = inc
	return l, b.forwardedOn(a, l, data)
}

func (b *bench) forwardedOn(a *testNode, l *link.Link, data []byte) (answers func() int) {
	body := wire.ForwardBody{Op: uint8(OpWrite), Len: uint64(len(data)), Stamp: int64(a.now()),
		Sum: dedup.Sum(data)}
	h := wire.Header{Type: wire.Forward, Volume: 1, Epoch: uint64(b.record().Epoch)}
	if err := a.serveForward(l, h, wire.AppendForward(nil, &body), data); err != nil {
		b.t.Fatal(err)
	}
	a.Kick()
	return func() int {
		out := l.Begin()
		defer l.Queue(out)
		return len(out)
	}
}

// TestForwardedByThePreviousProcess (Z1, L5): a node starts anew so soon that nobody finds its
// port closed, and counts all the time. The owner reads a write that the last process had forwarded
// after its initiator has given it up.
func TestForwardedByThePreviousProcess(t *testing.T) {
	b := newBench(t)
	a, c := b.pair(4 << 20)
	data := pattern(1, 4096)
	a.write(t, 0, data)
	b.inSync(1, 2)
	for i, inc := range []Incarnation{c.cfg.Incarnation - 1, c.cfg.Incarnation} {
		_, answers := b.forwardedBy(2, inc, pattern(2, 4096))
		eventually(t, "it is answered", func() bool { return answers() > 0 })
		if got := a.read(t, 0, len(data)); bytes.Equal(got, data) != (i == 0) {
			t.Errorf("what process %d has forwarded, of which %d lives, has effect: %t", inc, c.cfg.Incarnation, i == 0)
		}
	}
}

// TestForwarderStandsStill (Z1): a node without a copy stands still after it has forwarded several
// writes of one block. Others wait for the block once, and not for each of them.
func TestForwarderStandsStill(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing = quick
	b.members = []NodeID{1, 2, 3}
	var still atomic.Bool
	end := make(chan struct{})
	b.wire = func(from, to NodeID, c net.Conn) net.Conn {
		if from == 1 && to == 3 {
			return newFrozen(c, &still, end)
		}
		return c
	}
	a, _ := b.pair(4 << 20)
	door := b.start(3)
	eventually(t, "there is a link", func() bool { return a.linkTo(3) != nil })
	defer close(end)
	still.Store(true)
	l, _ := b.forwardedBy(3, door.cfg.Incarnation, pattern(0, 4096))
	for i := range uint64(7) {
		b.forwardedOn(a, l, pattern(i, 4096))
	}
	began := time.Now()
	a.write(t, 0, pattern(9, 4096))
	if took := time.Since(began); took > 6*b.timing.Fresh {
		t.Errorf("a write waited %s", took)
	}
	if got := a.read(t, 0, 4096); !bytes.Equal(got, pattern(9, 4096)) {
		t.Error("it was replaced")
	}
}
