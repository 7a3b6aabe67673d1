package replication

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// flip is a bit that is to be flipped on its way between two nodes, in the next bytes that have a block.
type flip struct {
	dialler NodeID
	answer  bool // towards the dialler
	fromEnd int  // bytes
}

type flipping struct {
	net.Conn
	dialler NodeID
	next    *atomic.Pointer[flip]
}

func (c flipping) strike(b []byte, answer bool) {
	f := c.next.Load()
	if f != nil && f.dialler == c.dialler && f.answer == answer && len(b) > blockSize && c.next.CompareAndSwap(f, nil) {
		b[len(b)-f.fromEnd] ^= 4
	}
}

func (c flipping) Write(b []byte) (int, error) {
	b = slices.Clone(b)
	c.strike(b, false)
	return c.Conn.Write(b)
}

func (c flipping) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.strike(b[:n], true)
	return n, err
}

// TestBitFlipsBetweenNodes (CHECKED): TLS does not see a bit that flips in the RAM of a node. Such a bit reaches
// neither a copy nor a host, in an operation of the stream, a forwarded write, or the answer to a forwarded read.
// It costs the link, and no copy.
func TestBitFlipsBetweenNodes(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	var next atomic.Pointer[flip]
	b.wire = func(from, _ NodeID, c net.Conn) net.Conn { return flipping{c, from, &next} }
	a, c := b.pair(4 << 20)
	epoch := b.record().Epoch
	for _, fromEnd := range []int{1000, blockSize + 1} { // in the data, and in what describes it
		for i, f := range []flip{{1, false, fromEnd}, {2, false, fromEnd}, {2, true, fromEnd}} {
			data := pattern(uint64(fromEnd+i), blockSize)
			next.Store(&f)
			c.write(t, 0, data)
			got := c.read(t, 0, blockSize)
			if next.Load() != nil {
				t.Fatalf("%+v: no bit was flipped", f)
			}
			if !bytes.Equal(got, data) || !bytes.Equal(a.read(t, 0, blockSize), data) {
				t.Errorf("%+v: a host reads other data", f)
			}
			b.equal()
		}
	}
	if r := b.record(); r.Epoch != epoch {
		t.Errorf("a copy was struck: %+v", r)
	}
}

// TestNoCommonVersion: a node whose program speaks none of our wire versions gets no link. The administrator is told
// once, however often it is dialled.
func TestNoCommonVersion(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	newer, err := listen()
	if err != nil {
		t.Fatal(err)
	}
	defer newer.Close()
	b.addrs[2] = newer.Addr().String()
	a := b.start(1)
	hello := wire.Greeting{MinVersion: wire.Version + 1, Version: wire.Version + 1, Node: 2, Incarnation: 1}
	for range 3 {
		c, err := newer.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		frame := wire.AppendFrame(nil, wire.Header{Type: wire.HelloAck}, wire.AppendGreeting(nil, &hello), nil)
		if _, err := c.Write(frame); err != nil {
			t.Fatal(err)
		}
	}
	if events := b.eventsOf(1); strings.Count(events, "peer-version") != 1 || a.linkTo(2) != nil {
		t.Errorf("events: %q, link: %v", events, a.linkTo(2) != nil)
	}
}

// onLog calls a function with each message.
type onLog struct {
	slog.Handler
	call func(message string)
}

func (onLog) Enabled(context.Context, slog.Level) bool { return true }

func (h onLog) Handle(_ context.Context, r slog.Record) error {
	h.call(r.Message)
	return nil
}

// TestPositionsBeforeLink: a tick may queue resyncs as soon as there is a link, and orders them by the positions in the
// peer's greeting.
func TestPositionsBeforeLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPeer(2)
		var stands []vol.Seq
		n := newBench(t).loneNode(onLog{slog.DiscardHandler, func(string) {
			if p.link.Load() != nil {
				stands = append(stands, p.stands(1))
			}
		}}, func() {})
		conn, _ := net.Pipe()
		l := link.New(2, conn, n.now, 0)
		defer l.Fail(net.ErrClosed)
		(&dialer{peer: p, node: n}).up(l, &wire.Greeting{
			Replicas: []wire.Position{{Volume: 1, Durable: vol.OpID{Epoch: 1, Seq: 90}}}})
		if len(stands) == 0 || stands[0] != 90 {
			t.Errorf("with its link the peer stands at %d", stands)
		}
	})
}
