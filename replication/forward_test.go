package replication

import (
	"testing"

	"github.com/twinsan/twinsan/replication/link"
)

// A forwarded request whose answer never comes must not be called BUSY when it may
// not happen twice: the initiator would repeat it, and find its own first attempt.
func TestForwardWithoutAnswer(t *testing.T) {
	for _, c := range []struct {
		op    RequestOp
		cause error
		want  error
		onto  uint64 // the clone's source
	}{
		{OpWrite, ErrBusy, ErrBusy, 8192},
		{OpUnmap, ErrBusy, ErrBusy, 8192},
		{OpClone, ErrBusy, ErrBusy, 8192},
		{OpClone, ErrBusy, ErrUnavailable, 4096}, // onto itself
		{OpCompareAndWrite, ErrBusy, ErrUnavailable, 8192},
		{OpState, ErrBusy, ErrUnavailable, 8192},
		{OpWrite, ErrUnavailable, ErrUnavailable, 8192},
		{OpCompareAndWrite, errNeverSent, ErrBusy, 8192},
		{OpState, errNeverSent, ErrBusy, 8192},
		{OpWrite, errNeverSent, ErrBusy, 8192},
	} {
		n := &Node{cfg: Config{Flush: func() {}, Clock: func() Instant { return 0 }}}
		n.inbound.Store(&[]*link.Link{})
		ended := 0
		r := &Request{Op: c.op, Len: 8192, Source: 1, SourceOff: c.onto, Done: func(*Request) { ended++ }}
		n.forwards.open = map[uint64]forwarded{7: {v: &Volume{node: n, id: 1}, r: r}}
		n.endForwards(c.cause, func(*forwarded) bool { return true })
		if ended != 1 || r.Err != c.want || len(n.forwards.open) != 0 {
			t.Errorf("operation %d ended by %v: %d times, %v; want %v", c.op, c.cause, ended, r.Err, c.want)
		}
	}
}

// TestRequestUsedAgain (Z5): the device server uses a request for one command after the other. Each command may wait
// for an owner as long as the first.
func TestRequestUsedAgain(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	a, c := b.start(1), b.start(2)
	b.createAs(1, 1<<20, 2)
	b.inSync(1, 2)
	done := make(chan error, 1)
	r := &Request{Op: OpWrite, Len: blockSize, Data: pattern(1, blockSize), Done: func(r *Request) { done <- r.Err }}
	a.Volume(1).Submit(r)
	a.Kick()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	r.expires -= Instant(2 * a.timing.Drop) // so much time passes

	b.court.reach(1, false) // nobody takes over for now
	b.stop(2, c)
	eventually(t, "the link ends", func() bool { return a.linkTo(2) == nil })
	a.Volume(1).Submit(r)
	for range 2 {
		last := a.start.ticked.Load()
		eventually(t, "a tick", func() bool { return a.start.ticked.Load() != last })
	}
	b.court.reach(1, true)
	if err := <-done; err != nil {
		t.Error(err)
	}
}
