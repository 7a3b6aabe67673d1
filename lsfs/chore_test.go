package lsfs

import (
	"sync"
	"testing"
	"testing/synctest"
)

// TestChoreWaiters: callers that wait for a chore sleep during its rounds, and return after two.
func TestChoreWaiters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c chore
		c.init()
		defer c.stopNow()
		c.next()
		var waiters sync.WaitGroup
		for range 2 {
			waiters.Go(func() {
				if err := c.wait(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait() // it does not return while they wake each other
		c.done(nil)
		c.next()
		c.done(nil)
		waiters.Wait()
	})
}
