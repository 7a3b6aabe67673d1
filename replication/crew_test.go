package replication

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// No function waits for another one, some goroutines stay for the next functions, and all end with the crew.
func TestCrew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c crew
		stop := make(chan struct{})
		c.init(stop)
		for _, n := range []int32{3 * crewIdle, 10} {
			var running atomic.Int32
			end := make(chan struct{})
			for range n {
				c.run(func() { running.Add(1); <-end })
			}
			if synctest.Wait(); running.Load() != n || c.idle.Load() != max(crewIdle-n, 0) {
				t.Errorf("%d of %d functions run, %d goroutines are idle", running.Load(), n, c.idle.Load())
			}
			close(end)
			if synctest.Wait(); c.idle.Load() != crewIdle {
				t.Errorf("BOUNDED: %d goroutines are idle after %d functions", c.idle.Load(), n)
			}
		}
		close(stop)
		c.wait()
	})
}

// News from outside may start a function just when the last one has ended, and wait is about to return.
func TestCrewRunsBesideWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range 100 {
			var c crew
			var ran atomic.Bool
			stop, end := make(chan struct{}), make(chan struct{})
			c.init(stop)
			close(stop)
			c.join()
			go c.wait()
			synctest.Wait()
			c.leave()
			c.run(func() { <-end; ran.Store(true) })
			synctest.Wait()
			close(end)
			if c.wait(); !ran.Load() {
				t.Fatal("wait has returned before the function")
			}
		}
	})
}
