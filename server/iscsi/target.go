package iscsi

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twinsan/twinsan/server/listen"
	"github.com/twinsan/twinsan/server/scsi"
)

// DeviceServer has the methods of the SCSI device server that the target needs. They may be called
// concurrently, but one after the other for one task. scsi.Task says who owns a task and its
// buffers when.
type DeviceServer interface {
	// Attach creates the nexus of a session that has just logged in.
	Attach(initiator string, isid [6]byte) (*scsi.Nexus, error)
	// Detach gives up a nexus whose tasks have ended. lost: there was no logout.
	Detach(n *scsi.Nexus, lost bool)
	// Release gives up the reservation that a nexus holds until its logout, and waits for that, but
	// not longer than limit.
	Release(n *scsi.Nexus, limit time.Duration)
	// AbortNexus aborts the tasks of a nexus whose connection is gone, as far as that needs no
	// waiting.
	AbortNexus(n *scsi.Nexus)
	// Begin decodes a command. It does not block.
	Begin(t *scsi.Task) scsi.Verdict
	// TryExecute completes a task now if that needs no waiting. It is called with a lock of the
	// connection held and must not call back.
	TryExecute(t *scsi.Task) bool
	// Execute starts a task; t.Complete follows.
	Execute(t *scsi.Task)
	// Forget drops a task that will never be executed.
	Forget(t *scsi.Task)
	// TaskManagement performs a function; done is called once, on any goroutine, when no aborted
	// task can take effect any more.
	TaskManagement(n *scsi.Nexus, f scsi.TaskFunction, lun uint64, ref *scsi.Task, done func(scsi.TaskResponse))
	// Kick starts the tasks that Execute queued. It may do I/O.
	Kick()
}

// Directory knows the initiators and portals of the cluster. Its methods are
// called during logins and discovery, concurrently; they should not block.
// Initiator names are given in lower case.
type Directory interface {
	// Access tells whether an initiator may log in to the target, and with which secrets.
	Access(initiator string) (Access, bool)
	// Discovery tells the same for discovery sessions.
	Discovery(initiator string) (Access, bool)
	// Portals lists the portals of all nodes at which an initiator finds the target.
	Portals(initiator string) []Portal
	// Redirect names the portal that an initiator should use for now instead of this node. That
	// portal must be alive and not redirect itself. Redirect is called under locks and must not
	// block.
	Redirect(initiator string) (addr string, ok bool)
}

// Access has the secrets by which an initiator and the target prove themselves.
type Access struct {
	User, Secret             string // CHAP name and secret; User "": no authentication
	MutualUser, MutualSecret string // the target's, when the initiator asks; must differ from Secret
}

// Portal is an address at which a node serves the target.
type Portal struct {
	Addr  string // "ip:port", IPv6 in brackets
	Group uint16 // target portal group tag
}

// Config has the settings and dependencies of a Target.
type Config struct {
	TargetName string   // the iSCSI name, the same on every node
	PortGroup  uint16   // this node's target portal group tag, not 0
	Listen     []string // "host:port" of each portal, IPv4 or [IPv6]
	Device     DeviceServer
	Directory  Directory
	Limits     Limits
	Logger     *slog.Logger     // nil: nothing is logged
	Now        func() time.Time // nil: time.Now. Socket deadlines always use real time
	// Available says whether normal sessions may log in now; otherwise they are told to try again
	// later. Nil: always.
	Available func() bool
	// AwaitAborted is called when connections are dropped, after the abort of their tasks and
	// before the initiator learns of it. It returns when no aborted task can take effect on another
	// node any more, after two seconds at most. May be nil.
	AwaitAborted func()
	// Event is called for logins and ends of sessions. It must not block. May be nil.
	Event func(Event)
	// Listening is called with the reason when a portal's address is missing, and with nil when it
	// is there again. It must not block. May be nil.
	Listening func(address string, err error)

	firstStatSN uint32 // first StatSN of a connection; any value is good
}

