package replication

import (
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// prepare accepts an operation from the owner's stream only in exact order, in the promised epoch,
// whole and intact (W2, W3).
func (v *Volume) prepare(l *link.Link, h wire.Header, meta, data []byte) error {
	if !v.expects(l, h) {
		return nil
	}
	// This goroutine is the only reader of the link, and the link is the only source of operations. So
	// only dropBlocked and freezing can change next meanwhile, and the second check below finds that.
	w, err := v.node.receive(h, meta, data, l.TakeBody())
	if err != nil {
		return err
	}
	w.v, w.from = v, l
	epoch, seq := vol.Epoch(h.Epoch), vol.Seq(h.Seq)
	src := v.node.cloneSource(v, &w.op)
	lockBoth(v, src)
	defer unlockBoth(v, src)
	if v.gone != nil || v.copy.ackTo != l || seq != v.next || epoch < v.g.Promised() {
		v.node.unpin(w)
		v.node.works.put(w)
		return nil
	}
	waits := !v.copy.ready(w, v.id) || v.copy.frozen || len(v.copy.blocked) > 0
	if w.op.Kind == lsfs.OpClone && (src == nil || src != v && !waits && !src.takes(w)) {
		v.node.works.put(w)
		v.log.Warn(noCloneHere)
		v.refuse(l)
		return nil
	}
	if w.op.Kind == lsfs.OpSnapshot && v.copy.partial {
		w.op.Snapshot = 0 // Y7: the content is not whole yet, so the snapshot only takes its number
	}
	v.next++
	v.g.Prove() // the owner continues from here, so this copy lacks nothing (B4)
	if w.missing > 0 {
		l.Queue(wire.AppendNeed(l.Begin(), wire.Header{Volume: h.Volume, Epoch: h.Epoch, Seq: h.Seq}, w.index))
	}
	if waits {
		if src != nil {
			w.sourceNext = src.next
		}
		v.copy.blocked = append(v.copy.blocked, w)
		return nil
	}
	v.appendReplica(w)
	return nil
}

// expects returns true if an operation of the stream on l is the next one for this replica, in an epoch
// that is not over (W2, W3). If not, it tells the owner what the replica expects instead, unless the
// owner need not know.
func (v *Volume) expects(l *link.Link, h wire.Header) bool {
	epoch, seq := vol.Epoch(h.Epoch), vol.Seq(h.Seq)
	v.mu.Lock()
	defer v.mu.Unlock()
	before := v.copy.early
	v.copy.early = early{}
	if v.copy.replica.Load() == nil || v.gone != nil || v.g.Role() == Active || v.g.Role() == Activating ||
		v.g.Role() == Candidate {
		return false // M2: a candidate acknowledges nothing
	}
	if epoch < v.g.Promised() {
		l.Append(wire.Header{Type: wire.Stale, Volume: h.Volume, Epoch: uint64(v.g.Promised()), Seq: h.Seq}, nil, nil)
		return false
	}
	if v.copy.refused == l {
		return false // this replica has refused the stream; the owner strikes it and fills it again
	}
	if v.copy.ackTo != l {
		v.copy.ackTo = l
		v.dropBlocked()
	}
	if seq > v.next {
		v.copy.early = early{l, seq, v.next}
		if before != (early{l, seq - 1, v.next}) { // once for a run: each answer makes the owner send all of it again
			l.Append(wire.Header{Type: wire.Gap, Volume: h.Volume, Epoch: h.Epoch, Seq: uint64(v.next)}, nil, nil)
		}
	}
	return seq == v.next // a lower one is repeated after a lost link
}

// receive makes a work of an operation that another node has sequenced. Its contents are verified and
// its references are pinned. data is in body; if that is nil, data is copied.
func (n *Node) receive(h wire.Header, meta, data []byte, body *link.Body) (*work, error) {
	var w *work
	if body != nil {
		w = n.works.takeWith(body)
	} else {
		w = n.works.take(max(len(data)+blockSize, len(meta)))
		w.buf = append(w.buf[:0], data...)
		data = w.buf
	}
	var err error
	if w.source, err = wire.DecodePrepare(h, meta, data, &w.op); err != nil {
		n.works.put(w)
		return nil, err
	}
	if len(w.op.State) > 0 { // it lies in the link's buffer; the work's own buffer is free
		w.buf = append(w.buf[:0], w.op.State...)
		w.op.State = w.buf
	}
	w.op.Done = n.works.done
	if err := n.resolve(w); err != nil {
		n.unpin(w)
		n.works.put(w)
		return nil, err
	}
	return w, nil
}

// ready returns true if w can be appended when its turn comes: its contents are here, and the copy is
// large enough. The owner may have learned before this node that the volume has grown. Called with mu.
func (c *copyState) ready(w *work, id vol.ID) bool {
	return w.missing == 0 && c.reaches(w.op.Start, w.op.Count) &&
		(w.op.Source != id || c.reaches(w.op.SourceStart, w.op.Count))
}

// reaches returns true if the copy is large enough for a range. Called with mu.
func (c *copyState) reaches(start vol.BlockNo, count uint32) bool {
	x := c.replica.Load()
	return x == nil || start >= lsfs.AnnexStart || uint64(start)+uint64(count) <= x.Blocks()
}

func (v *Volume) appendReplica(w *work) {
	v.open++
	switch w.op.Kind {
	case lsfs.OpEpoch:
		// The operation makes the promise durable (W2). Not earlier: operations that wait may be dropped, and those of
		// the epoch before come again.
		v.g.Promise(w.op.ID.Epoch)
	case lsfs.OpRollback:
		v.copy.frozen = true // until rolledBack
	}
	v.missed.note(&w.op)
	v.node.pool.Append(&w.op)
}

// resolve verifies contents and pins references. It lists in w.index the blocks whose content this node
// does not have.
func (n *Node) resolve(w *work) error {
	w.index = w.index[:0]
	for i := range w.op.Blocks {
		b := &w.op.Blocks[i]
		var pinned lsfs.BID
		switch {
		case b.Encoding == dedup.Zero:
		case b.Data != nil:
			if dedup.Sum(b.Data) != b.Sum { // CHECKED
				return fmt.Errorf("%w: stored block %d of operation %d does not match its sum", wire.ErrFrame, i,
					w.op.ID.Seq)
			}
		default:
			var held bool
			if pinned, held = n.pool.Pin(&b.Fingerprint); !held {
				w.index = append(w.index, uint32(i))
			}
		}
		w.op.Pinned = append(w.op.Pinned, pinned)
	}
	w.missing = len(w.index)
	return nil
}

// content adds the contents that an operation waited for.
func (v *Volume) content(l *link.Link, h wire.Header, meta, data []byte) error {
	index, blocks, err := wire.DecodeContent(meta, append([]byte(nil), data...))
	if err != nil {
		return err
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, w := range v.copy.blocked {
		if w.op.ID.Seq != vol.Seq(h.Seq) || w.from != l {
			continue
		}
		for k, i := range index {
			if int(i) >= len(w.op.Blocks) || blocks[k].Data == nil ||
				blocks[k].Fingerprint != w.op.Blocks[i].Fingerprint {
				return fmt.Errorf("%w: content %d of operation %d is not what was asked for", wire.ErrFrame, i, h.Seq)
			}
			if dedup.Sum(blocks[k].Data) != blocks[k].Sum {
				return fmt.Errorf("%w: content %d of operation %d does not match its sum", wire.ErrFrame, i, h.Seq)
			}
			if w.op.Blocks[i].Data == nil && w.op.Pinned[i] == 0 {
				w.missing--
			}
			w.op.Blocks[i] = blocks[k]
		}
		break
	}
	v.unblock()
	return nil
}

// unblock appends waiting operations, in order, up to the first one that is not ready.
func (v *Volume) unblock() {
	if v.copy.frozen {
		return
	}
	i := 0
	for ; i < len(v.copy.blocked) && v.copy.ready(v.copy.blocked[i], v.id); i++ { // a rollback ends the loop
		if w := v.copy.blocked[i]; w.op.Kind == lsfs.OpClone && w.op.Source != v.id {
			v.node.spawn(v.unblockClone) // the mutex of its source is needed, too
			break
		}
		v.appendReplica(v.copy.blocked[i])
		v.copy.blocked[i] = nil
		if v.copy.frozen {
			i++
			break
		}
	}
	v.copy.blocked = append(v.copy.blocked[:0], v.copy.blocked[i:]...)
}

// dropBlocked drops operations that were received and not appended: the owner sends them again.
func (v *Volume) dropBlocked() {
	if len(v.copy.blocked) > 0 {
		v.next = v.copy.blocked[0].op.ID.Seq
	}
	for i, w := range v.copy.blocked {
		v.node.unpin(w)
		v.node.works.put(w)
		v.copy.blocked[i] = nil
	}
	v.copy.blocked = v.copy.blocked[:0]
}

// lockBoth locks the mutexes of two volumes in the order of their ids; unlockBoth unlocks them. The
// second may be nil or the same as the first.
func lockBoth(a, b *Volume) {
	if b != nil && b.id < a.id {
		b.mu.Lock()
	}
	a.mu.Lock()
	if b != nil && a.id < b.id {
		b.mu.Lock()
	}
}

func unlockBoth(a, b *Volume) {
	a.mu.Unlock()
	if b != nil && a != b {
		b.mu.Unlock()
	}
}

// cloneSource returns the volume that op clones from. It is nil for other operations, and if this node
// does not know the volume.
func (n *Node) cloneSource(v *Volume, op *lsfs.Op) *Volume {
	switch {
	case op.Kind != lsfs.OpClone:
		return nil
	case op.Source == v.id:
		return v
	}
	return n.Volume(op.Source)
}

// takes returns true if the clone w, which another node has sequenced, finds the same content in this
// node's copy of the source v. Called with mu of the source.
func (v *Volume) takes(w *work) bool {
	return v.has(w.source) && v.copy.reaches(w.op.SourceStart, w.op.Count) &&
		(v.g.Role() != Active || v.owner.loans.lends(w.from, w.op.SourceStart, w.op.Count, v.term))
}

// refuse ends the stream on l. The owner then strikes this replica from the in-sync set and fills it,
// or starts over if it was filling it. Called with mu.
func (v *Volume) refuse(l *link.Link) {
	v.copy.refused = l
	l.Append(wire.Header{Type: wire.Gap, Volume: uint64(v.id), Epoch: uint64(v.g.Promised())}, nil, nil)
	if v.gone == nil {
		v.node.spawn(l.Send)
	}
}

// unblockClone appends a clone that waited for operations before it, but only if no operation at all
// has come to its source meanwhile. While this replica counts, the owner keeps the source range
// unchanged; once the replica has been struck, nobody does.
func (v *Volume) unblockClone() {
	v.mu.Lock()
	var src *Volume
	if len(v.copy.blocked) > 0 {
		src = v.node.cloneSource(v, &v.copy.blocked[0].op)
	}
	v.mu.Unlock()
	defer v.node.pool.Kick()
	lockBoth(v, src)
	defer unlockBoth(v, src)
	if v.copy.frozen || v.gone != nil || len(v.copy.blocked) == 0 {
		return
	}
	w := v.copy.blocked[0]
	if !v.copy.ready(w, v.id) || w.op.Kind != lsfs.OpClone || w.op.Source == v.id {
		return
	}
	if src == nil || src.id != w.op.Source || src.g.Role() != Active && src.next != w.sourceNext || !src.takes(w) {
		l := w.from
		v.dropBlocked()
		v.log.Warn(noCloneHere)
		v.refuse(l)
		return
	}
	v.copy.blocked = slices.Delete(v.copy.blocked, 0, 1)
	v.appendReplica(w)
	v.unblock()
}

const noCloneHere = "a clone cannot be made from this node's copy of its source, the replica will be filled again"
