package replication

import (
	"sync/atomic"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/vol"
)

// flight is the operations of a volume that are sequenced and not yet committed, in order. Each new one waits for all
// of them, on links and on disks. So the long writes among them are bounded, and the others are postponed (L7).
type flight struct {
	queue
	long floodPart
}

// flood is the long writes that all volumes of a node have in flight, or have forwarded.
type flood struct {
	bytes atomic.Int64
	most  int // see Config.Flood
}

// floodPart is one volume's part of a flood.
type floodPart struct {
	bytes atomic.Int64
	flood *flood
}

func (p *floodPart) add(bytes int) {
	if bytes != 0 {
		p.bytes.Add(int64(bytes))
		p.flood.bytes.Add(int64(bytes))
	}
}

// full says whether the volume should add no more.
func (p *floodPart) full() bool {
	most := int64(p.flood.most)
	return p.bytes.Load()*floodShare >= most && p.flood.bytes.Load() >= most
}

// floodBytes of long writes keep a link of 10 Gbit/s busy, with 10 ms for a round trip and a flush. A volume always has
// one part in floodShare, so that it does not depend on another one whose replica hangs.
const (
	floodBytes = 16 << 20
	floodShare = 16
)

func (f *flight) push(w *work) {
	f.queue.push(w)
	f.long.add(f.longBytes(w))
}

func (f *flight) pop() *work {
	w := f.queue.pop()
	f.long.add(-f.longBytes(w))
	return w
}

// longBytes returns the bytes of a long write that can be postponed, and 0 for any other operation. A write that locks
// its range first cannot be postponed. If it counted, such writes could keep the postponed ones waiting for ever.
func (f *flight) longBytes(w *work) int {
	if len(w.buf) < min(longBytes, f.long.flood.most) || w.ask == nil || w.hold.work == nil {
		return 0
	}
	return len(w.buf)
}

// flooded says whether long writes should wait until others have committed.
func (f *flight) flooded() bool { return f.long.full() }

// backlogged returns a link to a replica on which long writes should wait for their turn, or nil. next is the volume's
// next number. They do not wait for a replica that has everything: only an unanswered operation shows that it is stuck
// (M1, Y6).
func (o *ownerState) backlogged(next vol.Seq) *link.Link {
	for _, f := range o.followers {
		if f.link != nil && f.acked+1 < next && f.link.Backlogged() {
			return f.link
		}
	}
	return nil
}
