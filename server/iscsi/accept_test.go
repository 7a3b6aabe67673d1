package iscsi

import (
	"fmt"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"
)

// starved is a listener of a process that is out of file descriptors at first.
type starved struct {
	net.Listener
	failures int
}

func (l *starved) Accept() (net.Conn, error) {
	if l.failures > 0 {
		l.failures--
		return nil, syscall.EMFILE
	}
	return l.Listener.Accept()
}

// TestAcceptGoesOn: a portal serves again when the process has file descriptors again.
func TestAcceptGoesOn(t *testing.T) {
	b := newBench(t, nil)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	b.addr = l.Addr().String()
	b.running.Go(func() { b.accept(&starved{l, 3}) })
	dial(t, b).login().quiet()
}

// TestHalfOpenOfManyAddresses: the bound of all addresses together holds. If all connections have begun to log in, the
// oldest one goes.
func TestHalfOpenOfManyAddresses(t *testing.T) {
	b := newBench(t, func(c *Config) { c.Limits = Limits{HalfOpen: 4, HalfOpenPerAddress: 2, LoginTime: time.Hour} })
	var clients []*client
	for i := range 5 {
		c := dialAs(t, b, fmt.Sprintf("127.0.0.%d", 2+i))
		c.isid[5] = byte(i)
		c.step(0, 1, true, append(slices.Clone(names), "AuthMethod=None")...)
		clients = append(clients, c)
	}
	clients[0].expectClosed()
	for i, c := range clients[1:] {
		if r := c.step(1, 3, true); r.Status != statusSuccess {
			t.Errorf("connection %d: %+v", i+1, r)
		}
	}
}
