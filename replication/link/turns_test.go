package link

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/wire"
)

// gate is a connection on which each write waits for a permit and is then noted.
type gate struct {
	net.Conn
	permits chan struct{}
	writes  chan []byte
}

func (g *gate) SetWriteDeadline(time.Time) error { return nil }

func (g *gate) Close() error { return nil }

func (g *gate) Write(b []byte) (int, error) {
	if _, ok := <-g.permits; !ok {
		return 0, net.ErrClosed
	}
	g.writes <- bytes.Clone(b)
	return len(b), nil
}

// TestBulkTurns: frames of a resync and those of the stream take turns, so that neither stands
// behind more than one of the other. A call that has been given up is not sent.
func TestBulkTurns(t *testing.T) {
	g := &gate{permits: make(chan struct{}), writes: make(chan []byte, 100)}
	l := New(2, g, noClock, 0)
	var group sync.WaitGroup
	group.Go(l.Write)
	data := make([]byte, bulkTurn)
	abandon, abandoned := make(chan struct{}), make(chan error, 1)
	errs := make(chan error, 4)
	queued := func(n int) {
		eventually(t, "frames are queued", func() bool {
			l.mu.Lock()
			defer l.mu.Unlock()
			return l.writing && len(l.bulk) == n
		})
	}
	send := func(name byte, cancel chan struct{}, to chan error) {
		group.Go(func() {
			head := append(wire.Begin(nil), name)
			_, err := l.CallBulk(wire.Header{Volume: 1}, wire.SyncApply, head, data, cancel)
			to <- err
		})
	}
	stream := func(name byte) {
		l.Append(wire.Header{Type: wire.Beacon}, []byte{name}, nil)
		l.Send()
	}
	send('A', nil, errs)
	queued(0) // being written: it waits for its permit
	for n, name := range []byte("BCD") {
		cancel, to := chan struct{}(nil), errs
		if name == 'C' {
			cancel, to = abandon, abandoned
		}
		send(name, cancel, to)
		queued(n + 1)
	}
	close(abandon)
	if err := <-abandoned; !errors.Is(err, ErrCancelled) {
		t.Fatal(err)
	}
	stream('1')
	order := ""
	next := func() {
		g.permits <- struct{}{}
		w := <-g.writes
		if len(w) == len(data) {
			return // the data part of the frame before
		}
		h, _, err := wire.ParseHeader(w)
		if err != nil {
			t.Fatal(err)
		}
		if want := uint32(len(data)); h.Type == wire.Call && h.DataLen != want {
			t.Errorf("a header says %d bytes of data, there are %d", h.DataLen, want)
		}
		order += string(w[wire.HeaderLen : wire.HeaderLen+1])
	}
	for range 4 { // A, its data, 1, B
		next()
	}
	stream('2')
	stream('3')       // with 2
	for range 1 + 3 { // the data of B, 2, D, its data
		next()
	}
	if order != "A1B2D" {
		t.Errorf("the order is %s", order)
	}
	l.Fail(net.ErrClosed)
	for range 3 {
		if err := <-errs; err == nil {
			t.Error("a call on a link that has failed succeeded")
		}
	}
	close(g.permits)
	group.Wait()
}

// TestBulkOvertakes: frames of a resync, short ones too, do not wait for the end of a long queue. They share the link
// with it by bytes.
func TestBulkOvertakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{permits: make(chan struct{}), writes: make(chan []byte, 100)}
		l := New(2, g, noClock, 0)
		go l.Write()
		defer l.Fail(net.ErrClosed)
		long := make([]byte, bulkTurn)
		for _, name := range []byte("12345") {
			head := append(wire.Begin(l.Begin()), name)
			l.QueueWith(head, long, &Readers{})
		}
		l.Send()
		for i, size := range []int{0, 2 * bulkTurn, bulkTurn} {
			synctest.Wait()
			go l.CallBulk(wire.Header{}, wire.SyncApply, append(wire.Begin(nil), byte('A'+i)), make([]byte, size), nil)
		}
		synctest.Wait()
		order := ""
		for len(order) < 8 {
			g.permits <- struct{}{}
			if w := <-g.writes; len(w) == wire.HeaderLen+1 {
				order += string(w[wire.HeaderLen:])
			}
		}
		close(g.permits)
		if order != "1AB23C45" {
			t.Errorf("the order is %s", order)
		}
	})
}

