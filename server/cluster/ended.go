package cluster

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"os"
	"reflect"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/state"
)

// The other nodes take a volume over at once when they know that its owner's process has stopped serving (rule L5 of
// docs/replication.md). A refused connection does not prove that: a firewall refuses as well. So the node reports it
// itself, with its certificate. A process that stops sends the report; for a killed process the watcher sends it. The
// watcher is a child of the process, and a child gets another parent only when all threads of its parent have ended.

const (
	// reportMax is how long a report is useful. After that the leases have run out anyway.
	reportMax = 2 * time.Second
	// reportOnce is how long one attempt may take.
	reportOnce = 500 * time.Millisecond
	// watchRetry is the time between two attempts of the watcher to connect to a node.
	watchRetry = 2 * time.Second
)

func endedBody(i replication.Incarnation) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(i))
}

// peerEnded handles an rpcEnded.
func (c *Cluster) peerEnded(peer replication.NodeID, body []byte) (status byte, answer []byte) {
	if len(body) != 8 {
		return rpcFailed, []byte(state.ErrEncoding.Error())
	}
	last := replication.Incarnation(binary.BigEndian.Uint64(body))
	c.log.Info("the process of a node has ended", "peer", peer, "incarnation", last)
	if c.cfg.OnEnded != nil {
		c.cfg.OnEnded(peer, last)
	}
	return rpcOK, nil
}

// SayEnded tells the other data nodes that this process has stopped serving, so that they do not wait for its leases.
func (c *Cluster) SayEnded() {
	w := c.Watched()
	if w.Incarnation == 0 {
		return // it has never served
	}
	ctx, cancel := context.WithTimeout(context.Background(), reportOnce)
	defer cancel()
	var all sync.WaitGroup
	for _, n := range w.Nodes {
		all.Go(func() {
			if _, _, err := c.call(ctx, n.ID, rpcEnded, endedBody(w.Incarnation)); err != nil {
				c.log.Debug("a node was not told that this one serves no more", "peer", n.ID, "err", err)
			}
		})
	}
	all.Wait()
}

// Watched is what the watcher must know about the process that it watches.
type Watched struct {
	Incarnation replication.Incarnation `json:"incarnation"`
	Nodes       []WatchedPeer           `json:"nodes"` // the nodes that get the report
}

// WatchedPeer is another data node, and where it listens.
type WatchedPeer struct {
	ID        replication.NodeID `json:"id"`
	Addresses []string           `json:"addresses"`
}

// Watched describes this process to its watcher. Incarnation is 0 until the node is ready.
func (c *Cluster) Watched() Watched {
	w := Watched{Incarnation: c.Incarnation()}
	for _, n := range c.State().Nodes {
		if n.ID != c.id.Node && n.Role == RoleData {
			w.Nodes = append(w.Nodes, WatchedPeer{n.ID, n.Between()})
		}
	}
	return w
}

// WatchedChanges returns a channel that is closed when Watched may have changed.
func (c *Cluster) WatchedChanges() <-chan struct{} {
	select {
	case <-c.ready:
		return c.fsm.watch()
	default:
		return c.ready
	}
}

// watcher keeps a connection to every other data node, so that a report takes one message.
type watcher struct {
	dir   string
	id    *Identity
	log   *slog.Logger
	ended chan struct{} // closed when the watched process has ended
}

// Watch runs the watcher. It returns when its parent has ended and the other nodes know that, or after reportMax. The
// parent is the process of the node in dir, and writes a Watched to in after each change. The parent passes its own
// process id: it may have ended before its child could ask for the id.
func Watch(parent int, dir string, in io.Reader, log *slog.Logger) error {
	id, err := ReadIdentity(dir)
	if err != nil {
		return err
	}
	w := &watcher{dir: dir, id: id, log: log, ended: make(chan struct{})}
	var now Watched
	var keepers sync.WaitGroup
	ctx, cancel := context.WithCancel(context.Background())
	for list := json.NewDecoder(in); ; {
		var next Watched
		if err := list.Decode(&next); err != nil {
			break // the pipe closes when the process ends; the loop below waits for that end
		}
		if reflect.DeepEqual(now, next) {
			continue
		}
		cancel()
		keepers.Wait()
		now = next
		ctx, cancel = context.WithCancel(context.Background())
		for _, n := range now.Nodes {
			keepers.Go(func() { w.keep(ctx, n, now.Incarnation) })
		}
	}
	// The kernel closes the files of a process before it gives its children another parent.
	for wait := 50 * time.Microsecond; os.Getppid() == parent; wait = min(2*wait, 10*time.Millisecond) {
		time.Sleep(wait)
	}
	close(w.ended)
	late := time.AfterFunc(reportMax, cancel)
	defer late.Stop()
	keepers.Wait()
	cancel()
	return nil
}

// keep holds a connection to a node, to send the report over it. It returns when the node has the report, or ctx ends.
func (w *watcher) keep(ctx context.Context, n WatchedPeer, i replication.Incarnation) {
	for at := 0; ctx.Err() == nil; at++ {
		told, err := w.stand(ctx, n.ID, n.Addresses[at%len(n.Addresses)], i)
		if told {
			return
		}
		w.log.Debug("the watcher has no connection to a node", "peer", n.ID, "err", err)
		retry, ended := time.NewTimer(watchRetry), w.ended
		select {
		case <-ended:
			retry.Reset(20 * time.Millisecond)
			ended = nil
			select {
			case <-retry.C:
			case <-ctx.Done():
			}
		case <-retry.C:
		case <-ctx.Done():
		}
		retry.Stop()
	}
}

// stand holds one connection until the process has ended, then sends the report over it.
func (w *watcher) stand(ctx context.Context, to replication.NodeID, addr string, i replication.Incarnation) (
	told bool, err error,
) {
	t, err := w.dial(ctx, to, addr)
	if err != nil {
		return false, err
	}
	defer t.Close()
	defer context.AfterFunc(ctx, func() { t.NetConn().Close() })()
	over := make(chan error, 1)
	go func() {
		_, _, err := readFrame(t) // any answer, or the end of the connection
		over <- err
	}()
	select {
	case err := <-over:
		return false, err
	case <-w.ended:
	}
	err = errors.Join(t.SetDeadline(time.Now().Add(reportOnce)), writeFrame(t, rpcEnded, endedBody(i)))
	if err != nil {
		return false, err
	}
	err = <-over
	return err == nil, err
}

func (w *watcher) dial(ctx context.Context, to replication.NodeID, addr string) (*tls.Conn, error) {
	cr, err := readCredentials(w.dir) // the certificate may have been renewed
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, reportOnce)
	defer cancel()
	t, err := dialTLS(ctx, addr, &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: ServerName, RootCAs: cr.pool,
		Certificates: []tls.Certificate{cr.cert}, NextProtos: []string{protoRPC},
		VerifyConnection: func(cs tls.ConnectionState) error {
			if p, err := peerOf(w.id.UUID, cs.PeerCertificates[0]); err != nil || p.Node != to {
				return errorf(ErrNotMember, "node %d does not answer at %s", to, addr)
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	var b [1]byte
	if _, err = io.ReadFull(t, b[:]); err == nil && b[0] != welcome {
		err = errors.New("unexpected answer")
	}
	if err = errors.Join(err, t.SetDeadline(time.Time{})); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}
