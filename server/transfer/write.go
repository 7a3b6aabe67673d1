package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// Volume is the volume that a Writer fills: a *replication.Volume.
type Volume interface {
	// Submit starts a request; it may stay queued until Kick of the node.
	Submit(r *replication.Request)
}

const (
	// writesMost is how many writes are under way, of Step bytes each. The oldest one is among the last writesMost that
	// have begun; Resume relies on it.
	writesMost = 16
	// unmapStep bounds one unmap, so that it holds up no other request.
	unmapStep = 1 << 30
	// patience is how long a write is repeated while the volume has no owner.
	patience = time.Minute
	pause    = 100 * time.Millisecond
	// farewell is how long a request may take after the end of the call. A request that waits for a quorum may never
	// end by itself, and would keep a node from stopping.
	farewell = 5 * time.Second
	// extentsMost is how many runs of a volume are asked for at once.
	extentsMost = 1024
)

// Writer fills a volume that no host uses. It is used by one goroutine.
type Writer struct {
	ctx    context.Context
	volume Volume
	kick   func()
	hosts  Hosts
	// running has the goroutines of the requests that are under way.
	running sync.WaitGroup

	mu   sync.Mutex
	free sync.Cond
	// under has the requests that are under way, in the order of their offsets. begun counts all requests.
	under []request
	begun int
	err   error
	// worked is for how long requests have been under way since the last rest, up to the moment ended.
	worked time.Duration
	ended  time.Time

	end  uint64
	turn turn
}

// turn is what a Writer has begun since its last rest.
type turn struct {
	requests int
	bytes    uint64
}

// request is one that is under way. number counts from the first one of its Writer.
type request struct {
	offset uint64
	number int
}

// NewWriter returns a Writer. kick starts what Submit has queued. The caller calls Close at the end.
func NewWriter(ctx context.Context, v Volume, kick func(), hosts Hosts) *Writer {
	w := &Writer{ctx: ctx, volume: v, kick: kick, hosts: hosts}
	w.free.L = &w.mu
	return w
}

// Close waits for the requests that are under way, so that none reaches the volume after a host has begun to use it.
// After the end of the call that takes no longer than farewell.
func (w *Writer) Close() { w.running.Wait() }

// Resume returns the offset from which on an earlier Writer may not have written everything. The last content of the
// volume comes from a request, and only the writesMost requests before it can be missing. They have at most tail bytes
// of content, but any distance from each other.
func (w *Writer) Resume(size uint64) (from uint64, err error) {
	const tail = writesMost * (Step + blockBytes) // a step that is not aligned touches one more block
	type run struct{ start, length uint64 }
	var runs []run // the last ones, with at least tail bytes if the volume has as many
	mapped := uint64(0)
	for at := uint64(0); at < size; {
		r := &replication.Request{Op: replication.OpExtents, Off: at, Len: size - at,
			Extents: make([]replication.Extent, 0, extentsMost)}
		if err := w.do(r); err != nil {
			return 0, err
		}
		for _, e := range r.Extents {
			if e.Mapped {
				runs, mapped = append(runs, run{at, e.Bytes}), mapped+e.Bytes
				for mapped-runs[0].length >= tail {
					runs, mapped = runs[1:], mapped-runs[0].length
				}
			}
			at += e.Bytes
		}
	}
	if mapped < tail {
		return 0, nil
	}
	return (runs[0].start + mapped - tail) &^ (Step - 1), nil
}

// Data writes. Offsets rise. The Writer keeps data until the write is done.
func (w *Writer) Data(offset uint64, data []byte) error {
	for len(data) > 0 {
		n := min(len(data), Step)
		if w.hosts.Work() {
			n = min(n, small)
		}
		r := &replication.Request{Op: replication.OpWrite, Off: offset, Len: uint64(n), Data: data[:n]}
		if err := w.begin(offset, uint64(n), func() error { return w.do(r) }); err != nil {
			return err
		}
		offset, data = offset+uint64(n), data[n:]
	}
	return nil
}

// Zeros makes a range read as zeros.
func (w *Writer) Zeros(offset, length uint64) error {
	for length > 0 {
		n := min(length, unmapStep)
		r := &replication.Request{Op: replication.OpUnmap, Off: offset, Len: n}
		if err := w.begin(offset, n, func() error { return w.do(r) }); err != nil {
			return err
		}
		offset, length = offset+n, length-n
	}
	return nil
}

