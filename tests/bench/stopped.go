package main

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// stopLeast is the shortest time without a processor that counts as a stop by the machine's host.
const stopLeast = 2 * time.Millisecond

// stoppedDuring keeps all processors busy while work runs, and returns for how long the machine's host did not run
// them, in all. A host that counts the work of a virtual disk as the guest's takes that time from the processors.
// work must need little processor time itself.
func stoppedDuring(work func()) time.Duration {
	n := runtime.NumCPU()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2 * n)) // so that work does not wait for the runtime
	var over atomic.Bool
	var stopped atomic.Int64
	var all sync.WaitGroup
	for range n {
		all.Go(func() {
			for last := time.Now(); !over.Load(); {
				now := time.Now()
				if gap := now.Sub(last); stopLeast <= gap {
					stopped.Add(int64(gap))
				}
				last = now
			}
		})
	}
	work()
	over.Store(true)
	all.Wait()
	return time.Duration(stopped.Load())
}
