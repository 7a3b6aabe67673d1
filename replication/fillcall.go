package replication

import (
	"errors"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// serve answers one call of an owner on a goroutine of its own. b is the buffer that contains data, or
// nil.
func (f *filling) serve(l *link.Link, h wire.Header, meta, data []byte, b *link.Body) {
	method, epoch := wire.Method(h.Flags), vol.Epoch(h.Epoch)
	attempt := f.attempt.Load() // read here and not on the new goroutine, to keep the order of the link
	f.spawn(func() {
		if err := f.of.allows(epoch, method); err != nil {
			l.ReplyError(h, err)
			return
		}
		if changesReplica(method) {
			f.mu.RLock()
			defer f.mu.RUnlock()
			if f.attempt.Load() != attempt {
				l.ReplyError(h, errSuperseded)
				return
			}
		}
		c := f.of.localCopy()
		if c == nil { // the copy was removed from this node meanwhile
			l.ReplyError(h, link.ErrAbsent)
			return
		}
		if f.mayWait(c, method, data) {
			f.awaitRoom(l, attempt)
		}
		var out, outData []byte
		var err error
		switch method {
		case wire.SyncStart:
			out, outData, err = f.start(meta)
		case wire.SyncCompare, wire.MissedCompare:
			var unread bool
			if method == wire.SyncCompare {
				out, unread, err = f.compareChunk(f.ctx, c, c.Blocks(), meta)
			} else {
				out, unread, err = f.comparePlaces(f.ctx, c, meta)
			}
			if unread && err == nil && c.Meta().SyncFrom != (vol.OpID{}) {
				err = f.compareAll()
			}
		case wire.MissedApply:
			err = f.applyPlaces(f.ctx, c, meta, data)
		case wire.SyncApply:
			out, err = f.apply(f.ctx, c, c.Blocks(), f.id, c.Meta().Inconsistent, meta, data)
		case wire.Clear:
			outData, err = f.clear(c, meta, data)
		case wire.Reclone:
			out, outData, err = f.reclone(c, meta)
		case wire.SyncEnd:
			err = f.end(meta)
		case wire.Changed:
			outData, err = changedList(f.ctx, c, 0)
		case wire.Digests:
			out, err = serveDigests(f.ctx, c, c.Blocks(), meta)
		case wire.StateSum:
			out, err = stateSum(c)
		default:
			out, outData, err = f.serveSnapshots(f.ctx, method, meta, data)
		}
		if errors.Is(err, lsfs.ErrNoSpace) {
			f.outgrown.Store(true)
		}
		if err != nil && !errors.Is(err, link.ErrAgain) {
			f.log.Warn("request of the owner failed", "peer", l.Peer, "method", int(method), "err", err)
		}
		if err != nil {
			l.ReplyError(h, err)
			return
		}
		if b != nil {
			b.Free()
		}
		l.Reply(h, out, outData)
	})
}

// changesReplica returns true if a call changes this node's copy, relying on what the owner saw earlier
// in the same attempt.
func changesReplica(m wire.Method) bool {
	switch m {
	case wire.SyncApply, wire.MissedApply, wire.Clear, wire.Reclone, wire.SyncEnd, wire.SnapDrop, wire.SnapForge,
		wire.SnapApply, wire.SnapMissedApply, wire.SnapSeal:
		return true
	}
	return false
}
