package replication

import (
	"cmp"
	"context"
	"net"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/pace"
	"github.com/twinsan/twinsan/vol"
)

// NewNode starts replication. The caller has read the cluster state through a
// quorum since this process started (B1) and calls Update with it.
func NewNode(cfg Config) *Node {
	if cfg.Timing == (Timing{}) {
		cfg.Timing = DefaultTiming
	}
	if cfg.Budget == 0 {
		cfg.Budget = 512 << 20
	}
	if cfg.Clock == nil {
		cfg.Clock = systemClock().now
	}
	n := &Node{
		cfg: cfg, self: cfg.Self, pool: cfg.Pool, log: cfg.Logger, timing: cfg.Timing,
	}
	n.start.looked, n.beacons.now = make(chan struct{}), make(chan struct{}, 1)
	n.works.budget, n.works.done = cfg.Budget, n.stored
	n.works.flood.most = cmp.Or(cfg.Flood, floodBytes)
	n.forwards.flood.most = forwardedFloods * n.works.flood.most
	n.fetches.init(n)
	n.missedRoom.Store(missedRoom)
	if err := n.notes.open(cfg.Notebook, &n.missedRoom); err != nil {
		n.log.Warn("cannot read which blocks replicas miss: whole chunks are compared", "err", err)
	}
	n.SetResyncLatency(BearableLatency)
	n.paces = pace.NewWatch(cfg.Self)
	n.reducers.key = cfg.Key
	n.forwards.pool.New = newServed
	n.inbound.Store(&[]*link.Link{})
	n.volumes.Store(&map[vol.ID]*Volume{})
	n.peers.Store(&map[NodeID]*peer{})
	n.ctx, n.stop = context.WithCancel(context.Background())
	n.crew.init(n.ctx.Done())
	n.start.ticked.Store(int64(n.now()))
	n.beacons.newest.Store(int64(n.now()))
	n.pool.OnCommit(n.committed)
	n.spawn(n.ticker)
	n.spawn(n.watchPaces)
	n.spawn(n.keepRecord)
	if cfg.Notebook != nil {
		n.spawn(n.keepNotes)
	}
	return n
}

// Close stops serving, closes every link and waits for all goroutines. Open requests fail with
// ErrUnavailable. The store stays open.
func (n *Node) Close() {
	n.note()
	n.stop()
	n.mu.Lock()
	for _, l := range *n.inbound.Load() {
		l.Fail(net.ErrClosed)
	}
	n.mu.Unlock()
	for _, p := range *n.peers.Load() {
		if l := p.link.Load(); l != nil {
			l.Fail(net.ErrClosed)
		}
	}
	for _, v := range *n.volumes.Load() {
		v.shut(ErrUnavailable)
	}
	n.crew.wait()
}
