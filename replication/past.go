package replication

import (
	"slices"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// extend makes the list of a replica begin earlier than the process (Y11). It takes the list that the last process of
// this node has noted down, or else an empty one that begins some operations ago. Chunks that changed after the end of
// that list are unsure: they are compared. It runs once, after the EPOCH operation opens of a new reign.
func (v *Volume) extend(peer NodeID, a *absence, opens vol.Seq) {
	defer close(a.past)
	if !v.reaches(peer, a, opens) {
		return
	}
	c := v.localCopy()
	if c == nil {
		return
	}
	last := opens - 1
	past := v.node.notes.before(noteKey{v.id, a.replica}, c.Meta().EpochLog, last, &v.node.missedRoom)
	defer past.changed.free()
	var unsure vol.Chunks
	if past.last.Seq < last {
		var err error
		if unsure, err = c.ChangedChunks(v.node.ctx, past.last.Seq); err != nil {
			v.log.Info("a list of missed blocks begins late", "peer", peer, "err", err)
			return
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.missed.away[peer] == a && a.changed.chunks != nil && unsure.Count() <= missedRoom {
		a.begin(past, unsure)
	}
}

// reaches waits until the copy here has an operation and all before it. It returns false if the list ends first.
func (v *Volume) reaches(peer NodeID, a *absence, seq vol.Seq) bool {
	for {
		v.mu.Lock()
		has, ended := v.local >= seq, v.missed.away[peer] != a
		v.mu.Unlock()
		if has || ended || !pause(v.node.ctx, time.Millisecond) {
			return has && !ended
		}
	}
}

// endsIn cuts the list to what the history of this node's copy has, which ends with the operation last. It returns
// false if they have nothing in common. No two operations have the same name, and on every node the same operations
// come before an operation.
func (x *noted) endsIn(history []vol.OpID, last vol.Seq) bool {
	i := slices.IndexFunc(history, func(first vol.OpID) bool { return first.Epoch == x.last.Epoch })
	if i < 0 {
		return false
	}
	if i+1 < len(history) {
		last = min(last, history[i+1].Seq-1)
	}
	x.last.Seq = min(x.last.Seq, last)
	return x.since <= x.last.Seq
}

// begin makes the list begin where past did. unsure are the chunks that have changed since past ended.
func (a *absence) begin(past *noted, unsure vol.Chunks) {
	a.changed.precede(&past.changed, unsure)
	a.since, a.rewrite = past.since, true
}

// precede adds what changed before the set began (Y11). unsure are chunks of which neither set may have all blocks.
func (b *blockSet) precede(past *blockSet, unsure vol.Chunks) {
	b.whole = b.whole.Union(past.whole).Union(unsure)
	for chunk := range b.chunks {
		_, known := past.chunks[chunk]
		if b.whole.Has(chunk) || past.full && !known {
			delete(b.chunks, chunk)
			b.room.Add(1)
		}
	}
	for chunk, blocks := range past.chunks {
		delete(past.chunks, chunk)
		b.room.Add(1)
		set, known := b.chunks[chunk]
		if b.whole.Has(chunk) || !known && !b.takes() {
			continue
		}
		set.join(&blocks)
		b.chunks[chunk] = set
	}
	b.full = b.full || past.full
}
