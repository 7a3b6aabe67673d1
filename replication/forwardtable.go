package replication

import (
	"sync"

	"github.com/twinsan/twinsan/replication/link"
)

// forwarding is the table of requests that wait for the owner's answer. The lock of a link comes before mu.
type forwarding struct {
	mu     sync.Mutex
	last   uint64
	open   map[uint64]forwarded
	wanted []*settling

	flood flood     // see unanswered
	pool  sync.Pool // of *servedRequest
}

type forwarded struct {
	v     *Volume
	r     *Request
	l     *link.Link
	until Instant // Z3
	long  int     // r.longData
}

// settling waits until some forwarded requests are off the table.
type settling struct {
	left map[uint64]bool
	done chan struct{} // closed when none is left
}

// add puts a request into the table and returns its number.
func (f *forwarding) add(x forwarded) uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open == nil {
		f.open = map[uint64]forwarded{}
	}
	f.last++
	f.open[f.last] = x
	x.v.door.long.count(x.long)
	return f.last
}

// removeLocked removes a request from the table.
func (f *forwarding) removeLocked(id uint64) (x forwarded, found bool) {
	if x, found = f.open[id]; !found {
		return x, false
	}
	delete(f.open, id)
	x.v.door.long.count(-x.long)
	for _, s := range f.wanted {
		if s.left[id] {
			if delete(s.left, id); len(s.left) == 0 {
				close(s.done)
			}
		}
	}
	return x, true
}

// Results of a forwarded request. Part of the wire format, do not change.
const (
	fwdGood       = 0
	fwdMiscompare = 1
	fwdNoSpace    = 2
	fwdMedium     = 3
	fwdBusy       = 4 // nothing took effect; may be repeated
	fwdReadOnly   = 5
	fwdDeleted    = 6
	fwdLost       = 7 // the outcome is not known
	fwdMoved      = 8 // another ordered state is in force; nothing took effect
	fwdStateMoved = 9 // a change of the state was made from another one
	fwdNoClone    = 10
	fwdBegun      = 11 // a part took effect; the whole request may be repeated, but must not be refused
)

// fwdErrors maps results to errors that need no further data.
var fwdErrors = [...]error{
	fwdMiscompare: ErrMiscompare, fwdNoSpace: ErrNoSpace, fwdMedium: ErrMedium, fwdBusy: ErrBusy,
	fwdReadOnly: ErrReadOnly,
	fwdDeleted:  ErrDeleted, fwdMoved: errMoved, fwdStateMoved: ErrStateMoved, fwdNoClone: ErrNoClone,
}

// extentsMax bounds the extents of one answer.
const extentsMax = 8192
