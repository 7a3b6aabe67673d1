package cluster

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/raftstore"
	"github.com/twinsan/twinsan/server/cluster/state"
)

// fileLost in the cluster directory names the nodes that were declared lost when the quorum was recovered. They follow
// another history of the log, so this node never talks to them again and never gives them a vote. To use such a machine
// again, wipe it and let it join as a new node.
//
// The recovering node writes the file and tells the others through the state (Node.Lost). Each of them writes the file
// too: at its next start it may meet a lost node before it has heard of anything else.
const fileLost = "lost.json"

type lostFile struct {
	Version int                  `json:"version"`
	Lost    []replication.NodeID `json:"lost"`
}

const lostVersion = 1

// readLost returns the nodes in fileLost.
func readLost(dir string) ([]replication.NodeID, error) {
	path := filepath.Join(dir, fileLost)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var f lostFile
	if err := json.Unmarshal(b, &f); err != nil || f.Version != lostVersion {
		return nil, fmt.Errorf("%s is damaged, or of a newer version", path)
	}
	return f.Lost, nil
}

// writeLost replaces the file.
func writeLost(dir string, lost []replication.NodeID) error {
	b, err := json.Marshal(lostFile{lostVersion, lost})
	if err != nil {
		return err
	}
	return writeFile(dir, fileLost, append(b, '\n'))
}

// shareLost writes the nodes that the state declares lost into this node's file. Nodes that only the file names are
// recorded in the state.
func (c *Cluster) shareLost() {
	for {
		changed := c.fsm.watch()
		s := c.State()
		all := slices.Clone(*c.lost.Load())
		x := new(state.DeclareLost)
		for _, n := range s.Nodes {
			switch known := slices.Contains(all, n.ID); {
			case n.Lost && !known:
				all = append(all, n.ID)
			case known && !n.Lost:
				x.Nodes = append(x.Nodes, n.ID)
			}
		}
		var err error
		if len(all) > len(*c.lost.Load()) {
			if err = writeLost(c.cfg.Dir, all); err == nil {
				c.lost.Store(&all)
				c.lis.dropStrangers()
			}
		}
		if err == nil && len(x.Nodes) > 0 && c.id.Role == RoleData && s.Cluster.FeatureLevel >= state.NeedsLevel(x) {
			ctx, cancel := context.WithTimeout(c.ctx, proposeMax)
			_, err = c.proposeSync(ctx, x)
			cancel()
		}
		var again <-chan time.Time
		if err != nil && c.ctx.Err() == nil {
			c.log.Info("not all nodes know yet which were declared lost", "err", err)
			again = time.After(time.Second)
		}
		select {
		case <-changed:
		case <-again:
		case <-c.ctx.Done():
			return
		}
	}
}

// Recovery is what a node that is not running knows of its cluster.
type Recovery struct {
	Cluster string
	Node    string // the node itself
	// Index and Term are those of the newest entry of its log. If several nodes are left, recover the one with the
	// highest (Term, Index).
	Index, Term uint64
	Voters      []string
	Lost        []string // the nodes that the caller has declared lost
	State       *State
}

// probeMax bounds an attempt to find out whether another node answers.
const probeMax = 2 * time.Second

// Recover makes the node whose identity lies in dir the only voter of its cluster, after the quorum was lost for good.
// lost names the nodes that will never come back. Decisions that this node has not received are gone, as if they had
// never been made. With dryRun nothing is changed. The node must not run. Recover is refused (ErrRefused) if the voters
// that are not lost are still a majority, if a node that is declared lost answers, and on a witness.
func Recover(dir string, lost []string, dryRun bool, log *slog.Logger) (_ *Recovery, err error) {
	id, err := ReadIdentity(dir)
	if err != nil {
		return nil, err
	}
	if id.Role != RoleData {
		return nil, errorf(ErrRefused, "%s is a witness and holds no data: recover on a data node", id.Name)
	}
	lock, err := LockDir(dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	rlog := newRaftLog(log)
	var broken error
	known := newMemory()
	store, snaps, err := raftstore.Open(filepath.Join(dir, dirRaft), rlog, known, func(err error) { broken = err })
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, broken, store.Close()) }()
	conf := raft.DefaultConfig()
	conf.LocalID = raftID(id.Node)
	conf.Logger = rlog

	_, trans := raft.NewInmemTransport("")
	defer func() { err = errors.Join(err, trans.Close()) }()
	servers, err := raft.GetConfiguration(conf, newFSM(func(error) {}), store, store, snaps, trans)
	if err != nil {
		return nil, fmt.Errorf("read the raft log: %w", err)
	}
	state, err := known.state()
	if err != nil {
		return nil, err
	}
	r := &Recovery{Cluster: id.Cluster, Node: id.Name, Index: known.index, Term: known.term, State: state}
	ids, err := r.judge(id, servers.Servers, lost)
	if err != nil || dryRun {
		return r, err
	}
	addr := raft.ServerAddress("")
	for _, s := range servers.Servers {
		if s.ID == raftID(id.Node) {
			addr = s.Address
		}
	}
	if addr == "" {
		addr = raftAddress(id.Node, id.Addresses.Control())
	}
	old, err := readLost(dir)
	if err != nil {
		return nil, err
	}
	for _, n := range ids {
		if !slices.Contains(old, n) {
			old = append(old, n)
		}
	}
	// Write the names first: after an interruption this node must not be a voter that listens to lost nodes.
	if err := writeLost(dir, old); err != nil {
		return nil, err
	}
	if err := beginHistory(store, id.Node, r, ids); err != nil {
		return nil, fmt.Errorf("write the raft log: %w", err)
	}
	alone := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raftID(id.Node), Address: addr}}}
	if err := raft.RecoverCluster(conf, recovered{newFSM(func(e error) {
		broken = e
	})}, store, store, beyond{snaps}, trans, alone); err != nil {
		return nil, fmt.Errorf("recover the quorum: %w", err)
	}
	return r, nil
}

