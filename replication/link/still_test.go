package link

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"
)

// session stands for TLS above a recordConn: it writes records of 16 KiB.
type session struct{ net.Conn }

func (s session) NetConn() net.Conn { return s.Conn }

func (s session) Write(p []byte) (n int, err error) {
	for m := 0; n < len(p) && err == nil; n += m {
		m, err = s.Conn.Write(p[n:min(n+16<<10, len(p))])
	}
	return n, err
}

// narrowLink returns a link over a socket with little room, and the other end, which reads nothing by itself.
func narrowLink(t *testing.T) (*Link, net.Conn) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	here, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	there, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	here.(*net.TCPConn).SetWriteBuffer(16 << 10)
	there.SetReadDeadline(time.Now().Add(time.Minute))
	l := New(2, session{Records(here)}, noClock, 0)
	t.Cleanup(func() { l.Fail(net.ErrClosed); there.Close() })
	return l, there
}

// TestSendDoesNotBlock (M1): Send returns when the socket is full, because commits and beacons depend on its callers.
// The link's own goroutine writes the rest, even if no further frame comes.
func TestSendDoesNotBlock(t *testing.T) {
	for name, more := range map[string]int{"nothing follows": 0, "frames follow": 20} {
		t.Run(name, func(t *testing.T) {
			l, there := narrowLink(t)
			random := rand.NewChaCha8([32]byte{})
			var sent []byte
			send := func() {
				frame := make([]byte, 100_000)
				random.Read(frame)
				sent = append(sent, frame...)
				l.Queue(append(l.Begin(), frame...))
				if l.Send(); l.err != nil {
					t.Fatalf("the sender has waited until the link broke: %v", l.err)
				}
			}
			for !l.refused {
				send()
			}
			for range more {
				send()
			}
			var writer sync.WaitGroup
			writer.Go(l.Write)
			defer writer.Wait()
			defer l.Fail(net.ErrClosed)
			got := make([]byte, len(sent))
			if n, err := io.ReadFull(there, got); err != nil || !bytes.Equal(got, sent) {
				t.Errorf("%d of %d bytes came, equal: %v: %v", n, len(sent), bytes.Equal(got, sent), err)
			}
		})
	}
}

// The deadline of an earlier long write does not fail a short one, and a closed socket does.
func TestSendErrors(t *testing.T) {
	l, there := narrowLink(t)
	l.conn.SetWriteDeadline(time.Unix(1, 0))
	l.Queue(append(l.Begin(), 'x'))
	l.Send()
	if _, err := io.ReadFull(there, make([]byte, 1)); err != nil {
		t.Fatal(err, l.err)
	}
	there.Close()
	eventually(t, "the link fails", func() bool {
		l.Queue(append(l.Begin(), 'x'))
		l.Send()
		return l.Over().Load()
	})
}
