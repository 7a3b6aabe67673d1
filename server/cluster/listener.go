package cluster

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/server/listen"
)

const (
	// maxHandshakes bounds connections that are not authorised yet. A joining node counts until its request has
	// arrived. A flood of connections crowds out only its own (listen.Strangers).
	maxHandshakes = 128
	// maxConns bounds authorised raft and rpc connections of one peer.
	maxConns = 32
)

// listener accepts connections on the sync address and the management address, authorises them and hands them to their
// protocol. It keeps the raft and rpc connections, and closes them when their peer is removed or the node stops. A data
// connection belongs to replication; the listener closes it only when its peer is declared lost.
type listener struct {
	c   *Cluster
	lns []net.Listener // sync; and management, if it is another address
	tls *tls.Config
	wg  sync.WaitGroup
	// strangers are the connections that are not yet authorised.
	strangers *listen.Strangers

	mu     sync.Mutex
	closed bool
	conns  map[net.Conn]replication.NodeID // raft and rpc connections by peer; 0: in the handshake
	data   map[net.Conn]replication.NodeID // while OnData has them
}

func newListener(c *Cluster, lns []net.Listener) *listener {
	l := &listener{c: c, lns: lns, strangers: listen.NewStrangers(maxHandshakes),
		conns: make(map[net.Conn]replication.NodeID), data: make(map[net.Conn]replication.NodeID)}
	l.tls = &tls.Config{
		MinVersion: tls.VersionTLS13,
		GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
			switch {
			case slices.Contains(h.SupportedProtos, protoJoin):
				return c.joinTLS(), nil
			case slices.Contains(h.SupportedProtos, protoRenew):
				return c.renewTLS(), nil
			case slices.Contains(h.SupportedProtos, protoKeys):
				return c.keysTLS(), nil
			}
			return c.memberTLS(), nil
		},
	}
	return l
}

func (l *listener) start() {
	for i, ln := range l.lns {
		l.wg.Go(func() { l.accept(ln, i == 0) })
	}
}

// accept takes connections at one address. Data connections are refused unless data is set.
func (l *listener) accept(ln net.Listener, data bool) {
	for {
		conn, err := ln.Accept()
		if err != nil {
			if errors.Is(err, net.ErrClosed) {
				return
			}
			// Out of descriptors, most likely. Connections in use go on; new ones wait.
			l.c.log.Warn("cannot accept connections between nodes", "err", err)
			select {
			case <-time.After(50 * time.Millisecond):
				continue
			case <-l.c.ctx.Done():
				return
			}
		}
		if l.admit(conn) {
			l.wg.Go(func() { l.serve(conn, data) })
		} else {
			conn.Close()
		}
	}
}

func (l *listener) admit(conn net.Conn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.strangers.Enter(conn)
	l.conns[conn] = 0
	return true
}

// authorised ends the handshake of a connection. From then on it counts for peer, unless peer has too many already.
// keep is false if the connection is refused, or belongs to its protocol alone from then on.
func (l *listener) authorised(conn net.Conn, peer replication.NodeID, keep bool) bool {
	l.strangers.Leave(conn)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed || !keep {
		delete(l.conns, conn)
		return !l.closed
	}
	n := 0
	for _, p := range l.conns {
		if p == peer {
			n++
		}
	}
	if n >= maxConns {
		delete(l.conns, conn)
		return false
	}
	l.conns[conn] = peer
	return true
}

func (l *listener) forget(conn net.Conn) {
	l.mu.Lock()
	delete(l.conns, conn)
	l.mu.Unlock()
}

// serve runs a connection from its handshake to its end.
func (l *listener) serve(conn net.Conn, data bool) {
	tuneTCP(conn)
	t := tls.Server(replication.Records(conn), l.tls)
	peer, proto, err := l.handshake(t)
	var asks *state.JoinRequest
	if err == nil && proto == protoJoin {
		asks, err = readJoin(t, l.c.cfg.handshakeMax)
	}
	ok := l.authorised(conn, peer, err == nil && (proto == protoRaft || proto == protoRPC))
	if err != nil || !ok {
		if err != nil && !errors.Is(err, io.EOF) {
			l.c.log.Debug("connection refused", "remote", conn.RemoteAddr().String(), "err", err)
		}
		conn.Close()
		return
	}
	l.c.probes.called(peer)
	switch proto {
	case protoJoin:
		l.c.serveJoin(t, asks)
		t.Close()
	case protoRenew:
		l.c.serveOnce(peer, t, func(_ context.Context, request []byte) ([]byte, error) {
			return l.c.signAgain(peer, t.ConnectionState().PeerCertificates[0], request)
		})
		t.Close()
	case protoKeys:
		l.c.serveOnce(peer, t, func(ctx context.Context, request []byte) ([]byte, error) {
			return l.c.keysFor(ctx, peer, request)
		})
		t.Close()
	case protoRaft:
		// raft closes the connection and calls forget.
		if !l.c.layer.offer(t, func() { l.forget(conn) }) {
			l.forget(conn)
			t.Close()
		}
	case protoRPC:
		l.c.serveRPC(peer, t)
		l.forget(conn)
		t.Close()
	case protoData:
		if l.c.cfg.OnData == nil || !data {
			t.Close()
			return
		}
		l.mu.Lock()
		l.data[conn] = peer
		l.mu.Unlock()
		l.c.cfg.OnData(peer, t)
		l.mu.Lock()
		delete(l.data, conn)
		l.mu.Unlock()
	}
}

// handshake authenticates and authorises a connection in bounded time.
func (l *listener) handshake(t *tls.Conn) (replication.NodeID, string, error) {
	if err := t.SetDeadline(time.Now().Add(l.c.cfg.handshakeMax)); err != nil {
		return 0, "", err
	}
	ctx, cancel := context.WithTimeout(l.c.ctx, l.c.cfg.handshakeMax)
	defer cancel()
	if err := t.HandshakeContext(ctx); err != nil {
		return 0, "", err
	}
	cs := t.ConnectionState()
	if cs.NegotiatedProtocol == "" {
		return 0, "", errors.New("no protocol was chosen")
	}
	var peer replication.NodeID
	if cs.NegotiatedProtocol != protoJoin {
		p, err := peerOf(l.c.id.UUID, cs.PeerCertificates[0])
		if err != nil {
			return 0, "", err
		}
		peer = p.Node
		if _, err := t.Write([]byte{welcome}); err != nil {
			return 0, "", err
		}
	}
	return peer, cs.NegotiatedProtocol, t.SetDeadline(time.Time{})
}

// dropStrangers closes the connections of nodes that are no longer members, and data connections of nodes declared
// lost.
func (l *listener) dropStrangers() {
	l.mu.Lock()
	var drop []net.Conn
	for conn, peer := range l.conns {
		if peer != 0 && !l.c.isMember(peer) {
			drop = append(drop, conn)
		}
	}
	for conn, peer := range l.data {
		if l.c.isLost(peer) {
			drop = append(drop, conn)
		}
	}
	l.mu.Unlock()
	for _, conn := range drop {
		conn.Close()
	}
}

// close refuses further connections, closes those that the listener keeps, and waits for their goroutines.
func (l *listener) close() {
	l.mu.Lock()
	l.closed = true
	var conns []net.Conn
	for conn := range l.conns {
		conns = append(conns, conn)
	}
	l.mu.Unlock()
	closeAll(l.lns)
	for _, conn := range conns {
		conn.Close()
	}
	l.wg.Wait()
}

func closeAll(lns []net.Listener) {
	for _, ln := range lns {
		ln.Close()
	}
}
