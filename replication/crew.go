package replication

import (
	"sync"
	"sync/atomic"
)

// crew runs functions side by side, on goroutines that it uses again. A new goroutine has to grow its stack on the way
// down to a device, which takes a twelfth of the processor time of a read.
type crew struct {
	next chan func()     // to an idle goroutine
	stop <-chan struct{} // ends the idle goroutines
	idle atomic.Int32

	// A WaitGroup would panic if news from outside, such as the end of a peer, started a function during wait.
	mu      sync.Mutex
	members int
	empty   sync.Cond
}

// crewIdle bounds the idle goroutines. It is more than the requests that end together on a busy node.
const crewIdle = 64

func (c *crew) init(stop <-chan struct{}) { c.next, c.stop, c.empty.L = make(chan func()), stop, &c.mu }

// run calls f on another goroutine. It never waits.
func (c *crew) run(f func()) {
	select {
	case c.next <- f:
	default:
		c.join()
		go c.work(f)
	}
}

func (c *crew) work(f func()) {
	defer c.leave()
	for ; f != nil; f = c.await() {
		f()
	}
}

// await returns the next function, or nil if the goroutine should end.
func (c *crew) await() func() {
	defer c.idle.Add(-1)
	if c.idle.Add(1) > crewIdle {
		return nil
	}
	select {
	case f := <-c.next:
		return f
	case <-c.stop:
		return nil
	}
}

// join counts a goroutine as a member of the crew until it calls leave.
func (c *crew) join() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members++
}

func (c *crew) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.members--; c.members == 0 {
		c.empty.Broadcast()
	}
}

// wait returns when all goroutines have ended. The caller has closed stop.
func (c *crew) wait() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.members > 0 {
		c.empty.Wait()
	}
}
