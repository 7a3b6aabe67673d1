package replication

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/pace"
	"github.com/twinsan/twinsan/vol"
)

// Config has the settings of a node's replication and everything that it calls.
type Config struct {
	Self        NodeID
	Incarnation Incarnation
	Pool        Pool
	Key         dedup.Key
	Control     Control
	Transport   Transport
	Logger      *slog.Logger
	Timing      Timing // zero: DefaultTiming
	// Budget bounds the bytes of operations in flight on this node, its own and received ones together.
	// Beyond it, commands are answered BUSY. Received operations are accepted even then: the budget of
	// the sending node bounds them. Default 512 MiB.
	Budget int64
	// Flood is the bytes of long writes in flight on this node beyond which others are postponed (L7). Default 16 MiB.
	// A value below longBytes also takes the place of that limit.
	Flood int
	// Event records an event for the operator.
	Event func(severity slog.Level, code, text string)
	// Flush sends the answers of a batch of completed requests (scsi Hooks.Send).
	Flush func()
	// DropSessions closes every session that uses the volume, 0 for all, with RST (Z1, Z5).
	DropSessions func(v vol.ID, reason string)
	// Fatal is called when the local store has failed: the node withdraws, and its process has to end
	// (M10).
	Fatal func(error)
	// Clock reads CLOCK_BOOTTIME; nil: the system's clock.
	Clock func() Instant
	// Devices reads the counters of the pool's devices; it may wait for the store. nil: neither devices
	// nor links are checked for slowness.
	Devices func() []DeviceUse
	// Probe writes a little to the log and flushes it. It is called once a second while a device is
	// slow.
	Probe func(context.Context) error
	// Notebook keeps what replicas miss that are away. nil: the next process does not know it.
	Notebook Notebook
}

// Node is the replication of one node: its volumes and its links to the others.
type Node struct {
	cfg      Config
	self     NodeID
	pool     Pool
	log      *slog.Logger
	timing   Timing
	works    workPool
	reducers reducers

	ctx    context.Context
	stop   context.CancelFunc
	crew   crew
	failed atomic.Bool // this node has withdrawn (M10)

	volumes atomic.Pointer[map[vol.ID]*Volume] // copy on write under mu
	peers   atomic.Pointer[map[NodeID]*peer]

	reconcile sync.Mutex // one ReconcileSnapshots at a time; taken first and held across I/O

	mu      sync.Mutex
	inbound atomic.Pointer[[]*link.Link] // copy on write under mu

	start struct {
		looked chan struct{} // closed when the first Update has opened the local copies
		whole  atomic.Bool   // see noteWhole
		found  sync.Once
		ticked atomic.Int64 // Instant of the newest tick, to detect pauses
	}

	// Collected between Done calls and the OnCommit after them. The store makes these calls one after the
	// other.
	commit struct {
		touched []*Volume
		retired []*work
	}

	beacons  beacons
	forwards forwarding
	borrows  atomic.Uint64 // loans asked for
	refusals atomic.Int64  // requests refused because a pool had no room
	resyncs  resyncQueue
	fetches  fetches
	throttle throttle // of both
	paces    *pace.Watch

	missedRoom atomic.Int64 // chunks that the lists of missed blocks may still have
	notes      notes        // of these lists

	features
}

// features are the messages that all nodes of the cluster know.
type features struct {
	carryLost  atomic.Bool // see CarryLost
	sendMissed atomic.Bool // see SendMissed
	sendSparse atomic.Bool // see SendSparse
	clearHoles atomic.Bool // see ClearHoles
	reclone    atomic.Bool // see Reclone
	doors      atomic.Bool // see OpenDoors
}

func (n *Node) now() Instant { return n.cfg.Clock() }

func (n *Node) spawn(f func()) { n.crew.run(f) }

// Volume returns the volume with the given id; nil when the cluster has none.
func (n *Node) Volume(id vol.ID) *Volume { return (*n.volumes.Load())[id] }

