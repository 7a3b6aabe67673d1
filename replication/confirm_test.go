package replication

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"
)

// dam delays everything that arrives on the connections of a node while it is shut.
type dam struct{ sync.RWMutex }

type dammedConn struct {
	net.Conn
	g *dam
}

func (c dammedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.g.RLock()
	defer c.g.RUnlock()
	return n, err
}

// TestStrictReads (R3): nothing that the owner's copy alone says is answered before the
// other replica has spoken, although the lease is valid. Without strict reads all of it is.
func TestStrictReads(t *testing.T) {
	t.Parallel()
	for _, strict := range []bool{false, true} {
		t.Run(fmt.Sprint(strict), func(t *testing.T) {
			b := newBench(t)
			b.timing.Lease, b.timing.Grace, b.timing.Evict, b.timing.Drop = time.Minute, 70*time.Second, time.Minute,
				time.Minute
			var g dam
			b.wire = func(from, _ NodeID, c net.Conn) net.Conn {
				if from == 1 {
					return dammedConn{c, &g}
				}
				return c
			}
			a, _ := b.pair(1 << 20)
			b.createAs(2, 1<<20, 1)
			b.inSyncAs(2, 1, 2)
			b.strict(strict)
			a.write(t, 0, pattern(1, 8192))
			a.read(t, 0, 8192) // now memory has it
			if got := a.Volume(1).TryRead(0, make([]byte, 4096)); got == strict {
				t.Errorf("a read without asking is answered: %t", got)
			}

			type answer struct {
				what      string
				err, want error
			}
			answers := make(chan answer, 10)
			g.Lock()
			open := 0
			ask := func(what string, want error, r Request) {
				open++
				r.Done = func(r *Request) { answers <- answer{what, r.Err, want} }
				a.Volume(1).Submit(&r)
				a.Kick()
			}
			warm, cold := make([]byte, 4096), make([]byte, 8192)
			ask("a read from memory", nil, Request{Op: OpRead, Len: 4096, Data: warm})
			ask("a read with FUA", nil, Request{Op: OpRead, FUA: true, Len: 8192, Data: cold})
			ask("extents", nil, Request{Op: OpExtents, Len: 8192, Extents: make([]Extent, 0, 4)})
			ask("the ordered state", nil, Request{Op: OpReadState})
			ask("a flush", nil, Request{Op: OpFlush})
			ask("a comparison", ErrMiscompare, Request{Op: OpCompareAndWrite, Len: 4096, Data: pattern(2, 8192)})
			ask("a change of another state", ErrStateMoved, Request{Op: OpState, State: StateID{Epoch: 1, Seq: 99},
				Data: []byte("x")})
			open++
			go func() {
				_, err := a.Volume(1).FindSnapshot(t.Context(), 77)
				answers <- answer{"whether there is a snapshot", err, nil}
			}()
			check := func(x answer) {
				if !errors.Is(x.err, x.want) {
					t.Errorf("%s: %v", x.what, x.err)
				}
			}
			if strict {
				select {
				case x := <-answers:
					t.Errorf("%s is answered without the other replica: %v", x.what, x.err)
					open--
				case <-time.After(200 * time.Millisecond):
				}
			} else {
				for ; open > 0; open-- {
					check(<-answers)
				}
			}
			// A clone onto another volume does not even begin.
			cloned := make(chan error, 1)
			go func() {
				cloned <- a.on(2, &Request{Op: OpClone, Len: 8192, Source: 1})
			}()
			if strict {
				time.Sleep(50 * time.Millisecond)
				if s := a.Volume(2).Status(); s.InFlight > 0 {
					t.Error("a clone is made of what nobody has confirmed")
				}
			} else {
				eventually(t, "the clone is on its way", func() bool { return a.Volume(2).Status().InFlight > 0 })
			}
			g.Unlock()
			for ; open > 0; open-- {
				check(<-answers)
			}
			if err := <-cloned; err != nil {
				t.Errorf("the clone: %v", err)
			}
			if want := pattern(1, 8192); !bytes.Equal(warm, want[:4096]) || !bytes.Equal(cold, want) {
				t.Error("the reads returned something else than was written")
			}
		})
	}
}

// strict sets the policy for reads and waits until the owner knows it.
func (b *bench) strict(yes bool) {
	b.t.Helper()
	b.amend(func(r *Record) { r.StrictReads = yes })
	eventually(b.t, "the owner knows the policy", func() bool {
		r := b.record()
		v := b.nodes[r.Owner].Volume(1)
		return v.policy.strict.Load() == yes && v.Status().Epoch == r.Epoch && v.Serving()
	})
}

// TestStrictAlone: an owner that is alone in sync has nobody to ask (L4), and answers from
// memory as ever.
func TestStrictAlone(t *testing.T) {
	b := newBench(t)
	a, c := b.pair(1 << 20)
	b.strict(true)
	a.write(t, 0, pattern(1, 4096))
	a.read(t, 0, 4096) // now memory has it
	b.stop(2, c)
	b.inSync(1)
	eventually(t, "a read without asking", func() bool { return a.Volume(1).TryRead(0, make([]byte, 4096)) })
}

// TestStrictUnanswered: a read that nobody confirms ends, so that its host takes another path.
func TestStrictUnanswered(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	b.timing.Drop = 200 * time.Millisecond
	a, c := b.pair(1 << 20)
	b.strict(true)
	a.write(t, 0, pattern(1, 4096))
	b.court.reach(1, false)
	b.stop(2, c)
	if err := a.do(&Request{Op: OpRead, Len: 4096, Data: make([]byte, 4096)}); err != ErrUnavailable {
		t.Errorf("the read ended with %v", err)
	}
}

// BenchmarkReads measures reads of 4 KiB from memory at the owner, with two nodes in one
// process that talk over TLS on loopback.
func BenchmarkReads(b *testing.B) {
	for _, strict := range []bool{false, true} {
		for _, depth := range []int{1, 32} {
			b.Run(fmt.Sprintf("strict=%t/depth=%d", strict, depth), func(b *testing.B) {
				c := newBench(b)
				c.timing, c.tls = DefaultTiming, mutual(b)
				a, _ := c.pair(8 << 20)
				c.strict(strict)
				v := a.Volume(1)
				data := pattern(1, 8<<20)
				for _, op := range []RequestOp{OpWrite, OpRead} { // now memory has it
					if err := a.do(&Request{Op: op, Len: 8 << 20, Data: data}); err != nil {
						b.Fatal(err)
					}
				}
				free := make(chan *Request, depth)
				for range depth {
					free <- &Request{Op: OpRead, Len: 4096, Data: make([]byte, 4096), Done: func(r *Request) {
						free <- r
					}}
				}
				b.ReportAllocs()
				n := uint64(0)
				for b.Loop() {
					r := <-free
					if r.Err != nil {
						b.Fatal(r.Err)
					}
					n = n*6364136223846793005 + 1442695040888963407
					r.Off = n >> 53 * 4096
					if v.TryRead(r.Off, r.Data) {
						free <- r
						continue
					}
					v.Submit(r)
					if len(free) == 0 { // as a connection does that has no more commands at hand
						a.Kick()
					}
				}
				for range depth {
					a.Kick()
					<-free
				}
			})
		}
	}
}
