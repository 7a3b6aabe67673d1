package server

import (
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
)

// A node ends when it is told to, or when its store or its member of the cluster has failed. The process then has to
// end soon, whatever still waits in it: the service manager can start a new process only afterwards, and until then the
// other nodes and the hosts learn of the failure only by the silence of this one.

const (
	// failedMax is how long a node that has failed may take to close.
	failedMax = 8 * time.Second
)

// fail ends the node: Failed passes the error to the code that runs the node. It does not wait, and may be called while
// the node starts or closes.
func (n *Node) fail(err error) {
	if !n.ending.reason.CompareAndSwap(nil, &err) { // only the first failure counts
		return
	}
	n.retiring.Store(true)
	n.ending.deadline.overdue(failedMax, err)
	n.ending.failing()
	n.ending.failed <- err
}

// storeFailed is fail for the store.
func (n *Node) storeFailed(err error) { n.fail(diskFailure(err)) }

// failedDisk is the failure of a disk of the pool.
type failedDisk struct{ path, how string }

func (f *failedDisk) Error() string {
	return fmt.Sprintf("disk %s of its pool has failed: %s", f.path, f.how)
}

// diskFailure names the disk in an error of the store, if a disk caused it.
func diskFailure(err error) error {
	if d, ok := errors.AsType[*device.Error](err); ok {
		return &failedDisk{d.Path, fmt.Sprintf("%s: %v", d.Op, d.Err)}
	}
	return err
}

// Failed yields the error with which the node cannot go on. The caller should end the process then: the other nodes
// take over.
func (n *Node) Failed() <-chan error { return n.ending.failed }

// Withdraw stops serving hosts at once, because this node has failed: Close may take a while.
func (n *Node) Withdraw() {
	if s := n.serving.Load(); s != nil {
		s.replication.Withdraw("this node has failed and ends")
	}
}
