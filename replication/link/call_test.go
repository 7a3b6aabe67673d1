package link

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twinsan/twinsan/replication/wire"
)

// TestLongRepliesWait (BOUNDED): long answers do not pile up on a link whose peer reads nothing.
func TestLongRepliesWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const replies = 8
		here, there := net.Pipe()
		l := New(2, here, noClock, 0)
		defer l.Fail(net.ErrClosed)
		go l.Write()
		var queued atomic.Int32
		for range replies {
			go func() {
				l.ReplyAfterBacklog(wire.Header{}, nil, make([]byte, backlogMax))
				queued.Add(1)
			}()
		}
		if synctest.Wait(); queued.Load() > 2 {
			t.Errorf("%d answers are queued", queued.Load())
		}
		if n, err := io.CopyN(io.Discard, there, replies*backlogMax); err != nil {
			t.Errorf("after %d bytes: %v", n, err)
		}
	})
}
