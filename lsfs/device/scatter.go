package device

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// scatterLeast: shorter batches are faster in the ring, where many of them share one system call.
	scatterLeast = 4
	// scatterMost bounds the reads of a batch. Each context counts with so many against fs.aio-max-nr.
	scatterMost = 128
	// scatterBytes bounds the length of each read. The kernel refuses a read that must not wait if it has to split
	// it for the disk.
	scatterBytes = 64 << 10
)

// scatterer performs batches of many short reads: the pages of metadata that a commit needs, or blocks that were
// written at random. The goroutine of a batch gives its reads to the kernel and takes their results itself. In the ring
// each result wakes the thread that submitted it, then the goroutine of completions, then that of the batch.
type scatterer struct {
	life     sync.RWMutex // each batch holds it for reading, close for writing
	contexts aios
}

// scattering is a batch at the scatterer.
type scattering struct {
	pool  otherWays
	reads []*Read
	ended func(aioResult) // the method end, made once
}

// otherWays performs the reads that the kernel refuses. Both methods use the slice for themselves.
type otherWays interface {
	Submit(reads ...*Read)
	// enqueue is Submit past the ring.
	enqueue(reads []*Read)
}

// read performs a batch. It returns false, without effect, if the batch is not of that kind, or no context is free.
// Reads that the kernel does not perform go to the pool, and may still be under way on return.
func (s *scatterer) read(b *scattering) bool {
	if !scattered(b.reads) || !s.life.TryRLock() {
		return false
	}
	defer s.life.RUnlock()
	a := s.contexts.take()
	if a == nil {
		return false
	}
	defer s.contexts.put(a)
	begun := b.begin(a)
	taken := a.submit(begun)
	for _, r := range b.reads[taken:begun] {
		r.Device.(directFile).endRead(r.begun, false)
	}
	b.pool.Submit(b.reads[taken:]...)
	if b.ended == nil {
		b.ended = b.end
	}
	a.wait(b.ended)
	return true
}

// scattered says whether a batch is one for the scatterer.
func scattered(reads []*Read) bool {
	if len(reads) < scatterLeast || scatterMost < len(reads) {
		return false
	}
	for _, r := range reads {
		if f, ok := r.Device.(directFile); !ok || !f.readsDirectly() || scatterBytes < len(r.P) {
			return false
		}
	}
	return true
}

// begin makes a request of each read, up to the first one that its device refuses. It returns their number.
func (b *scattering) begin(a *aio) int {
	now := time.Now()
	for i, r := range b.reads {
		fd, ok := r.Device.(directFile).beginRead(r.P, r.Off)
		if !ok {
			return i
		}
		r.begun = now
		// A disk that hangs has a full queue. To wait there would hide that the reads of other disks have ended.
		a.set(i, aioRead, unix.RWF_NOWAIT, fd, r.P, r.Off)
	}
	return len(b.reads)
}

// end completes a read, or has the pool repeat it. Errors come from there, as with the ring.
func (b *scattering) end(result aioResult) {
	i := result.index
	r, one := b.reads[i], b.reads[i:i+1:i+1]
	whole := result.res == int64(len(r.P))
	r.Device.(directFile).endRead(r.begun, whole)
	switch {
	case whole:
		r.Err = nil
		r.Done(r)
	case result.res == -int64(unix.EAGAIN), result.res == -int64(unix.EOPNOTSUPP): // it would have had to wait
		b.pool.Submit(one...)
	default:
		b.pool.enqueue(one)
	}
}

// close waits for the batches under way, and takes no more.
func (s *scatterer) close() {
	s.life.Lock()
	defer s.life.Unlock()
	s.contexts.close()
}
