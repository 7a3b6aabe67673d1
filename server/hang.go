package server

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// A disk that hangs returns no error: every write or read that needs it waits, and hosts wait too, for as long as the
// kernel retries, which may be minutes. The owner of a volume cannot give the volume away meanwhile, because that
// requires that no operation is under way (M6). So this node fails if another node has a good copy.
const (
	hangEvery = time.Second
	// hangLooks is how many successive looks must find the same operation pending. Looks are counted, not time:
	// after the process itself stood still, an old operation does not prove that the disk hangs.
	hangLooks = 15
	// stalledLooks is after how many looks the node reports the disk as stalled, so that no other node counts on it.
	stalledLooks = 3
)

// watchDisks looks for disks that hang.
func (n *Node) watchDisks() func(context.Context) {
	last, seen := uint64(0), 0
	return func(ctx context.Context) {
		path, number := n.store.Pending()
		if path == "" || number != last {
			last, seen = number, 0
			n.disks.stalled.Store(nil)
		} else if seen++; seen >= stalledLooks {
			n.disks.stalled.Store(&path)
		}
		if seen >= hangLooks {
			n.diskFailed(ctx, path, fmt.Sprintf("it has not answered for %v", hangLooks*hangEvery))
		}
	}
}

// diskFailed ends this node because of a disk that holds hosts up, if another node can go on.
func (n *Node) diskFailed(ctx context.Context, path, why string) {
	if n.ending.reason.Load() != nil || !n.successors(ctx, n.cluster.State()) {
		return
	}
	err := &failedDisk{path, why}
	n.journal.report(slog.LevelError, status.EventDeviceFailed, err.Error())
	n.fail(err)
}

// successors returns whether another node can go on with a volume that this one owns: it has a good copy, and its disks
// answer. Nodes on shared storage stall together; then none of them may end because of it.
func (n *Node) successors(ctx context.Context, state *cluster.State) bool {
	answers := map[replication.NodeID]bool{n.cluster.Self(): false}
	for _, v := range state.Volumes {
		if v.Record.Deleted || v.Record.Owner != n.cluster.Self() {
			continue
		}
		for _, id := range v.Record.InSync {
			if _, asked := answers[id]; !asked {
				r := n.ReportOf(ctx, state.Node(id))
				answers[id] = r != nil && !slices.ContainsFunc(r.Devices, func(d status.Device) bool {
					return d.State == string(status.DeviceStalled)
				})
			}
			if answers[id] {
				return true
			}
		}
	}
	return false
}
