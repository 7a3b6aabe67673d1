package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

const (
	// closeMax is how long a node without a failure may take: it writes a checkpoint. Together with the time in which a
	// node hands its work over before it stops, this is less than the service manager waits (TimeoutStopSec).
	closeMax = 90 * time.Second
	// drainMax is how long a closing node waits for commands of hosts. A command that waits for another node, or for a
	// quorum, may never end by itself.
	drainMax = 5 * time.Second
	// farewellMax bounds how long a node that has failed tries to tell the others why.
	farewellMax = 3 * time.Second
)

// Close stops the node in the reverse order of its start and waits for all of it. Commands of hosts may wait for
// replication, so replication withdraws while the target still waits for them: after drainMax, or at once when the node
// has failed.
func (n *Node) Close() {
	d := &n.ending.deadline
	defer d.met()
	d.overdue(closeMax, errors.New("the node was told to stop"))
	if n.ending.reason.Load() != nil {
		n.Withdraw()
	}
	d.end("a change of the cluster's state", func() {
		n.mu.Lock()
		n.mu.closing = true
		n.mu.Unlock()
	})
	n.ready.Store(false)
	if n.metrics != nil {
		d.end("the metrics", n.metrics.close)
	}
	for _, w := range n.workers {
		w.stop()
	}
	d.end("background work", func() {
		for _, w := range n.workers {
			w.close()
		}
		if n.Alerts != nil {
			n.Alerts.Close()
			n.Replications.runs.close()
		}
		if n.saver != nil {
			n.saver.Close()
			n.Transfers.demand.close()
		}
	})
	if s := n.serving.Load(); s != nil {
		n.arrivals.stop()
		d.end("commands of hosts", func() {
			patience := drainMax
			if n.ending.reason.Load() != nil {
				patience = 0 // serving may have begun after the Withdraw above
			}
			within(patience, s.target.Close, n.Withdraw)
		})
		d.end("the device server", s.scsi.Close)
		d.end("replication", s.replication.Close)
		d.end("content from backups", n.arrivals.group.Wait)
		d.end("other nodes", n.cluster.SayEnded)
	}
	d.end("other nodes", n.farewell)
	if n.freed != nil {
		n.freed.close()
	}
	if n.journal != nil {
		n.journal.close()
	}
	if n.cluster != nil {
		d.end("the member of the cluster", func() {
			if err := n.cluster.Close(); err != nil {
				n.log.Error("cluster member did not close", "err", err)
			}
		})
	}
	if n.store != nil {
		d.end("the store", func() {
			n.saveScrub(&lsfs.ScrubState{})
			n.saveLoad()
			if err := n.store.Close(); err != nil {
				n.log.Error("store did not close", "err", err)
			}
		})
	}
}

// within runs f. If f takes longer than d, late runs beside it.
func within(d time.Duration, f, late func()) {
	ended := make(chan struct{})
	var watch sync.WaitGroup
	watch.Go(func() {
		t := time.NewTimer(d)
		defer t.Stop()
		select {
		case <-ended:
		case <-t.C:
			late()
		}
	})
	f()
	close(ended)
	watch.Wait()
}

// farewell tells the other nodes why this one has failed. It runs after this node has stopped serving, which is more
// urgent.
func (n *Node) farewell() {
	err := n.ending.reason.Load()
	if err == nil || n.cluster == nil || len(n.cluster.State().Nodes) < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), farewellMax)
	defer cancel()
	tell := func(code, text string) {
		if err := n.cluster.Farewell(ctx, code, text); err != nil {
			n.log.Warn("the other nodes were not told why this one stops", "err", err)
		}
	}
	if disk, ok := errors.AsType[*failedDisk](*err); ok {
		told, state := false, n.cluster.State()
		if self := state.Node(n.id.Node); self != nil {
			_, told = status.FailureOf(state, self)
		}
		if !told { // its event was lost among too many others
			tell(status.EventDeviceFailed, disk.Error())
		}
	}
	tell(cluster.EventNodeFailed, fmt.Sprintf("node %s has stopped: %v", n.id.Name, *err))
}
