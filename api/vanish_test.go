package api_test

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/api"
	"github.com/twinsan/twinsan/api/apitest"
)

// wire passes connections on to a node. It can cut them as the loss of power does: nothing that
// arrives on them is acknowledged any more, and nobody says so.
type wire struct {
	net.Listener
	to string

	mu    sync.Mutex
	conns []*net.TCPConn // from the client
}

func (w *wire) run() {
	for {
		c, err := w.Accept()
		if err != nil {
			return
		}
		node, err := net.Dial("tcp", w.to)
		if err != nil {
			c.Close()
			continue
		}
		w.mu.Lock()
		w.conns = append(w.conns, c.(*net.TCPConn))
		w.mu.Unlock()
		go func() { io.Copy(node, c); node.Close() }()
		go func() { io.Copy(c, node); c.Close() }()
	}
}

func (w *wire) lose(t *testing.T) {
	w.mu.Lock()
	defer w.mu.Unlock()
	drop := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K} // of each packet 0 bytes are let in
	for _, c := range w.conns {
		raw, err := c.SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		if e := raw.Control(func(fd uintptr) {
			err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER,
				&unix.SockFprog{Len: 1, Filter: &drop})
		}); errors.Is(err, unix.EPERM) {
			t.Skip("needs root: this kernel lets no other user attach a filter to a TCP socket")
		} else if e != nil || err != nil {
			t.Fatal(e, err)
		}
	}
}

// A node that lost power and is back is asked over a new connection soon: the old one is not waited for.
func TestNodeVanishes(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	w := &wire{to: ca.serve(t, apitest.New(), 1)}
	var err error
	if w.Listener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	go w.run()
	p := api.NewPeers(ca.peerTLS(ca.issue(t, "twinsan://uuid/node/2")))
	defer p.Close()
	ask := func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		_, err := p.Report(ctx, 1, w.Addr().String())
		return err
	}
	for ask() != nil { // the first time
	}
	w.lose(t)
	if ask() == nil {
		t.Fatal("the node is still there")
	}
	began := time.Now()
	for err := ask(); err != nil; err = ask() {
		if time.Since(began) > time.Minute {
			t.Fatalf("not asked again after %v: %v", time.Since(began), err)
		}
	}
	t.Logf("asked again after %v", time.Since(began))
}