// Volumes lists all volumes of the cluster, with or without a copy here.
func (n *Node) Volumes() []*Volume { return slices.Collect(maps.Values(*n.volumes.Load())) }

// addInbound and removeInbound keep the list of links that other nodes opened. A new link from a node
// closes the older ones from that node and returns them: commands on them must not be executed any more
// (Z1).
func (n *Node) addInbound(l *link.Link) (older []*link.Link, ok bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.ctx.Err() != nil || n.failed.Load() {
		return nil, false
	}
	n.crew.join() // under mu, so that Close waits for the reader
	links := []*link.Link{l}
	for _, old := range *n.inbound.Load() {
		if old.Peer == l.Peer {
			old.Fail(errReplaced)
			older = append(older, old)
		} else {
			links = append(links, old)
		}
	}
	n.inbound.Store(&links)
	return older, true
}

// endInbound closes the links that a node opened whose process has ended, and waits until no frame of
// them is being handled. The initiators of that process have lost their sessions and continue through
// other nodes, while commands that it forwarded may still be on their way here (Z1).
func (n *Node) endInbound(from NodeID) {
	for _, l := range *n.inbound.Load() {
		if l.Peer == from {
			l.Fail(errGone)
			<-l.Drained
		}
	}
}

// unreadFrom returns true if frames from another node wait here unread: the goroutine that reads them is
// blocked, for example by a disk that hangs.
func (n *Node) unreadFrom(from NodeID, now Instant) bool {
	for _, l := range *n.inbound.Load() {
		if l.Peer == from && l.Unread(now, n.timing.Beacon) {
			return true
		}
	}
	return false
}

func (n *Node) removeInbound(l *link.Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	links := slices.DeleteFunc(slices.Clone(*n.inbound.Load()), func(o *link.Link) bool { return o == l })
	n.inbound.Store(&links)
}

// finish completes the requests of works that have committed, or that were refused before they got a
// number (w.err), and returns the works to their pool.
func (n *Node) finish(works []*work) {
	if len(works) == 0 {
		return
	}
	for _, w := range works {
		if r := w.req; r != nil {
			w.req = nil
			endRequest(r, translate(w.err))
		} else if w.then != nil {
			w.then(w.err)
		}
		n.works.put(w)
	}
	n.cfg.Flush()
}

var (
	errPaused   = errors.New("this process was paused")
	errReplaced = errors.New("the peer opened a newer link")
	errGone     = errors.New("the peer's process is gone")
)

// answer completes a request that got no number with err. For errElsewhere it passes the request on.
func (n *Node) answer(r *Request, err error) {
	if errors.Is(err, errElsewhere) {
		r.elsewhere(r)
	} else {
		n.fail(r, err)
	}
}

// fail completes r with the error that callers know for err. For an unreadable block it says where the
// block is.
func (n *Node) fail(r *Request, err error) {
	end := translate(err)
	if end == ErrMedium && (n.failed.Load() || n.pool.Failure() != nil) {
		end = ErrUnavailable // another path can serve it: this node is ending and could not repair the block (M10, W6)
	}
	if end == ErrMedium {
		r.Bad = r.Off &^ (blockSize - 1)
		if bad, ok := errors.AsType[*badBlock](err); ok {
			r.Bad = uint64(bad.block) * blockSize
		}
	}
	endRequest(r, end)
}

func (n *Node) site(id vol.ID) site {
	return site{id: id, self: n.self, log: n.log.With("volume", id), pool: n.pool, timing: n.timing, now: n.now,
		ctx:   n.ctx,
		spawn: n.spawn, linkTo: n.linkTo, event: n.cfg.Event}
}

// linkTo returns the link that this node opened to another one, or nil.
func (n *Node) linkTo(id NodeID) *link.Link {
	if p := (*n.peers.Load())[id]; p != nil {
		return p.link.Load()
	}
	return nil
}