// EventKind is the kind of an Event.
type EventKind uint8

const (
	// LoginSucceeded: a session has begun or got a new connection.
	LoginSucceeded EventKind = iota + 1
	// LoginFailed: see Status.
	LoginFailed
	// ConnectionEnded: see Reason.
	ConnectionEnded
	// SessionTaken: a login from another address ended the session of the same initiator port;
	// Reason is the new address.
	SessionTaken
)

// LimitReached says whether a login was refused by a limit.
func (e *Event) LimitReached() bool { return e.Status == statusOutOfResources }

// NotAdmitted reports whether a login was refused because of an unknown name or a wrong secret.
func (e *Event) NotAdmitted() bool { return e.Status == statusAuthentication }

// Event is a login, or the end of a session, for the administrator.
type Event struct {
	Kind      EventKind
	Initiator string // "" when it sent none
	Peer      string // its address
	Portal    string // our address
	Discovery bool
	Status    uint16 // login status, class and detail (RFC 7143 section 11.13.5)
	Reason    string // for people
}

// ErrClosed is returned by Start after Close.
var ErrClosed = errors.New("iSCSI target is closed")

// Target serves one iSCSI target name on the portals of one node. It lives from
// New over Start to Close.
type Target struct {
	name         string
	limits       Limits
	listen       []string
	device       DeviceServer
	directory    Directory
	log          *slog.Logger
	now          func() time.Time
	born         time.Time
	available    func() bool
	awaitAborted func()
	event        func(Event)
	listening    func(address string, err error)
	login        loginConfig
	guard        guard
	counters     counters
	pools

	firstStatSN uint32

	stop      chan struct{} // closed by Close
	running   sync.WaitGroup
	closeOnce sync.Once

	pending struct {
		mu          sync.Mutex
		connections []*connection // with output that was completed on other goroutines
	}

	mu        sync.Mutex
	started   bool
	closing   bool
	draining  bool // Drain is at work
	listeners []net.Listener
	sessions  map[sessionKey]*session
	byTSIH    map[uint16]*session
	halfOpen  []*connection // in login phase, oldest first
	logins    map[uint16]uint64
}

// New checks a configuration and returns a target that does not listen yet.
func New(c Config) (*Target, error) {
	switch {
	case c.TargetName == "" || !validName(c.TargetName):
		return nil, fmt.Errorf("target name %q is not an iSCSI name", c.TargetName)
	case c.PortGroup == 0:
		return nil, errors.New("target portal group tag is 0")
	case len(c.Listen) == 0:
		return nil, errors.New("no portal to listen on")
	case c.Device == nil || c.Directory == nil:
		return nil, errors.New("device server or directory is missing")
	}
	t := &Target{
		name:         strings.ToLower(c.TargetName),
		limits:       c.Limits.withDefaults(),
		listen:       c.Listen,
		device:       c.Device,
		directory:    c.Directory,
		log:          c.Logger,
		now:          c.Now,
		available:    c.Available,
		awaitAborted: c.AwaitAborted,
		event:        c.Event,
		listening:    c.Listening,

		firstStatSN: c.firstStatSN,

		stop:     make(chan struct{}),
		sessions: make(map[sessionKey]*session),
		byTSIH:   make(map[uint16]*session),
		logins:   make(map[uint16]uint64),
	}
	if t.log == nil {
		t.log = slog.New(slog.DiscardHandler)
	}
	if t.now == nil {
		t.now = time.Now
	}
	if t.event == nil {
		t.event = func(Event) {}
	}
	if t.listening == nil {
		t.listening = func(string, error) {}
	}
	if t.available == nil {
		t.available = func() bool { return true }
	}
	if t.awaitAborted == nil {
		t.awaitAborted = func() {}
	}
	t.born = t.now()
	t.pools = newPools(&t.limits)
	t.login.target, t.login.group, t.login.limits = t.name, c.PortGroup, &t.limits
	t.login.directory, t.login.challenges, t.login.random = c.Directory, &challengeLedger{}, rand.Reader
	return t, nil
}

