package server

import (
	"errors"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// A node that has failed and does not close is given up, with what it waits for; one that closes is not.
func TestDeadline(t *testing.T) {
	t.Parallel()
	type call struct {
		why   error
		waits string
	}
	calls := make(chan call, 2)
	open := func() *Node {
		n := &Node{}
		n.ending.deadline.abandon = func(why error, waits string) { calls <- call{why, waits} }
		return n
	}
	failure := errors.New("x")
	closed, stuck := open(), open()
	closed.ending.deadline.overdue(time.Hour, failure)
	closed.ending.deadline.met()
	closed.ending.deadline.overdue(0, failure)
	stuck.ending.deadline.end("a step", func() {
		stuck.ending.deadline.overdue(0, failure)
		if c := <-calls; c.why != failure || c.waits != "a step" {
			t.Errorf("%+v", c)
		}
	})
	if len(calls) != 0 {
		t.Error("a node that has closed was given up")
	}
}

// The status of a node whose disk has failed names the disk, however much the node could say before it ended.
func TestFailureNamesDisk(t *testing.T) {
	t.Parallel()
	why := diskFailure(errors.Join(lsfs.ErrPoisoned,
		&device.Error{Op: "write", Path: "/dev/sdb", Err: unix.EIO})).Error()
	if want := "disk /dev/sdb of its pool has failed: write: input/output error"; why != want {
		t.Errorf("%q, want %q", why, want)
	}
	start := time.Now()
	event := func(node replication.NodeID, code, text string, after time.Duration) cluster.Event {
		return cluster.Event{Node: node, Code: code, Text: text, Time: start.Add(after), Severity: cluster.Error}
	}
	device, node := event(1, status.EventDeviceFailed, "device /dev/sdb failed", 2),
		event(1, cluster.EventNodeFailed, "node a has stopped: "+why, 3)
	for _, x := range []struct {
		events []cluster.Event
		disk   bool
		has    string // in the text; empty: there is none
	}{
		{nil, false, ""},
		{[]cluster.Event{device, node}, true, why},
		{[]cluster.Event{device}, true, "node a has stopped: device /dev/sdb"},
		{[]cluster.Event{event(1, cluster.EventNodeFailed, "raft store", 3),
			event(2, status.EventDeviceFailed, "of another node", 4)}, false, "raft store"},
		{[]cluster.Event{event(1, status.EventDeviceFailed, "before this start", -1)}, false, ""},
	} {
		said, disk := status.FailureOf(&cluster.State{Events: x.events},
			&cluster.Node{ID: 1, Name: "a", Started: start})
		if disk != x.disk || (said == "") != (x.has == "") || !strings.Contains(said, x.has) {
			t.Errorf("%+v: %q, %v", x.events, said, disk)
		}
		s := status.Status{Nodes: []status.Member{{Name: "a", State: status.NodeDown, Failure: said, FailedDisk: disk}},
			Quorum: true}
		for _, p := range status.Problems(&s) {
			if p.Code == "node-failed" && disk != strings.Contains(p.Remedy, "replace that disk") {
				t.Errorf("%+v: %+v", x.events, p)
			}
		}
	}
}

// A disk from which nothing can be read is told from one that has bad places, and from one that nobody reads.
func TestReadTally(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		looks [][2]int64 // reads and errors so far
		fails bool
	}{
		{[][2]int64{{100, 0}, {110, 10}, {120, 20}, {130, 30}}, true},
		{[][2]int64{{100, 0}, {110, 10}, {110, 10}, {111, 11}, {112, 12}}, true},
		{[][2]int64{{110, 10}, {121, 20}, {131, 29}, {141, 38}}, false},
		{[][2]int64{{100, 0}, {110, 10}, {110, 10}, {110, 10}, {110, 10}}, false},
		{[][2]int64{{100, 0}, {110, 10}, {120, 20}, {121, 20}, {131, 30}}, false},
	} {
		var tally readTally
		fails := false
		for _, look := range x.looks {
			fails = tally.failing(look[0], look[1])
		}
		if fails != x.fails {
			t.Errorf("%v: %v", x.looks, fails)
		}
	}
}
