package cluster

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
)

// A caller that waits after a change finds that all nodes have carried it out, or learns which has not.
func TestSettle(t *testing.T) {
	t.Parallel()
	l, a, _, _ := full(t)
	var done atomic.Uint64
	block := make(chan struct{}) // closed: b goes on
	release := sync.OnceFunc(func() { close(block) })
	defer release()
	var blocks atomic.Bool
	l.crash("b")
	l.members["b"].cfg.OnChange = func(s *State) {
		if blocks.Load() {
			<-block
		}
		done.Store(s.Index)
	}
	l.ready(l.restart("b"))
	eventually(t, "b follows", func() bool { return done.Load() > 0 })
	ctx := testContext(t)
	follows := func(want error) {
		t.Helper()
		list := a.Settle(ctx)
		for len(list) == 2 && errors.Is(list[1].Err, ErrSilent) && ctx.Err() == nil {
			list = a.Settle(ctx) // the machine is busy
		}
		if len(list) != 2 || list[0].Err != nil || !errors.Is(list[1].Err, want) {
			t.Fatalf("followers: %+v, want %v of b", list, want)
		}
	}
	for range 100 {
		if err := a.AddEvent(ctx, Info, "x", "y"); err != nil {
			t.Fatal(err)
		}
		at := a.State().Index
		follows(nil)
		if got := done.Load(); got < at {
			t.Fatalf("b has carried out entry %d, not %d", got, at)
		}
	}
	blocks.Store(true)
	if err := a.AddEvent(ctx, Info, "x", "y"); err != nil {
		t.Fatal(err)
	}
	follows(ErrBehind)
	blocks.Store(false)
	release()
	follows(nil)
	// Nobody waits for a node that is down.
	l.crash("b")
	follows(ErrDown)
}
