package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/vol"
)

// Changes has the operations of administrators on the state, and the queries that they need. Each change checks its
// input, seals the secrets and has one command committed. Of a running member it uses only the fields below.
type Changes struct {
	quorum
	id   *Identity
	keys *keyring
	now  func() time.Time
}

// quorum commits commands. A Cluster implements it; in tests also a state machine alone.
type quorum interface {
	// State is the newest state that is known here.
	State() *State
	// Sync returns a state that holds everything that was committed before the call.
	Sync(ctx context.Context) (*State, error)
	// proposeSync commits a command. State shows its effect afterwards; a refusal is an error.
	proposeSync(ctx context.Context, cmd state.Command) (state.Result, error)
	// proposeOnce is like proposeSync, but commits only the first command with the same request id. now is the time
	// of the command.
	proposeOnce(ctx context.Context, request string, now time.Time, cmd state.Command) (state.Result, error)
}

// requestFor joins a client's request id with the name and the sources of the new object, so that a reused id does not
// return a different object. Without an id every call is a new request.
func requestFor(id, name string, sources ...vol.ID) string {
	return fmt.Sprintf("%q %q %d", cmp.Or(id, rand.Text()), name, sources)
}
