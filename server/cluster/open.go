package cluster

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/raftstore"
	"github.com/twinsan/twinsan/server/cluster/state"
)

func (cfg *Config) setDefaults() {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.now == nil {
		cfg.now = time.Now
	}
	if cfg.handshakeMax == 0 {
		cfg.handshakeMax = handshakeMax
	}
}

// Open runs the member whose identity lies in cfg.Dir. It returns when the member
// listens; WaitReady waits until it is part of a quorum.
func Open(ctx context.Context, cfg Config) (_ *Cluster, err error) {
	cfg.setDefaults()
	c := &Cluster{
		cfg: cfg, log: cfg.Logger, now: cfg.now,
		links:        newLinks(),
		observations: make(chan raft.Observation, 16),
		start:        start{ready: make(chan struct{})},
		flight:       flight{applying: make(chan struct{}, maxApplies)},
	}
	if c.id, err = ReadIdentity(cfg.Dir); err != nil {
		return nil, err
	}
	c.addr = c.id.Addresses
	if cfg.Addresses.Sync != "" {
		c.addr = cfg.Addresses
	}
	if err := state.CheckAddresses(c.addr); err != nil {
		return nil, errorf(ErrInvalid, "%v", err)
	}
	var undo []func()
	defer func() {
		if err != nil {
			for i := len(undo) - 1; i >= 0; i-- {
				undo[i]()
			}
		}
	}()
	if c.lock, err = LockDir(cfg.Dir); err != nil {
		return nil, err
	}
	undo = append(undo, func() { c.lock.Close() })
	if _, err := os.Stat(filepath.Join(cfg.Dir, fileRemoved)); err == nil {
		return nil, errors.Join(c.removed(), forgetKeys(cfg.Dir))
	}
	lost, err := readLost(cfg.Dir)
	if err != nil {
		return nil, err
	}
	c.lost.Store(&lost)
	c.ctx, c.cancel = context.WithCancel(context.Background())
	undo = append(undo, c.cancel)
	if err := c.loadKeys(); err != nil {
		return nil, err
	}

	lns, err := c.listen(ctx)
	if err != nil {
		return nil, err
	}
	undo = append(undo, func() { closeAll(lns) })
	c.lis = newListener(c, lns)

	rlog := newRaftLog(c.log)
	store, snaps, err := c.openStore(rlog)
	if err != nil {
		return nil, err
	}
	c.store = store
	if cfg.storeFault != nil {
		store.Fault = cfg.storeFault
	}
	undo = append(undo, func() { store.Close() })
	c.fsm = newFSM(c.fatal)
	c.fsm.elsewhere = func(s *State) bool {
		n := s.Node(c.id.Node)
		return n != nil && n.Incarnation < c.Incarnation()
	}
	abstains, err := store.Get(raftstore.KeyAbstains)
	if err != nil {
		return nil, err
	}
	if c.raft, err = c.newRaft(snaps, rlog, len(abstains) > 0); err != nil {
		return nil, err
	}
	if made, behind := c.ClockBehind(); behind {
		c.log.Error("the clock of this machine is wrong: it stands before the node's certificate was made, and "+
			"connections to other nodes fail until it is set", "clock", c.now(), "made", made)
	}
	c.startLoops(len(abstains) > 0)
	return c, nil
}

// startLoops accepts connections and starts the loops of the member.
func (c *Cluster) startLoops(abstains bool) {
	c.lis.start()
	c.wg.Go(func() { c.trans.pass(c.ctx.Done()) })
	for _, loop := range []func(){c.observe, c.announce, c.notify, c.govern, c.renewLoop, c.comeBack, c.shareLost,
		c.watchPresence, c.probeMembers, c.followKeys, c.regainKeys} {
		c.wg.Go(loop)
	}
	if abstains {
		c.wg.Go(c.abstain)
	}
}

// listen opens the sync address and the management address.
func (c *Cluster) listen(ctx context.Context) (lns []net.Listener, err error) {
	for i, address := range c.addr.Between() {
		ln, err := (&net.ListenConfig{Control: Unpaced}).Listen(ctx, "tcp", address)
		if err != nil {
			closeAll(lns)
			return nil, fmt.Errorf("%s address: %w", []string{"sync", "management"}[i], err)
		}
		lns = append(lns, ln)
	}
	return lns, nil
}

