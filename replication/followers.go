package replication

import (
	"bytes"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/vol"
)

// A replica that is being filled may be mirrorWindow operations behind, or about mirrorBytes if they are long. More
// lets hosts keep more of their rate where the replica's pages are not in RAM, but the resync waits in the same queue.
// So all resyncs of a node share mirrorWindows such windows: more would crowd their chunks out of that queue.
// mirrorStall is how long the replica may make no progress before its resync starts over.
const (
	mirrorWindow  = 256
	mirrorBytes   = 4 << 20
	mirrorWindows = 4
	mirrorStall   = 2 * time.Second
)

// streams notes an operation that was sent to a replica that is being filled, while so many resyncs run. The window
// changes only here: the operation's commit retires what a wider one allows.
func (f *follower) streams(w *work, resyncs int32) {
	f.opBytes += (len(w.buf) - f.opBytes) / 16
	f.resyncs = resyncs
	if w.hasRefs() || w.op.Kind == lsfs.OpClone {
		f.refs = w.op.ID.Seq
	}
}

// window returns how many operations a replica that is being filled may be behind.
func (f *follower) window() vol.Seq {
	ops := mirrorBytes / min(max(f.opBytes, mirrorBytes/mirrorWindow), mirrorBytes)
	return vol.Seq(share(ops, mirrorWindows, f.resyncs))
}

// mirrorsStuck ends the resyncs of replicas that delay initiators without making progress. Called with
// mu.
func (o *ownerState) mirrorsStuck(now Instant, g *reign.Machine, next vol.Seq, log *slog.Logger) {
	for _, f := range o.followers {
		if !f.mirror || f.link == nil || g.NeedsAck(f.id) {
			continue
		}
		slack := f.window()
		if f.joining || f.acked < f.refs || o.awaits == f.link {
			slack = 1 // initiators wait for everything that was sent to it
		}
		if f.acked+slack >= next || f.acked != f.seen {
			f.seen, f.since = f.acked, now
		} else if now > f.since.After(mirrorStall) {
			log.Warn("a replica that is being filled accepts no data; its resync starts over", "peer", f.id)
			f.link = nil
			if s := o.syncing[f.id]; s != nil {
				s.breakOff()
			}
		}
	}
}

func (o *ownerState) follower(id NodeID) *follower {
	for _, f := range o.followers {
		if f.id == id {
			return f
		}
	}
	return nil
}

// trackFollowers keeps one follower for each replica that counts (W4), and for each one being made
// equal.
func (o *ownerState) trackFollowers(g *reign.Machine, self NodeID) {
	maps.DeleteFunc(o.unfinished, func(id NodeID, u *unfinished) bool {
		return !slices.Contains(g.Record().Replicas, Replica{Node: id, ID: u.replica})
	})
	o.followers = slices.DeleteFunc(o.followers, func(f *follower) bool {
		return !g.NeedsAck(f.id) && !f.mirror
	})
	for _, id := range g.Record().InSync {
		if id == self {
			continue
		}
		f := o.follower(id)
		if f == nil {
			o.followers = append(o.followers, &follower{id: id})
		} else {
			f.mirror, f.joining = false, false
		}
	}
}

// resend sends the operations in flight again, from the given number on, and leaves the stream open.
func (o *ownerState) resend(f *follower, l *link.Link, from vol.Seq) {
	f.link = l
	for i := range o.flight.len() {
		if w := o.flight.at(i); w.op.ID.Seq >= from {
			w.queueOn(l)
		}
	}
}

// committed returns the newest operation that has committed. Called with mu, at the owner.
func (o *ownerState) committed(next vol.Seq) vol.Seq {
	if o.flight.len() > 0 {
		return o.flight.at(0).op.ID.Seq - 1
	}
	return next - 1
}

// sequencedState returns the newest ordered state that has a number: from the operations in flight,
// else from the copy. Called with mu.
func (o *ownerState) sequencedState(c Copy) []byte {
	for i := o.flight.len() - 1; i >= 0; i-- {
		if w := o.flight.at(i); w.op.Kind == lsfs.OpState {
			return bytes.Clone(w.op.State)
		}
	}
	return c.Meta().State
}