// The decisions of a recovered node are a new history. The lost nodes may still run somewhere and continue the old one.
// The new history begins with an entry whose term the lost nodes never reach, and a snapshot whose index they never
// reach. So every other node gets the whole state from the recovered node. That includes a node that has followed a
// lost one because it had not heard of the recovery, and a node that has got more entries from the lost ones than the
// recovered node. The epochs of the volumes are raised for the same reason: they show what a copy has taken from an
// owner of the old history (Y1). So are the next ids: the lost nodes have given some that this node has not heard of,
// and pools, targets of backups and other clusters may know volumes and snapshots by them.
const (
	historyTerms   = 1_000_000_000
	historyIndexes = 1_000_000_000
	historyEpochs  = 1_000_000
	historyIDs     = 1_000_000
)

// recovered is the state machine of a node that is being recovered. Its snapshot, which all other nodes get, has the
// raised epochs and ids.
type recovered struct{ *fsm }

func (f recovered) Snapshot() (raft.FSMSnapshot, error) {
	if f.stopped != nil {
		return nil, f.stopped
	}
	s := *f.machine.State.InNewHistory(historyIDs)
	s.Volumes = slices.Clone(s.Volumes)
	for i, v := range s.Volumes {
		s.Volumes[i] = inNewHistory(v)
	}
	s.Trash = slices.Clone(s.Trash)
	for i, t := range s.Trash {
		later := *t
		later.Volume = inNewHistory(t.Volume)
		s.Trash[i] = &later
	}
	return snapshot{&s}, nil
}

func inNewHistory(v *Volume) *Volume {
	if v.Record.Epoch == 1 {
		return v // it was never served
	}
	w := *v
	w.Record.Epoch += historyEpochs
	return &w
}

// beyond raises the index of that snapshot.
type beyond struct{ raft.SnapshotStore }

func (s beyond) Create(v raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64,
	trans raft.Transport) (raft.SnapshotSink, error) {
	return s.SnapshotStore.Create(v, index+historyIndexes, term, conf, confIndex, trans)
}

// beginHistory appends the first entry of the new history.
func beginHistory(store *raftstore.Store, self replication.NodeID, r *Recovery, lost []replication.NodeID) error {
	term, err := store.GetUint64(raftstore.KeyTerm)
	if err != nil {
		return err
	}
	l := &raft.Log{Index: r.Index + 1, Term: max(term, r.Term) + historyTerms, Type: raft.LogNoop}
	if x := (&state.DeclareLost{Nodes: lost}); r.State.Cluster.FeatureLevel >= state.NeedsLevel(x) {
		env := state.Envelope{Now: time.Now().UTC(), By: self}
		rand.Read(env.Request[:])
		l.Type = raft.LogCommand
		if l.Data, err = state.EncodeCommand(env, x); err != nil {
			return err
		}
	}
	if err := store.SetUint64(raftstore.KeyTerm, l.Term); err != nil {
		return err
	}
	if err := store.Set(raftstore.KeyAbstains, nil); err != nil { // no other node is left to learn from
		return err
	}
	return store.StoreLog(l)
}

// LastKnown returns the newest state that the node whose identity lies in dir has stored. The node must not run. The
// cluster may have gone on without it.
func LastKnown(dir string) (_ *State, self replication.NodeID, err error) {
	id, err := ReadIdentity(dir)
	if err != nil {
		return nil, 0, err
	}
	lock, err := LockDir(dir)
	if err != nil {
		return nil, 0, err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	known := newMemory()
	store, _, err := raftstore.Open(filepath.Join(dir, dirRaft), newRaftLog(slog.New(slog.DiscardHandler)), known,
		func(error) {})
	if err != nil {
		return nil, 0, err
	}
	s, err := known.state()
	return s, id.Node, errors.Join(err, store.Close())
}

// judge refuses a recovery that is not needed, or that declares a node lost which answers.
func (r *Recovery) judge(id *Identity, servers []raft.Server, lost []string) (ids []replication.NodeID, err error) {
	for _, name := range lost {
		n := r.State.NodeNamed(name)
		switch {
		case n == nil:
			return nil, errorf(ErrNotFound, "there is no node %s", name)
		case n.ID == id.Node:
			return nil, errorf(ErrInvalid, "%s is this node", name)
		}
		ids = append(ids, n.ID)
		r.Lost = append(r.Lost, name)
		for _, address := range n.Between() {
			if c, err := net.DialTimeout("tcp", address, probeMax); err == nil {
				c.Close()
				return nil, errorf(ErrRefused, "node %s answers at %s: it is not lost", name, address)
			}
		}
	}
	voters, left := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		n := nodeOf(s.ID)
		r.Voters = append(r.Voters, r.State.NodeName(n))
		if !slices.Contains(ids, n) {
			left++
		}
	}
	if left > voters/2 {
		return nil, errorf(ErrRefused, "of the voters %s a majority is not lost: start these nodes instead",
			strings.Join(r.Voters, ", "))
	}
	return ids, nil
}