// Start listens on all portals and serves them until Close or until ctx ends. A portal with a
// missing address is served as soon as the machine has it.
func (t *Target) Start(ctx context.Context) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closing || t.started {
		return ErrClosed
	}
	for _, addr := range t.listen {
		t.listeners = append(t.listeners, listen.Open(addr, func(err error) { t.listening(addr, err) }))
	}
	t.started = true
	for _, l := range t.listeners {
		t.running.Go(func() { t.accept(l) })
	}
	t.running.Go(t.grantMemory)
	t.running.Go(func() { t.keepTime(ctx) })
	return nil
}

// Addrs returns the addresses that the target listens on or waits for, in the order of
// Config.Listen.
func (t *Target) Addrs() []net.Addr {
	t.mu.Lock()
	defer t.mu.Unlock()
	addrs := make([]net.Addr, len(t.listeners))
	for i, l := range t.listeners {
		addrs[i] = l.Addr()
	}
	return addrs
}

// Close ends all sessions, after telling their initiators, and waits for every
// goroutine. Commands in the device server are waited for.
func (t *Target) Close() {
	t.shutdown()
	t.running.Wait()
	t.expireSessions(0)
}

// shutdown begins to end all sessions and goroutines.
func (t *Target) shutdown() {
	t.closeOnce.Do(func() {
		t.mu.Lock()
		t.closing = true
		close(t.stop)
		for _, l := range t.listeners {
			_ = l.Close()
		}
		conns := t.connectionsLocked("")
		half := slices.Clone(t.halfOpen)
		t.mu.Unlock()
		for _, c := range conns {
			c.farewell()
		}
		for _, c := range half {
			c.cut(errDropped, false)
		}
	})
}

// DropSessions resets (RST) the connections of an initiator, or all for "". Unsent output is
// dropped, and no more is read. It does not wait; the sessions end like lost ones, once their tasks
// are aborted and without effect (Config.AwaitAborted). It is the device server's hook.
func (t *Target) DropSessions(initiator, reason string) {
	for _, c := range t.connections(initiator) {
		c.cut(fmt.Errorf("%w: %s", errDropped, reason), true)
	}
}

// RequestLogout asks an initiator, or all for "", to log out within a time of at most 65535 s. It
// then tells the remaining ones and closes their connections. Directory.Redirect and Drain decide
// about new logins.
func (t *Target) RequestLogout(initiator string, within time.Duration) {
	for _, c := range t.connections(initiator) {
		c.requestLogout(within)
	}
}

// AbortWaiting is the device server's hook for aborted tasks that wait for
// their Data-Out.
func (t *Target) AbortWaiting(task *scsi.Task) { abortWaiting(task) }

// grantMemory serves the line for buffers.
func (t *Target) grantMemory() {
	for {
		select {
		case <-t.buffers.granted:
		case <-t.stop:
			// Connections that end take their tasks out of the line; tasks that are about to be
			// served are completed below.
			return
		}
		served := false
		for {
			w, ok := t.buffers.serve()
			if !ok {
				break
			}
			served = true
			w.task.memoryGranted()
		}
		if served {
			t.device.Kick()
			t.Send()
		}
	}
}

// keepTime calls tick once a second.
func (t *Target) keepTime(ctx context.Context) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			t.shutdown()
			return
		case <-t.stop:
			return
		case <-ticker.C:
			t.tick()
		}
	}
}

// tick does the steps that are due now.
func (t *Target) tick() {
	now := t.elapsed()
	for _, c := range t.connections("") {
		c.tick(now)
	}
	t.expireSessions(now)
	t.buffers.remind()
	t.guard.sweep(t.now())
}