// A bulk call that succeeds gives its buffers back, so it waits for their write, also on a link that was closed since.
func TestBulkKeepsBuffers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gate{permits: make(chan struct{})}
		l := New(2, g, noClock, 0)
		go l.Write()
		returned := make(chan error, 1)
		go func() {
			_, err := l.CallBulk(wire.Header{}, wire.SyncApply, wire.Begin(nil), make([]byte, bulkMin), nil)
			returned <- err
		}()
		synctest.Wait()
		l.Answer(wire.Header{Seq: 1, Flags: wire.StatusOK}, nil, nil)
		l.Fail(net.ErrClosed)
		if synctest.Wait(); len(returned) > 0 {
			t.Error("the call has returned while its buffers are written")
		}
		close(g.permits)
		if err := <-returned; err != nil {
			t.Error(err)
		}
	})
}

// someFrames returns frames as a link carries them: calls, and operations between them.
func someFrames(sizes []int) (all []byte) {
	for i, size := range sizes {
		typ := wire.Call
		if i%3 == 2 {
			typ = wire.Prepare
		}
		all = wire.AppendFrame(all, wire.Header{Type: typ, Seq: uint64(i)}, bytes.Repeat([]byte{byte(i)}, i%5*1000),
			bytes.Repeat([]byte{byte(i + 1)}, size))
	}
	return all
}

// readCut lets a link read bytes in pieces of at most cut bytes, and tells what it saw.
func readCut(all []byte, cut int) (seen []string, err error) {
	l := New(2, &pieces{all: all, cut: cut}, noClock, 0)
	var kept []*Body
	var want [][]byte
	err = l.Read(func(h wire.Header, meta, data []byte) error {
		seen = append(seen, fmt.Sprint(h.Type, h.Seq, len(meta), len(data), dedup.Sum(meta), dedup.Sum(data)))
		if b := l.TakeBody(); b != nil && h.Seq%2 == 0 {
			kept, want = append(kept, b), append(want, bytes.Clone(data))
		} else if b != nil {
			b.Free()
		}
		return nil
	}, func() {})
	for i, b := range kept {
		if !bytes.Equal(b.data, want[i]) {
			return seen, errors.New("a body that was taken has changed")
		}
	}
	return seen, err
}

type pieces struct {
	net.Conn
	all []byte
	cut int
}

func (p *pieces) Read(b []byte) (int, error) {
	if len(p.all) == 0 {
		return 0, io.EOF
	}
	n := copy(b[:min(len(b), p.cut)], p.all)
	p.all = p.all[n:]
	return n, nil
}

// TestReadBodies: what a link hands on does not depend on how its bytes arrive, and a
// body that was taken stays as it is.
func TestReadBodies(t *testing.T) {
	sizes := []int{0, 1 << 20, 10, bodyMin, bodyMin - 1, 3 << 20, 1 << 20, 1 << 20, 2 << 20, 200 << 10, bodyMax,
		bodyMax + 1, bodyMin + 1, 2 * bodyMin, 2*bodyMin + 1, 252 << 10, 7}
	all := someFrames(sizes)
	for _, cut := range []int{1 << 30, 1 << 20, 16 << 10, 4093, 333} {
		seen, err := readCut(all, cut)
		if err != io.EOF || len(seen) != len(sizes) {
			t.Fatalf("pieces of %d: %d frames of %d, %v", cut, len(seen), len(sizes), err)
		}
		rest := all
		for i := range seen {
			h, _, _ := wire.ParseHeader(rest)
			head, end := wire.HeaderLen+int(h.MetaLen), wire.HeaderLen+int(h.MetaLen)+int(h.DataLen)
			if want := fmt.Sprint(h.Type, h.Seq, h.MetaLen, h.DataLen, dedup.Sum(rest[wire.HeaderLen:head]),
				dedup.Sum(rest[head:end])); seen[i] != want {
				t.Fatalf("pieces of %d, frame %d: %s, want %s", cut, i, seen[i], want)
			}
			rest = rest[end:]
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(someFrames([]int{0, 100, 5, 300}), uint16(0))
	f.Add(someFrames([]int{0, 100, 5, bodyMin, 7}), uint16(10000))
	f.Add(someFrames([]int{bodyMin + 1})[:bodyMin], uint16(1))
	broken := someFrames([]int{bodyMin, bodyMin})
	broken[wire.HeaderLen+bodyMin+3] ^= 1
	f.Add(broken, uint16(4096))
	f.Fuzz(func(t *testing.T, all []byte, cut uint16) {
		whole, errWhole := readCut(all, 1<<30)
		cutUp, errCut := readCut(all, int(cut)+256)
		if strings.Join(whole, "\n") != strings.Join(cutUp, "\n") || (errWhole == io.EOF) != (errCut == io.EOF) {
			t.Errorf("in one piece %q, %v; in pieces of %d %q, %v", whole, errWhole, int(cut)+256, cutUp, errCut)
		}
	})
}