// loadKeys reads the keys and certificates, and renews the certificate if it is
// due and this node can do so alone.
func (c *Cluster) loadKeys() error {
	var err error
	if c.keys, err = openKeyring(c.cfg.Dir, c.id); err != nil {
		return err
	}
	c.Changes = &Changes{quorum: c, id: c.id, keys: c.keys, now: c.now}
	c.trust = &trust{members: c, id: c.id, keys: c.keys, now: c.now, log: c.log, addr: c.addr, ctx: c.ctx,
		handshakeMax: c.cfg.handshakeMax}
	if c.id.Role != RoleData {
		return nil
	}
	if cr := c.keys.creds.Load(); cr.due(c.now()) || !cr.names(c.addr) {
		auth, err := c.keys.authority()
		if err != nil {
			return err
		}
		return c.renewAlone(auth)
	}
	return nil
}

// A start reads each entry after the newest snapshot three times and applies it twice, and one absence of a node takes
// several entries for each volume. So a snapshot is due after snapshotAfter entries. Raft checks that at random
// intervals, from snapshotLook to twice as long. The log keeps trailingEntries for nodes that are behind.
const (
	snapshotAfter   = 1024
	snapshotLook    = 3 * time.Second
	trailingEntries = 4096
)

func (c *Cluster) newRaft(snaps raft.SnapshotStore, rlog *raftLog, abstains bool) (*raft.Raft, error) {
	self := raftAddress(c.id.Node, c.addr.Control())
	c.layer = newRaftLayer(func(ctx context.Context, n replication.NodeID, addr string) (*tls.Conn, error) {
		return c.dial(ctx, n, addr, protoRaft)
	}, self)
	c.trans = newPromptTransport(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: c.layer, MaxPool: 3, Timeout: raftIOTimeout, Logger: rlog.Named("net"),
		MsgpackUseNewTimeFormat: true,
	}))
	c.trans.stalled = c.store.Stalled
	conf := raft.DefaultConfig()
	conf.LocalID = raftID(c.id.Node)
	conf.HeartbeatTimeout = c.electionTimeout()
	conf.ElectionTimeout = c.electionTimeout()
	if abstains {
		c.trans.abstains.Store(true)
		conf.HeartbeatTimeout = abstainFor
		conf.ElectionTimeout = abstainFor
	}
	conf.LeaderLeaseTimeout = leaseTimeout
	conf.CommitTimeout = commitTimeout
	conf.MaxAppendEntries = maxApplies
	// BatchApplyCh stays off. A command may be left in its buffer when the node stops; its future would never complete,
	// and an enqueue timeout would no longer prove that the command was not sent. The leader groups waiting commands
	// into one write without it too.
	conf.ShutdownOnRemove = false
	conf.SnapshotThreshold, conf.SnapshotInterval, conf.TrailingLogs = snapshotAfter, snapshotLook, trailingEntries
	conf.NoLegacyTelemetry = true
	conf.Logger = rlog
	r, err := raft.NewRaft(conf, c.fsm, c.store, c.store, snaps, c.trans)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("start raft: %w", err), c.trans.Close())
	}
	leads := func(server raft.ServerID, term uint64) (leads bool, removed uint64) {
		f := r.GetConfiguration()
		if !slices.ContainsFunc(f.Configuration().Servers, func(s raft.Server) bool { return s.ID == server }) {
			removed = f.Index()
		}
		return r.State() == raft.Leader && r.CurrentTerm() == term, removed
	}
	c.trans.leads.Store(&leads)
	r.RegisterObserver(raft.NewObserver(c.observations, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.RaftState:
			return true
		}
		return false
	}))
	return r, nil
}

// Close stops the member and waits for all of its goroutines. A leader hands
// leadership over first, so that the others need no election timeout.
func (c *Cluster) Close() error { return c.stop(true) }

// stop is Close. With graceful false it does not hand over leadership, as in a crash.
func (c *Cluster) stop(graceful bool) error {
	if graceful && c.raft.State() == raft.Leader {
		ctx, cancel := context.WithTimeout(c.ctx, time.Second)
		if err := c.handOver(ctx); err != nil {
			c.log.Debug("leadership was not handed over", "err", err)
		}
		cancel()
	}
	if !c.end() {
		c.wg.Wait()
		return nil
	}
	c.cancel()
	// While raft runs it completes every submitted command: with its commit, or with an error when the leader's lease
	// ends.
	c.applies.Wait()
	c.layer.cut()
	c.trans.cut()
	err := c.raft.Shutdown().Error()
	c.lis.close()
	c.layer.accepted.Wait()
	c.pool.close()
	c.wg.Wait()
	return errors.Join(err, c.store.Close(), c.lock.Close())
}

// observe logs each change of leader and wakes the goroutines that wait for one.
func (c *Cluster) observe() {
	var last replication.NodeID
	for {
		select {
		case <-c.observations:
			if l := c.Leader(); l != last {
				last = l
				if l == 0 {
					c.log.Info("no leader", "node", c.id.Name)
				} else {
					c.log.Info("leader elected", "node", c.id.Name, "leader", c.State().NodeName(l))
				}
			}
			c.leaderChange.wake()
		case <-c.ctx.Done():
			return
		}
	}
}