// Copy writes what this Writer has written at another place before.
func (w *Writer) Copy(offset, from, length uint64) error {
	if offset < from || offset-from < length {
		return fmt.Errorf("a copy of %d bytes to %d cannot come from %d", length, offset, from)
	}
	w.wait(func() bool { return len(w.under) == 0 || from+length <= w.under[0].offset })
	for length > 0 {
		n := min(length, Step)
		to, source := offset, from
		if err := w.begin(to, n, func() error {
			data := make([]byte, n)
			if err := w.do(&replication.Request{Op: replication.OpRead, Off: source, Len: n, Data: data}); err != nil {
				return err
			}
			return w.do(&replication.Request{Op: replication.OpWrite, Off: to, Len: n, Data: data})
		}); err != nil {
			return err
		}
		offset, from, length = offset+n, from+n, length-n
	}
	return nil
}

// Done returns the offset before which everything is written.
func (w *Writer) Done() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.under) > 0 {
		return w.under[0].offset
	}
	return w.end
}

// Flush waits for all writes and makes them durable on every copy in sync.
func (w *Writer) Flush() error {
	w.wait(func() bool { return len(w.under) == 0 })
	if err := w.failure(); err != nil {
		return err
	}
	return w.do(&replication.Request{Op: replication.OpFlush})
}

// wait returns when until is true or a request has failed.
func (w *Writer) wait(until func() bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.err == nil && !until() {
		w.free.Wait()
	}
}

func (w *Writer) failure() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.err
}

// yield comes before a request of this length. It leaves time to hosts that are at work: then a turn has small bytes
// or writesMost requests at most, and a rest behind it.
func (w *Writer) yield(length uint64) error {
	w.turn = turn{w.turn.requests + 1, w.turn.bytes + length}
	if w.hosts.Work() {
		if w.turn.requests <= writesMost && w.turn.bytes <= small {
			return nil
		}
		w.wait(func() bool { return len(w.under) == 0 })
	}
	w.mu.Lock()
	worked := w.worked
	w.worked, w.turn = 0, turn{1, length}
	w.mu.Unlock()
	return w.hosts.Rest(w.ctx, worked)
}

// begin runs f beside the others. It returns the error of an earlier one.
func (w *Writer) begin(offset, length uint64, f func() error) error {
	if offset < w.end {
		return fmt.Errorf("offset %d comes behind %d", offset, w.end)
	}
	if err := w.yield(length); err != nil {
		return err
	}
	w.wait(func() bool { return len(w.under) == 0 || w.begun-w.under[0].number < writesMost })
	if err := w.ctx.Err(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return w.err
	}
	w.end = offset + length
	w.under = append(w.under, request{offset, w.begun})
	w.begun++
	w.running.Go(func() {
		began := time.Now()
		err := f()
		w.mu.Lock()
		defer w.mu.Unlock()
		now := time.Now()
		w.worked, w.ended = w.worked+min(now.Sub(began), now.Sub(w.ended)), now
		if err != nil && w.err == nil {
			w.err = fmt.Errorf("write at offset %d: %w", offset, err)
		}
		if err == nil { // a failed one keeps Done from passing it
			w.under = slices.DeleteFunc(w.under, func(r request) bool { return r.offset == offset })
		}
		w.free.Broadcast()
	})
	return nil
}

func (w *Writer) do(r *replication.Request) error { return Ask(w.ctx, w.volume, w.kick, r, patience) }

// Ask carries out a request, and repeats it while the volume changes its owner: for as long as patience, or with 0
// until ctx ends. r has the result.
func Ask(ctx context.Context, v Volume, kick func(), r *replication.Request, patience time.Duration) error {
	for begun := time.Now(); ; {
		if err := ctx.Err(); err != nil {
			return err
		}
		done := make(chan struct{})
		again := *r
		again.Done = func(*replication.Request) { close(done) }
		v.Submit(&again)
		kick()
		select {
		case <-done:
		case <-ctx.Done():
			select {
			case <-done:
			case <-time.After(farewell):
				return ctx.Err()
			}
		}
		if !errors.Is(again.Err, replication.ErrBusy) && !errors.Is(again.Err, replication.ErrUnavailable) ||
			patience > 0 && time.Since(begun) > patience {
			r.Extents, r.State, r.Value = again.Extents, again.State, again.Value
			return again.Err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
