package server

import (
	"encoding/json"
	"io"
	"log/slog"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
)

// onEnded tells replication that a process of another node is proven to serve no more (L5).
func (n *Node) onEnded(peer replication.NodeID, last replication.Incarnation) {
	if s := n.serving.Load(); s != nil {
		s.replication.Ended(peer, last)
	}
}

// Watched returns the line that this process sends to its watcher (see Watch). It is empty until the node has a quorum,
// and always on a witness, which neither grants nor holds leases. changed is closed when the line may be another one.
func (n *Node) Watched() (line string, changed <-chan struct{}) {
	changed = n.cluster.WatchedChanges()
	w := n.cluster.Watched()
	if w.Incarnation == 0 || n.id.Role != cluster.RoleData {
		return "", changed
	}
	text, err := json.Marshal(w)
	if err != nil {
		panic("server: " + err.Error())
	}
	return string(text) + "\n", changed
}

// Watch runs in a child of a node's process. When the parent ends, however it ends, Watch tells the other nodes, so
// that they take over without waiting for its leases. in yields the line of Watched, and a new one after each change.
func Watch(parent int, dir string, in io.Reader, log *slog.Logger) error {
	return cluster.Watch(parent, dir, in, log)
}
