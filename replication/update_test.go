package replication

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// slowLog lets all other goroutines run while a logger is derived, as it is for each new volume.
type slowLog struct{ slog.Handler }

func (h slowLog) WithAttrs([]slog.Attr) slog.Handler {
	synctest.Wait()
	return h.Handler
}

// onDial is a transport that reaches nobody.
type onDial func()

func (f onDial) Dial(context.Context, NodeID) (net.Conn, error) {
	f()
	return nil, net.ErrClosed
}

// loneNode returns node 1 with an empty store. It reaches no other node.
func (b *bench) loneNode(log slog.Handler, dial onDial) *Node {
	_, _, open := b.onDisks(1)
	store, err := lsfs.Open(b.t.Context(), lsfs.Config{Devices: []string{"disk"}, OpenDevice: open(1)})
	if err != nil {
		b.t.Fatal(err)
	}
	n := NewNode(Config{Self: 1, Pool: Local(store), Control: seat{b.court, 1}, Flush: func() {},
		Logger: slog.New(log), Transport: dial, DropSessions: func(vol.ID, string) {}})
	b.t.Cleanup(func() {
		n.Close()
		store.Close()
	})
	return n
}

// TestVolumesBeforeLinks (B2): a node that starts knows its volumes before it greets. Only the answer tells them that
// the peer has lost its copies.
func TestVolumesBeforeLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		var n *Node
		known := make(chan bool, 1)
		n = b.loneNode(slowLog{slog.DiscardHandler}, func() { known <- n.Volume(1) != nil })
		n.Update([]Record{{Volume: 1, Epoch: 2, Owner: 2, InSync: []NodeID{2}}}, b.members)
		if !<-known {
			t.Error("the node dials before it has its volumes")
		}
	})
}
