package cluster

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// promptTransport is raft's transport with four additions. This node can make its own raft stand for election at once,
// by the message with which a leader hands over. While the node abstains (anew.go), its raft gets no messages of
// elections. A member that comes back learns at once what was decided (patience.go). A leader whose disk hangs
// falls silent (awaitDisk).
type promptTransport struct {
	*raft.NetworkTransport
	rpcs     chan raft.RPC
	abstains atomic.Bool
	stalled  func() <-chan struct{} // raftstore.Store.Stalled; nil: there is no store
	// leads says whether this node leads in a term, and where in the log a server was removed (0: it is a member); nil
	// before raft runs.
	leads atomic.Pointer[func(server raft.ServerID, term uint64) (leads bool, removed uint64)]

	mu        sync.Mutex
	pipelines map[*pipeline]struct{}
	over      bool // after cut: no pipeline may be opened, and no message waits
	absent    map[raft.ServerID]*absent
	removed   map[raft.ServerID]uint64 // see standing
}

func newPromptTransport(t *raft.NetworkTransport) *promptTransport {
	return &promptTransport{NetworkTransport: t, rpcs: make(chan raft.RPC), pipelines: map[*pipeline]struct{}{},
		absent: map[raft.ServerID]*absent{}, removed: map[raft.ServerID]uint64{}}
}

// Consumer implements raft.Transport.
func (t *promptTransport) Consumer() <-chan raft.RPC { return t.rpcs }

// pass forwards the messages of other nodes to raft until done is closed.
func (t *promptTransport) pass(done <-chan struct{}) {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if t.abstains.Load() {
				if refusal := refuseElection(rpc.Command); refusal != nil {
					rpc.Respond(refusal, errAbstains)
					continue
				}
			}
			select {
			case t.rpcs <- rpc:
			case <-done:
				return
			}
		case <-done:
			return
		}
	}
}

var errAbstains = errors.New("this node does not vote yet: it is still receiving the log")

// refuseElection returns the refusal of a message that belongs to an election, or nil for other messages.
func refuseElection(command any) any {
	switch command.(type) {
	case *raft.RequestVoteRequest:
		return &raft.RequestVoteResponse{}
	case *raft.RequestPreVoteRequest:
		return &raft.RequestPreVoteResponse{}
	case *raft.TimeoutNowRequest:
		return &raft.TimeoutNowResponse{}
	}
	return nil
}

// awaitDisk holds a leader's message back while a write of its log hangs. raft decides nothing meanwhile, but its
// messages would go on, and keep the other members from electing a leader that can.
func (t *promptTransport) awaitDisk() {
	if t.stalled == nil {
		return
	}
	if done := t.stalled(); done != nil {
		<-done
	}
}

// Pipelines work around a fault of raft 1.8.0. A leader that is deposed while it sends may wait in a pipeline for
// ever, and raft's shutdown then waits too. pipelineDecode ends with the first answer of a later term. Nothing takes
// further answers, so decodeResponses blocks, and with it AppendEntries. Closing the pipeline ends all of them, so this
// member closes its pipelines when it stops.

// pipeline is a pipeline that raft has not closed yet.
type pipeline struct {
	raft.AppendPipeline
	of *promptTransport
}

// AppendEntriesPipeline implements raft.Transport.
func (t *promptTransport) AppendEntriesPipeline(id raft.ServerID,
	target raft.ServerAddress) (raft.AppendPipeline, error) {
	p, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.over {
		return nil, errors.Join(raft.ErrTransportShutdown, p.Close())
	}
	own := &pipeline{p, t}
	t.pipelines[own] = struct{}{}
	return own, nil
}

// AppendEntries implements raft.AppendPipeline.
func (p *pipeline) AppendEntries(m *raft.AppendEntriesRequest,
	answer *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.of.awaitDisk()
	return p.AppendPipeline.AppendEntries(m, answer)
}

// Close implements raft.AppendPipeline.
func (p *pipeline) Close() error {
	p.of.mu.Lock()
	delete(p.of.pipelines, p)
	p.of.mu.Unlock()
	return p.AppendPipeline.Close()
}

// cut closes all pipelines, and lets waiting messages fail. Pipelines that are opened later are closed at once.
func (t *promptTransport) cut() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.over = true
	for p := range t.pipelines {
		_ = p.AppendPipeline.Close() // raft closes it once more
	}
	for id, a := range t.absent {
		close(a.back)
		delete(t.absent, id)
	}
}

// absent is a member that heartbeats do not reach.
type absent struct {
	back    chan struct{} // closed when messages to it go on
	removed time.Time     // when it was found to be no member any more
}
