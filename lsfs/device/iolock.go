package device

import "sync"

// IOLock is a mutex that may be held during I/O. Its waiters wait on a condition variable, because tests run in virtual
// time (testing/synctest): time passes there only while all goroutines wait, and waiting for a sync.Mutex does not
// count. With a plain mutex the device's I/O would never end. The zero value is unlocked.
type IOLock struct {
	mu   sync.Mutex
	free sync.Cond
	held bool
}

func (l *IOLock) Lock() {
	l.mu.Lock()
	if l.free.L == nil {
		l.free.L = &l.mu
	}
	for l.held {
		l.free.Wait()
	}
	l.held = true
	l.mu.Unlock()
}

// TryLock takes the lock if it is free, and returns whether it was.
func (l *IOLock) TryLock() (taken bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	taken, l.held = !l.held, true
	return taken
}

func (l *IOLock) Unlock() {
	l.mu.Lock()
	l.held = false
	l.mu.Unlock()
	l.free.Signal()
}
