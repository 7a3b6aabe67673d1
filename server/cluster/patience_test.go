package cluster

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A message of raft to a member that is away waits for it, because raft would pause after an error. It fails
// when this node leads no more, or stops.
func TestMessagesWaitForMember(t *testing.T) {
	t.Parallel()
	from := newPromptTransport(must(raft.NewTCPTransport("127.0.0.1:0", nil, 1, 10*time.Second, io.Discard))(t))
	defer from.Close()
	leads := func(_ raft.ServerID, term uint64) (leads bool, removed uint64) { return term == 2, 0 }
	from.leads.Store(&leads)
	at := raft.ServerAddress(freeAddr(t))

	beat := func(term uint64) error {
		return from.AppendEntries("2", at, &raft.AppendEntriesRequest{Term: term}, new(raft.AppendEntriesResponse))
	}
	outcome := make(chan error, 1)
	send := func() {
		outcome <- from.AppendEntries("2", at, &raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 1},
			new(raft.AppendEntriesResponse))
	}
	if beat(2) == nil {
		t.Fatal("a heartbeat reached nobody")
	}
	go send()
	if beat(2) == nil || len(outcome) != 0 {
		t.Fatal("the message did not wait")
	}
	if beat(1) == nil || <-outcome == nil {
		t.Error("the message arrived, or its term had not ended")
	}

	if beat(2) == nil {
		t.Fatal("a heartbeat reached nobody")
	}
	go send()
	to := must(raft.NewTCPTransport(string(at), nil, 1, 10*time.Second, io.Discard))(t)
	defer to.Close()
	stop := make(chan struct{})
	defer close(stop)
	go func() {
		for {
			select {
			case rpc := <-to.Consumer():
				rpc.Respond(&raft.AppendEntriesResponse{Term: 2, Success: true}, nil)
			case <-stop:
				return
			}
		}
	}()
	if err := beat(2); err != nil {
		t.Fatal(err)
	}
	if err := <-outcome; err != nil {
		t.Errorf("the member is back: %v", err)
	}

	// A removed member: the waiting message fails, and the last one waits for some time.
	now := time.Now()
	waits := func(removed bool, at time.Duration) <-chan struct{} {
		from.beat("4", false, removed, now.Add(at))
		return from.absent["4"].back
	}
	before, last := waits(false, 0), waits(true, time.Second)
	<-before
	if waits(true, farewellFor) != last {
		t.Error("the last message did not wait")
	}
	from.beat("4", false, true, now.Add(2*farewellFor))
	<-last

	from.beat("3", false, false, now)
	ended := make(chan struct{})
	go func() { from.awaitMember("3"); close(ended) }()
	from.cut()
	<-ended
}
