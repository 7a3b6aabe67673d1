package state

import (
	"fmt"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// Severity of an event. Part of the log format, do not change.
type Severity uint8

func (s Severity) String() string {
	switch s {
	case Info:
		return "info"
	case Warning:
		return "warning"
	case Error:
		return "error"
	}
	return fmt.Sprintf("severity %d", uint8(s))
}

const (
	// Info: a state changed.
	Info Severity = 1
	// Warning: less protection than configured; heals itself or needs attention.
	Warning Severity = 2
	// Error: data or service is at risk.
	Error Severity = 3
)

// Event is a durable record of something that happened in the cluster.
type Event struct {
	Number   uint64 // 1, 2, ... without gaps
	Time     time.Time
	Severity Severity
	Code     string // stable for scripts: "node-joined", "owner-moved", ...
	Text     string
	Node     replication.NodeID // the proposer
	Caller   string             // the caller that asked for the change; empty: the node itself
}

func (e *Event) walk(c *codec) {
	c.u64(&e.Number)
	c.time(&e.Time)
	c.u8(&e.Severity)
	c.text(&e.Code)
	c.text(&e.Text)
	c.u32(&e.Node)
	if c.version >= versionCaller {
		c.text(&e.Caller)
	}
}

// EventNodeFailed is the code of the event in which a node reports why it stops by itself.
const EventNodeFailed = "node-failed"

// The codes of events about a node that the leader does not hear any more, or hears again.
const (
	EventNodeGone = "node-gone"
	EventNodeBack = "node-back"
	// EventNodeStarted shows as well that a node is back.
	EventNodeStarted = "node-started"
)

const EventAdminCertificate = "admin-certificate"