// announce has the quorum raise this node's incarnation. It repeats the command until it succeeds.
func (c *Cluster) announce() {
	told := c.addr
	for {
		ctx, cancel := context.WithTimeout(c.ctx, proposeMax)
		r, err := c.proposeSync(ctx, &state.Start{Node: c.id.Node, Addresses: told, Version: c.cfg.Version})
		cancel()
		if errors.Is(err, ErrRefused) && told.Management != "" {
			// A member that is not upgraded yet could not read the command. The sync address takes every protocol, so
			// the others reach this node there.
			c.log.Warn("the management address is not used: it needs a higher feature level (twinsan upgrade plan), "+
				"then a restart of this node", "address", told.Management, "err", err)
			told.Management = ""
			continue
		}
		switch {
		case err == nil:
			c.incarnation.Store(r.ID)
			close(c.ready)
			return
		case c.ctx.Err() != nil:
			return
		case errors.Is(err, ErrNotFound):
			c.wasRemoved()
			return
		case errors.Is(err, ErrExists), errors.Is(err, ErrInvalid):
			c.fatal(fmt.Errorf("announce the start of this node: %w", err))
			return
		case c.isRefused():
			c.fatal(c.removed()) // keeps the keys: the quorum has not said it
			return
		}
		c.log.Info("waiting for a quorum of the cluster", "err", err)
	}
}

// notify passes new states to OnChange and drops the connections of removed nodes.
func (c *Cluster) notify() {
	ready := c.ready
	var told *State
	for {
		changed := c.fsm.watch()
		c.lis.dropStrangers()
		var look <-chan time.Time
		if s := c.State(); s.Node(c.id.Node) == nil && s.HandedOut(c.id.Node) {
			// This node was removed. The others do not talk to it any more, so it would wait for a quorum for ever. It
			// stops as soon as it has no vote; until then the others may need its vote. A node that was removed while
			// it was down may never learn that its vote is gone, so before it is ready it also stops if there are more
			// than two voters. With one or two voters its vote is needed to change who votes.
			if v := c.Voters(); ready != nil && len(v) > 2 || !slices.Contains(v, c.id.Node) {
				c.wasRemoved()
			} else {
				look = time.After(time.Second)
			}
		}
		if ready == nil && c.cfg.OnChange != nil {
			if s := c.State(); s != told {
				told = s
				c.carryOut(s)
			}
		}
		select {
		case <-changed:
		case <-look:
		case <-ready:
			ready = nil
		case <-c.ctx.Done():
			return
		}
	}
}

// breatherMax bounds the pause after a call of OnChange.
const breatherMax = 20 * time.Millisecond

// carryOut passes a state to OnChange, and then pauses four times as long as that took. OnChange looks at all volumes,
// and the loss or return of a node brings several changes for each of them. Without the pause it would take a whole
// processor meanwhile.
func (c *Cluster) carryOut(s *State) {
	began := time.Now()
	c.cfg.OnChange(s)
	c.carried.Store(s.Index)
	c.carriedChange.wake()
	time.Sleep(min(4*time.Since(began), breatherMax))
}

// Farewell has another node record why this node stops; its own part in raft may be over already. It asks each of the
// others until one succeeds or ctx ends. This node must have stopped serving: Farewell closes its listeners.
func (c *Cluster) Farewell(ctx context.Context, code, text string) error {
	closeAll(c.lis.lns)
	env := state.Envelope{Now: c.now().UTC(), By: c.id.Node}
	rand.Read(env.Request[:])
	data, err := state.EncodeCommand(env, &state.AddEvent{Severity: Error, Code: code,
		Text: text[:min(len(text), state.MaxText)]})
	if err != nil {
		return errorf(ErrInvalid, "%v", err)
	}
	for {
		for _, n := range c.State().Nodes {
			if n.ID == c.id.Node {
				continue
			}
			once, cancel := context.WithTimeout(ctx, time.Second)
			body := binary.BigEndian.AppendUint32(make([]byte, 0, 4+len(data)), timeoutMillis(once))
			_, _, err = c.call(once, n.ID, rpcPropose, append(body, data...))
			cancel()
			if err == nil {
				return nil
			}
		}
		retry := time.NewTimer(retryEvery)
		select {
		case <-retry.C:
		case <-ctx.Done():
			retry.Stop()
			return errors.Join(ctx.Err(), err)
		}
		retry.Stop()
	}
}
