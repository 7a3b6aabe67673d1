package replication

import (
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// TestFullLink (L7): hosts bring four seconds of writes at once. The copies stay in sync, no command fails, and reads
// of another volume do not wait.
func TestFullLink(t *testing.T) {
	for name, c := range map[string]struct{ atOwner, atOther int }{
		"through the owner":      {64, 0},
		"through the other node": {0, 64},
		"through both":           {32, 32},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const piece, rate, quiet = 256 << 10, 4 << 20, vol.ID(2)
				b := newBench(t)
				b.inVirtualTime()
				b.wire = func(_ NodeID, conn net.Conn) net.Conn { return paced{conn, rate} }
				_, start, _ := b.onDisks(2)
				a, other := b.pairBy(start, 64*piece)
				defer b.stopAll()
				b.mirror(a, quiet, 1<<20)
				epochs, began := b.record().Epoch+b.recordOf(quiet).Epoch, time.Now()
				var hosts sync.WaitGroup
				for i := range c.atOwner + c.atOther {
					n := a
					if i >= c.atOwner {
						n = other
					}
					hosts.Go(func() {
						r := &Request{Op: OpWrite, Off: uint64(i * piece), Len: piece, Data: pattern(uint64(i), piece)}
						if err := n.do(r); err != nil {
							t.Errorf("write %d: %v", i, err)
						}
					})
				}
				hosts.Go(func() {
					for i := range 40 {
						asked := time.Now()
						err := []*testNode{a, other}[i%2].on(quiet, &Request{Op: OpRead, Len: 512, Data: make([]byte, 512)})
						if took := time.Since(asked); err != nil || took > time.Second {
							t.Errorf("read %d took %s: %v", i, took, err)
						}
						time.Sleep(50 * time.Millisecond)
					}
				})
				hosts.Wait()
				if b.record().Epoch+b.recordOf(quiet).Epoch != epochs {
					t.Errorf("a replica was struck: %+v, %+v", b.record(), b.recordOf(quiet))
				}
				if took := time.Since(began); took > 6*time.Second {
					t.Errorf("the writes took %s: some were sent twice", took)
				}
				b.equal()
			})
		})
	}
}

// paced is a connection that takes so many bytes a second.
type paced struct {
	net.Conn
	rate int
}

func (p paced) Write(b []byte) (int, error) {
	time.Sleep(time.Duration(len(b)) * time.Second / time.Duration(p.rate))
	return p.Conn.Write(b)
}
