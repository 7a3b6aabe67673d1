package arrival

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// Replicated is the volume below: a *replication.Volume.
type Replicated interface {
	TryRead(off uint64, dst []byte) bool
	Submit(r *replication.Request)
	// Dropped and SubmitSince are for requests that were held back.
	Dropped() uint64
	SubmitSince(r *replication.Request, dropped uint64)
	ID() vol.ID
	Watch(f func(id replication.StateID, value []byte, live bool))
	SizeBytes() uint64
}

// Node is what a Volume needs of its node.
type Node struct {
	Kick func() // starts what Submit has queued
	Send func() // sends the answers of requests that were completed
	// Ctx ends when the node closes. Group has the goroutines that wait for content; the node waits for them.
	Ctx   context.Context
	Group *sync.WaitGroup
}

// Volume is a volume whose content is still coming, as hosts see it through one node. It has the methods that the
// device server needs.
type Volume struct {
	volume Replicated
	node   Node
	mark   Mark
	source *source
	// replaced: the device server has the volume below instead.
	replaced atomic.Bool
}

// NewVolume returns a Volume. open opens the backup; tell is told when content cannot be read for long (err), and when
// it can be read again (nil).
func NewVolume(v Replicated, n Node, mark Mark, open func(context.Context) (Content, error), tell func(error)) *Volume {
	return &Volume{volume: v, node: n, mark: mark,
		source: newSource(&Filler{v, n.Kick, mark}, v.SizeBytes, n, open, tell)}
}

// Replace has to be called before the device server gets the volume below: that goes on with the same watch.
func (v *Volume) Replace() { v.replaced.Store(true) }

// Watch is that of the volume below.
func (v *Volume) Watch(f func(id replication.StateID, value []byte, live bool)) {
	if f != nil || !v.replaced.Load() {
		v.volume.Watch(f)
	}
}

// SizeBytes is the capacity.
func (v *Volume) SizeBytes() uint64 { return v.volume.SizeBytes() }

// ID names no volume that replication knows: a clone of marks by reference must not happen, and the device server
// copies the content instead.
func (v *Volume) ID() vol.ID { return v.volume.ID() | 1<<63 }

// TryRead is that of the volume below, for content that has come.
func (v *Volume) TryRead(off uint64, dst []byte) bool {
	return v.volume.TryRead(off, dst) && !v.mark.in(off, dst)
}

// Submit starts a request. It waits for content that has not come, if the request needs it.
func (v *Volume) Submit(r *replication.Request) {
	switch {
	case r.Off >= replication.AnnexOff:
		v.volume.Submit(r)
	case r.Op == replication.OpRead:
		v.read(r, &wait{begun: time.Now(), given: r.Abandoned})
	default:
		v.change(r)
	}
}

// read reads from the volume below, and again when what was missing has come.
func (v *Volume) read(r *replication.Request, w *wait) {
	again := *r
	if r.Recheck != nil {
		again.Recheck = func(x *replication.Request) error { // the device server finds its task by the address of r
			err := r.Recheck(r)
			x.State = r.State
			return err
		}
	}
	again.Done = func(x *replication.Request) {
		if x.Err != nil || !v.mark.in(r.Off, r.Data) || w.fill(&v.mark, r.Off, r.Data) {
			r.Err, r.Bad, r.State = x.Err, x.Bad, x.State
			r.Done(r)
			return
		}
		v.node.Group.Go(func() {
			if bad, err := v.source.await(w, r.Off, v.mark.pieces(r.Off, r.Data, true)); err != nil {
				v.fail(r, bad, err)
				return
			}
			v.read(r, w)
			v.node.Kick()
		})
	}
	v.volume.Submit(&again)
}

func (v *Volume) fail(r *replication.Request, bad uint64, err error) {
	r.Err, r.Bad = err, bad
	r.Done(r)
	v.node.Send()
}

// change passes a request on when the blocks have come that it changes only in part, or compares.
func (v *Volume) change(r *replication.Request) {
	dropped, needs := v.volume.Dropped(), needed(r)
	if v.here(needs) {
		v.volume.SubmitSince(r, dropped)
		return
	}
	if r.Borrowed {
		r.Data, r.Borrowed = bytes.Clone(r.Data), false
	}
	v.node.Group.Go(func() {
		w := &wait{begun: time.Now(), given: r.Abandoned, store: true}
		for _, n := range needs {
			if bad, err := v.bring(w, n); err == errSilent {
				return // the volume below would not have answered r either
			} else if err != nil {
				v.fail(r, bad, err)
				return
			}
		}
		v.volume.SubmitSince(r, dropped)
		v.node.Kick()
	})
}

// span is a range of whole blocks.
type span struct{ start, end uint64 }

// needed returns the blocks whose content decides what r does: one or two ranges, or none.
func needed(r *replication.Request) []span {
	start, end := r.Off&^(blockBytes-1), r.Off+r.Len
	switch r.Op {
	case replication.OpCompareAndWrite:
		return []span{{start, roundUp(r.Off + uint64(len(r.Data)/2))}}
	case replication.OpOrWrite:
		return []span{{start, roundUp(end)}}
	case replication.OpWrite, replication.OpUnmap, replication.OpWriteSame:
		var list []span
		if r.Off%blockBytes != 0 {
			list = append(list, span{start, start + blockBytes})
		}
		if last := end &^ (blockBytes - 1); end%blockBytes != 0 && (len(list) == 0 || last != start) {
			list = append(list, span{last, last + blockBytes})
		}
		return list
	}
	return nil
}

// hereMost is how much is looked at on the caller's goroutine.
const hereMost = 64 << 10

// here returns whether blocks are in memory, and have come.
func (v *Volume) here(list []span) bool {
	for _, n := range list {
		if hereMost < n.end-n.start {
			return false
		}
		if !v.TryRead(n.start, make([]byte, n.end-n.start)) {
			return false
		}
	}
	return true
}

// farewell is how long a request waits for the volume below after the node has begun to close.
const farewell = 2 * time.Second

// errSilent: a closed node answers no request, and hosts repeat theirs through another one.
var errSilent = errors.New("the node has closed")

// bring returns when blocks have come.
func (v *Volume) bring(w *wait, n span) (bad uint64, err error) {
	data, done := make([]byte, n.end-n.start), make(chan struct{})
	r := &replication.Request{Op: replication.OpRead, Off: n.start, Len: uint64(len(data)), Data: data,
		Abandoned: w.given, Done: func(*replication.Request) { close(done) }}
	v.read(r, w)
	v.node.Kick()
	select {
	case <-done:
		return r.Bad, r.Err
	case <-v.node.Ctx.Done():
	}
	select {
	case <-done:
		return r.Bad, r.Err
	case <-time.After(farewell):
		return 0, errSilent
	}
}
