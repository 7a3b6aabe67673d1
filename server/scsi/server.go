package scsi

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// Config has the settings and dependencies of a Server.
type Config struct {
	Backend    Backend // the node below the volumes
	NodePort   uint16  // relative target port identifier of this node, unique in the cluster, not 0
	PortGroup  uint16  // target port group of this node
	TargetName string  // the iSCSI name that every node serves
	Logger     *slog.Logger
	// Now is the clock for latencies, REPORT TIMESTAMP and expiry; nil: the system's. With a clock,
	// the owner of the server has to call Tick.
	Now func() time.Time
}

// Hooks are the calls from the device server to its transport. None may block.
// They come from any goroutine, also from inside Execute and TaskManagement,
// and never with a lock of the device server held.
type Hooks struct {
	// Send sends the responses that were completed since the last call.
	Send func()
	// AbortWaiting ends a task that was begun and not executed, because it waits for its Data-Out
	// or for memory: t.Aborted is set, and t.Status is TASK ABORTED when a response is due. The
	// call may come early or late: the transport checks under its own lock whether the task waits
	// and has Aborted set, and ignores the call otherwise. It also checks Aborted when it lets a
	// task wait.
	AbortWaiting func(t *Task)
	// DropSessions resets the connections of one initiator, or of all for "".
	DropSessions func(initiator, reason string)
}

// Server is the device server of one node. Its methods may be called concurrently; those that take
// a Task only by the task's present owner. A transport calls Attach at the end of a login, for each
// command Begin and then, by its verdict, TryExecute, Execute or Forget, Kick when it has no more
// commands at hand, TaskManagement, and Detach when all tasks of the nexus have ended.
type Server struct {
	backend   Backend
	nodePort  uint16
	portGroup uint16
	target    string
	log       *slog.Logger
	clock     func() time.Time
	born      time.Time

	hooks       atomic.Pointer[Hooks]
	sequencer   sequencer
	scratch     scratchPool
	copies      copyTable
	copyBuffers copyBuffers
	paused      pausedCopies
	ticker      ticker
	workers     workers

	mu      sync.Mutex
	units   map[uint16]*logicalUnit
	access  map[uint16]access
	nexuses map[*Nexus]struct{}
	lost    map[portName]struct{}
}

// portName identifies an initiator port.
type portName struct {
	initiator string
	isid      [6]byte
}

// New returns a running device server without logical units. It panics when
// there is no Backend. Close ends it.
func New(c Config) *Server {
	if c.Backend == nil {
		panic("scsi: Config.Backend is missing")
	}
	s := &Server{
		backend:   c.Backend,
		nodePort:  c.NodePort,
		portGroup: c.PortGroup,
		target:    c.TargetName,
		log:       c.Logger,
		clock:     c.Now,
		born:      time.Now(),
		units:     make(map[uint16]*logicalUnit),
		access:    make(map[uint16]access),
		nexuses:   make(map[*Nexus]struct{}),
		lost:      make(map[portName]struct{}),
	}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	if s.clock != nil {
		s.born = s.clock()
	}
	s.hooks.Store(&Hooks{Send: func() {}, AbortWaiting: func(*Task) {}, DropSessions: func(string, string) {}})
	s.sequencer.start(s)
	if s.clock == nil {
		s.ticker.start(s)
	}
	return s
}

// SetHooks connects the transport. It is called once, before the first task.
// Hooks that are nil do nothing.
func (s *Server) SetHooks(h Hooks) {
	old := *s.hooks.Load()
	if h.Send == nil {
		h.Send = old.Send
	}
	if h.AbortWaiting == nil {
		h.AbortWaiting = old.AbortWaiting
	}
	if h.DropSessions == nil {
		h.DropSessions = old.DropSessions
	}
	s.hooks.Store(&h)
}

// Close stops the device server's goroutines and waits for them. Copies in the background end at
// their next step. The transport has ended all tasks before; a task that still runs after Close
// ends with BUSY at its next step.
func (s *Server) Close() {
	if s.ticker.quit != nil {
		s.ticker.stop()
	}
	s.workers.stop()
	s.sequencer.stop()
}

// Kick tells the node below that no more commands are at hand.
func (s *Server) Kick() { s.backend.Kick() }

// now is the time since the server was made.
func (s *Server) now() time.Duration {
	if s.clock != nil {
		return s.clock().Sub(s.born)
	}
	return time.Since(s.born)
}

// wallMillis is the time of day in milliseconds since 1970.
func (s *Server) wallMillis() int64 {
	if s.clock != nil {
		return s.clock().UnixMilli()
	}
	return time.Now().UnixMilli()
}
