package device

import (
	"os"
	"runtime"
	"sync"
	"testing"
	"time"
)

// meeting is a device whose reads wait until a number of them are there.
type meeting struct {
	Device
	mu   sync.Mutex
	left int
	met  chan struct{}
}

func (m *meeting) ReadAt([]byte, int64) error {
	m.mu.Lock()
	if m.left--; m.left == 0 {
		close(m.met)
	}
	m.mu.Unlock()
	<-m.met
	return nil
}

// TestIdleReaderIsCountedOnce: reads submitted one by one, faster than an idle
// reader wakes up, each get a reader of their own.
func TestIdleReaderIsCountedOnce(t *testing.T) {
	const readers = 4
	p := NewReadPool(readers)
	defer p.Close()
	var wg sync.WaitGroup
	submit := func(m *meeting, n int) {
		wg.Add(n)
		for range n {
			p.Submit(&Read{Device: m, Done: func(*Read) { wg.Done() }})
		}
	}
	for range 20 {
		submit(&meeting{left: 1, met: make(chan struct{})}, 1)
		wg.Wait()
		for idle := false; !idle; runtime.Gosched() {
			p.mu.Lock()
			idle = p.idle == p.started
			p.mu.Unlock()
		}
		m := &meeting{left: readers, met: make(chan struct{})}
		submit(m, readers)
		select {
		case <-m.met:
		case <-time.After(time.Minute):
			t.Error("reads wait although readers are allowed")
			close(m.met)
		}
		wg.Wait()
	}
}

// pipe is a device whose reads wait until something is written to the pipe.
type pipe struct {
	Device
	from *os.File
}

func (*pipe) readsDirectly() bool                         { return true }
func (p *pipe) beginRead([]byte, int64) (fd int, ok bool) { return int(p.from.Fd()), true }
func (*pipe) endRead(time.Time, bool)                     {}

// TestRingReadsCount: Reading counts the reads that the kernel has not performed yet.
func TestRingReadsCount(t *testing.T) {
	pool := NewReadPool(1)
	defer pool.Close()
	if !pool.Ring() {
		t.Skip("no io_uring here")
	}
	from, to, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	defer to.Close()
	d := Meter(&pipe{from: from})
	var group sync.WaitGroup
	group.Add(1)
	r := &Read{Device: d, P: make([]byte, Align), Done: func(*Read) { group.Done() }}
	pool.Submit(r)
	if yes, number := d.Reading(); !yes || number != 0 {
		t.Errorf("reading %v, %d reads have ended; want one read under way", yes, number)
	}
	if _, err := to.Write(make([]byte, Align)); err != nil {
		t.Fatal(err)
	}
	group.Wait()
	if yes, number := d.Reading(); yes || number != 1 {
		t.Errorf("reading %v, %d reads have ended; want none under way and one ended", yes, number)
	}
}
