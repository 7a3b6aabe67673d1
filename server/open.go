package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/alert"
	"github.com/twinsan/twinsan/server/backups"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/server/status"
)

// Options say how Open runs a node, besides the node's file.
type Options struct {
	Logger *slog.Logger
	// Witness refuses to run a node that joined with another role.
	Witness bool
	// Abandon is called when a node that has failed, or was told to stop, has not closed in time: the process has to
	// end then, whatever still runs in it. why is the failure; waits is the step that Close waits for, empty if Close
	// has not begun.
	Abandon func(why error, waits string)
}

// Open starts the node whose identity lies in the data directory. It returns
// when the node is a listening member of its cluster; the volumes follow as soon
// as there is a quorum (Ready). On error nothing is left running.
func Open(ctx context.Context, c *config.Config, o Options) (_ *Node, err error) {
	n := &Node{config: c, log: o.Logger, started: time.Now().UTC(), opened: make(chan struct{})}
	n.mu.exports, n.ending.failed = map[uint16]*export{}, make(chan error, 1)
	if n.log == nil {
		n.log = slog.New(slog.DiscardHandler)
	}
	n.ending.well, n.ending.failing = context.WithCancel(context.Background())
	n.ending.deadline.abandon = o.Abandon
	id, err := cluster.ReadIdentity(c.DataDir)
	if err != nil {
		return nil, fmt.Errorf("this machine is no node yet (twinsan init, or twinsan join): %w", err)
	}
	n.id = *id
	if err := c.Fits(id, o.Witness); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			close(n.opened)
			n.Close()
		}
	}()
	n.journal = newJournal(n.log, func(ctx context.Context, f fact) error {
		select {
		case <-n.opened:
		case <-ctx.Done():
			return ctx.Err()
		}
		if n.cluster == nil {
			return ErrNotReady
		}
		if f.numbers {
			f.text = withNames(n.cluster.State(), f.text)
		}
		return n.cluster.AddEvent(ctx, f.severity, f.code, f.text)
	})
	n.closed.node, n.closed.journal = id.Name, n.journal
	if id.Role == cluster.RoleData {
		if err := n.openStore(ctx); err != nil {
			return nil, err
		}
	}
	member := cluster.Config{
		Dir: c.DataDir, Logger: n.log, Addresses: c.Addresses(), Version: Build().Version,
		OnChange: n.onChange, Fatal: n.fail,
	}
	if id.Role == cluster.RoleData {
		member.OnData, member.OnEnded = n.onData, n.onEnded
	}
	n.mu.Lock() // the first state waits until all fields are set
	n.cluster, err = cluster.Open(ctx, member)
	if err == nil {
		n.Observer = status.NewObserver(n.id, c.Addresses(), n.cluster, n, n.reporter)
		n.openRooms()
		n.openArrivals()
		n.freed = newFreer(n.log, n.cluster.VolumeFreed)
		if id.Role == cluster.RoleData {
			n.startWorkers()
		}
	}
	n.mu.Unlock()
	if err != nil {
		return nil, err
	}
	n.work(dataDirEvery, watchDataDir(n.id.Name, c.DataDir, n.journal, roomOf))
	n.metrics = serveMetrics(c.Metrics.Address, n)
	close(n.opened)
	return n, nil
}

// storeError describes why the store does not open.
func storeError(err error) error {
	if errors.Is(err, syscall.ENOMEM) {
		return fmt.Errorf("open the store: %w\n  lower cache or metadata-ram in the node's file: twinsan doctor", err)
	}
	return fmt.Errorf("open the store: %w", err)
}

func (n *Node) openStore(ctx context.Context) error {
	options, err := pool.StoreOptions(n.config)
	if err != nil {
		return err
	}
	options.Discard = onBlockDevices(options.Devices)
	options.Logger = n.log
	options.ScrubFrom = pool.ReadScrub(n.config.DataDir)
	options.Event = func(e lsfs.Event) {
		level, code := slog.LevelWarn, "store-"+e.Code
		switch {
		case e.Err != nil, e.Code == "poisoned", e.Code == status.EventDeviceFailed:
			level = slog.LevelError
		case e.Code == "device-drained", e.Code == "device-removed":
			level = slog.LevelInfo
		}
		if strings.HasPrefix(e.Code, "device-") {
			code = e.Code
		}
		n.journal.reportNumbers(level, code, e.Text)
		if e.Code == "poisoned" {
			n.storeFailed(e.Err) // replication, which would report this too, may not run yet
		}
	}
	start := time.Now()
	if n.store, err = lsfs.Open(ctx, options); err != nil {
		return storeError(err)
	}
	n.readLoad()
	n.log.Info("store is open", "took", time.Since(start).Round(time.Millisecond), "volumes", len(n.store.Volumes()))
	for _, d := range n.store.Devices() {
		if !d.Direct {
			n.log.Warn("no direct I/O on this device or its file system, going on with flushes", "device", d.Path)
		}
	}
	return nil
}

// onBlockDevices returns whether no path is a regular file. Block devices gain by being told of freed segments; a file
// would only get holes that the log has to fill again.
func onBlockDevices(paths []string) bool {
	for _, p := range paths {
		if info, err := os.Stat(p); err == nil && info.Mode().IsRegular() {
			return false
		}
	}
	return true
}

// startWorkers starts the periodic work of a data node.
func (n *Node) startWorkers() {
	w := &spaceWatch{room: map[replication.NodeID]uint64{}}
	n.work(spaceEvery, func(ctx context.Context) {
		n.look(ctx, w)
		n.sendBack()
	})
	n.work(hangEvery, n.watchDisks())
	n.work(hangEvery, n.watchReads())
	k := n.Snapshots.newKeeper()
	n.work(keeperEvery, func(ctx context.Context) { k.keep(ctx, time.Now()) })
	n.sweeper = n.work(sweepEvery, n.sweep)
	d := &drainer{mover: n.mover, journal: n.journal}
	n.drainer = n.work(time.Second, d.drain)
	saved := pool.ReadScrub(n.config.DataDir)
	n.work(scrubSaveEvery, func(context.Context) { n.saveScrub(&saved) })
	n.disks.history.Store(pool.ReadHistory(n.config.DataDir))
	n.work(pool.HistoryEvery, func(context.Context) { n.note(time.Now()) })
	n.recordLoad()
	changes := &steward{find: n.find, mover: n.mover, cluster: n.cluster, journal: n.journal, log: n.log}
	n.work(stewardEvery, func(ctx context.Context) {
		changes.look(ctx, n.serving.Load() != nil && !n.retiring.Load())
		n.endSalvage(ctx)
	})
	n.work(alert.LookEvery, n.Alerts.Look)
	n.work(backups.LookEvery, func(ctx context.Context) {
		if n.serving.Load() != nil && !n.retiring.Load() {
			n.saver.Look(ctx)
		}
	})
	n.work(replicatorEvery, func(ctx context.Context) {
		if n.ready.Load() && !n.retiring.Load() {
			n.Replications.runs.look(ctx)
		}
	})
	if managed() {
		n.work(time.Second, n.guardShutdown(&shutdownLock{take: takeShutdownLock}))
	}
}

// work calls do once in each period until the node closes.
func (n *Node) work(every time.Duration, do func(context.Context)) *worker {
	w := newWorker(every, do)
	n.workers = append(n.workers, w)
	return w
}
