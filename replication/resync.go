package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/reign"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// startResyncs starts one resync for every replica that is not in sync and can be reached. Called with
// mu.
func (v *Volume) startResyncs() {
	if v.g.Role() != Active || v.gone != nil || v.g.Undecided() != nil {
		return
	}
	for _, r := range v.g.Record().Replicas {
		if v.g.Record().Has(r.Node) || v.owner.syncing[r.Node] != nil {
			continue
		}
		l := v.node.linkTo(r.Node)
		if l == nil || v.node.peerSlow(r.Node) {
			continue
		}
		s := newResync(v, r.Node, l, v.g.Record().Epoch)
		s.replica, s.started, s.term, s.sum = r.ID, time.Now(), v.term, &v.node.resyncs.forecast.running
		from := (*v.node.peers.Load())[r.Node].stands(v.id)
		s.queued, s.turn.copies = v.node.now(), len(v.g.Record().InSync)
		s.turn.work = missing(v.g.Record(), from, v.next, v.size.Load()/blockSize)
		s.turn.of, s.turn.from = replicaOf{v.id, r.Node}, from
		if x := v.originAt(r.Node); x != nil && from == 0 {
			s.turn.origin, from = v.node.waitFor(replicaOf{x.Volume(), r.Node}, x.Point().Seq), born.Seq
		} else if p := v.parent(); p != nil && from == 0 {
			s.turn.origin = v.node.waitFor(replicaOf{p.source, r.Node}, born.Seq) // it waits only for a first copy
		}
		s.turn.estimate = func() (int64, error) { return s.estimate(from) }
		s.ctx, s.cancel = context.WithCancel(v.node.ctx)
		v.owner.syncing[r.Node] = &s.resyncState
		v.node.resyncs.add(&s.turn)
		v.node.spawn(s.run)
	}
}

// run is one whole attempt. After a failure, the versions of the chunks show the next attempt what is
// left to do. Within one reign the next attempt skips the finished work (unfinished).
func (s *resync) run() {
	v, n := s.v, s.v.node
	err := n.resyncs.enter(s.ctx, &s.turn)
	if err == nil {
		v.mu.Lock()
		s.started = time.Now()
		v.mu.Unlock()
		s.presume(s.turn.bytes.Load())
		v.policy.mirrors.Add(1)
		err = s.whole()
		v.policy.mirrors.Add(-1)
		s.abandon()
		s.turn.leave(&n.resyncs)
	}
	var setback error
	v.mu.Lock()
	if err != nil {
		setback = s.setback(err)
		s.leave()
	} else {
		delete(v.owner.unfinished, s.peer)
	}
	v.mu.Unlock()
	s.cancel()
	if err != nil {
		s.endStream()
		v.log.Info("resync ended early", "peer", s.peer, "err", cmp.Or(setback, err))
		s.awaitRetry(err, setback)
	}
	v.mu.Lock()
	if err == nil {
		delete(v.owner.failing, s.peer)
	}
	delete(v.owner.syncing, s.peer)
	if f := v.owner.follower(s.peer); f != nil && f.mirror && !v.g.NeedsAck(s.peer) {
		f.mirror, f.joining, f.link = false, false, nil
		v.owner.trackFollowers(v.g, v.node.self)
	}
	v.mu.Unlock()
}

// endStream ends the live stream to a replica that will not get in sync by this attempt, so that hosts
// no longer wait for it.
func (s *resync) endStream() {
	v := s.v
	v.mu.Lock()
	if f := v.owner.follower(s.peer); f != nil && f.mirror && !v.g.NeedsAck(s.peer) {
		f.joining, f.link = false, nil
	}
	v.mu.Unlock()
	v.retire()
}

// whole fills the replica. It switches on the live stream (Y3), copies what differs, then the snapshots, and proposes
// the replica for the in-sync set.
func (s *resync) whole() error {
	v := s.v
	c := v.localCopy()
	if c == nil {
		return link.ErrAbsent
	}
	v.mu.Lock()
	hasOrigin := beganAsOrigin(v.g.Record())
	v.mu.Unlock()
	rep, err := s.call(wire.Promise, nil, nil)
	if err != nil {
		return err
	}
	pos, err := wire.DecodePosition(rep.Meta)
	if err != nil {
		return err
	}
	if ReplicaID(pos.Replica) != s.replica {
		return fmt.Errorf("node %d holds another replica than the recorded one", s.peer)
	}
	m := c.Meta()
	from := common(m.EpochLog, m.Durable, pos.EpochLog, pos.Durable)
	from = since(from, pos.Inconsistent, pos.SyncFrom)
	if from == (vol.OpID{}) && pos.Durable == born && hasOrigin {
		from = born // both copies began as the same snapshot
	}
	theirs, err := s.start(c, from, syncFull)
	if err != nil {
		return err
	}
	if err := s.mirror(c); err != nil {
		return err
	}
	// After a rollback our copy may still be too small, and the chunks beyond its end have to be
	// compared, too.
	if err := v.regrow(s.ctx, c); err != nil {
		return err
	}
	d, err := s.differs(c, &pos, from.Seq, theirs)
	if err != nil {
		return err
	}
	if err := s.transfer(c, from.Seq, d, theirs); err != nil {
		return err
	}
	if err := s.copyForgotten(c); err != nil {
		return err
	}
	if err := s.awaitLost(c); err != nil {
		return err
	}
	if err := s.snapshots(c, true); err != nil {
		return err
	}
	v.owner.mender.givenUp.tellLost()
	if err := s.endRefusals(); err != nil {
		return err
	}
	if _, err := s.call(wire.SyncEnd, append(wire.AppendPosition(nil, &wire.Position{Volume: uint64(v.id)}), syncFull),
		nil); err != nil {
		return err
	}
	if err := s.awaitLease(); err != nil {
		return err
	}
	if err := s.join(); err != nil {
		return err
	}
	for waiting := true; ; {
		v.mu.Lock()
		open, in := v.g.Undecided() != nil, v.g.Record().Has(s.peer)
		v.mu.Unlock()
		if in {
			v.node.cfg.Event(levelInfo, "resync-done",
				fmt.Sprintf("volume %d: node %d is in sync again: %d chunks compared, %d bytes sent in %s", v.id,
					s.peer, s.compared.Load(), s.sent.Load(), time.Since(s.started).Round(time.Millisecond)))
			return nil
		}
		if !open {
			return errors.New("the replica was not taken into the in-sync set")
		}
		if !waiting {
			return s.ctx.Err()
		}
		// The record that takes the replica in also ends this resync, so check the record once more
		// after that.
		waiting = pause(s.ctx, 5*time.Millisecond)
	}
}

// differs returns the work of this attempt: the changes of both copies after the common point (Y1), or the rest of an
// earlier attempt (Y10). from is the common point, and theirs are the replica's changed chunks.
func (s *resync) differs(c Copy, pos *wire.Position, from vol.Seq, theirs vol.Chunks) (d difference, err error) {
	away, theirs := s.absence(pos, from, theirs)
	seen := from
	var unsent []chunkBlocks
	u := s.resumes(pos, from, away)
	if u != nil {
		theirs, unsent, seen = u.chunks, u.listed, u.seen
	}
	fresh, err := s.v.changedSince(s.ctx, c, seen)
	if err != nil {
		return d, err
	}
	if d.chunks = fresh; away != nil {
		s.narrow(&d, away, u != nil)
	}
	d.chunks = existing(d.chunks.Union(theirs), c.Blocks())
	// The replica may have to rebuild pages of its map, and each page leads to two chunks.
	if from == 0 && pos.Durable.Epoch != 0 {
		var pairs vol.Chunks
		for _, r := range d.chunks {
			pairs.Add(r.First&^1, r.End+r.End%2)
		}
		d.chunks = existing(pairs, c.Blocks())
	}
	d.list(unsent)
	s.begins(from, d, away, u)
	return d, nil
}

// transfer makes the replica's copy equal to ours where it may differ since the common point from. The live stream is
// open (Y3). theirs are the replica's changed chunks.
func (s *resync) transfer(c Copy, from vol.Seq, d difference, theirs vol.Chunks) error {
	v := s.v
	var holes vol.Chunks
	var clones cloneList
	if from < s.mirrored { // else their new version would leave no trace (Y1)
		holes = s.takeHoles(&d, c)
		clones = s.takeClones(&d, from, theirs)
	}
	s.unforged = s.missedWork(c, from)
	s.presume(0)
	s.expect(d.work(holes, clones) + s.unforged.sum())
	v.log.Info("resync starts", "peer", s.peer, "from", from, "chunks", d.chunks.Count(), "holes", holes.Count())
	if s.news() {
		text := fmt.Sprintf("volume %d: node %d is filled from operation %d on: ", v.id, s.peer, from) +
			fmt.Sprintf("%d MiB to compare, %d MiB that it missed", d.chunks.Count(), d.listedBlocks()*blockSize>>20)
		if len(holes) > 0 {
			text += fmt.Sprintf(", %d MiB of holes", holes.Count())
		}
		if len(clones) > 0 {
			text += fmt.Sprintf(", %d MiB of clones", clones.chunks().Count())
		}
		v.node.cfg.Event(levelInfo, "resync-started", text)
	}
	left := s.reclone(c, clones) // first: a hole or a missed write may replace a source
	left = left.Union(s.clear(holes, s.mirrored, true))
	again, err := s.sendMissed(origin{source: c}, d.listed)
	if err != nil {
		return err
	}
	again = again.Union(left)
	s.rest.compares(again, c.Blocks())
	s.expect(int64(again.Count()) * chunkBytes)
	chunks := d.chunks.Union(again)
	if from < s.mirrored && v.node.sendMissed.Load() { // as for a list (Y11)
		if err := s.sendScattered(origin{source: c}, c.Blocks(), chunks, &s.rest.toured); err != nil {
			return err
		}
	}
	return s.copyChunks(c, chunks, true)
}

// awaitLease waits until the replica grants this owner a lease (M4). A short resync after a long cut ends before that.
// In the in-sync set, such a replica would hold up all hosts (L1), and take the owner for silent (M2).
func (s *resync) awaitLease() error {
	v := s.v
	for end := v.node.now().After(v.node.timing.Lease); ; {
		now := v.node.now()
		v.mu.Lock()
		grants := v.g.Grants(now, s.peer)
		v.mu.Unlock()
		switch {
		case grants:
			return nil
		case end < now:
			return errNoLease
		case !pause(s.ctx, 5*time.Millisecond):
			return s.ctx.Err()
		}
	}
}

// join proposes the replica for the in-sync set as soon as it has everything (M4). From the start of
// join nothing is acknowledged without the replica, because it may own the volume once the record names
// it (DURABLE). This depends on the stream. Whatever breaks the stream also ends this resync under the
// mutex, so one check under the mutex covers both. While another proposal is undecided, join waits.
func (s *resync) join() error {
	v := s.v
	v.mu.Lock()
	if f := v.owner.follower(s.peer); f != nil {
		f.joining = true
	}
	last := v.next - 1
	v.mu.Unlock()
	inc := Incarnation(0)
	if p := (*v.node.peers.Load())[s.peer]; p != nil {
		inc = Incarnation(p.inc.Load())
	}
	for {
		due, proposed := false, false
		v.event(func(g *reign.Machine) {
			f := v.owner.follower(s.peer)
			level := f != nil && s.ctx.Err() == nil && f.acked >= last
			if due = level && g.Undecided() == nil; due {
				proposed = g.Grow(v.node.now(), s.peer, s.replica, inc)
			}
		})
		switch {
		case proposed:
			return nil
		case due:
			return errors.New("the replica cannot be proposed")
		case !pause(s.ctx, 5*time.Millisecond):
			return s.ctx.Err()
		}
	}
}

// level makes an in-sync replica equal during M3, while no host is served.
func (s *resync) level(c Copy, pos wire.Position, m lsfs.Meta) error {
	s.levels = true
	s.waits(0, true)
	from := common(m.EpochLog, m.Durable, pos.EpochLog, pos.Durable)
	from = since(since(from, false, pos.SyncFrom), false, m.SyncFrom)
	ours, err := c.ChangedChunks(s.ctx, from.Seq)
	if err != nil {
		return err
	}
	mode := byte(syncLevel)
	if replaced(ours, c.Blocks()) {
		mode = syncWhole
	}
	theirs, err := s.start(c, from, mode)
	if err != nil {
		return err
	}
	d := difference{chunks: existing(ours.Union(theirs), c.Blocks())}
	s.v.log.Info("replica has all operations of the owner", "peer", s.peer, "from", from.Seq,
		"ours", m.Durable.Seq, "theirs", pos.Durable.Seq, "chunks", d.chunks.Count())
	left := s.clear(s.takeHoles(&d, c), m.Durable.Seq, false)
	if err := s.copyChunks(c, d.chunks.Union(left), false); err != nil {
		return err
	}
	if err := s.snapshots(c, false); err != nil {
		return err
	}
	s.v.owner.mender.givenUp.tellLost()
	end := wire.Position{Volume: uint64(s.v.id), Durable: m.Durable, EpochLog: m.EpochLog, State: m.State}
	_, err = s.call(wire.SyncEnd, append(wire.AppendPosition(nil, &end), syncLevel), nil)
	return err
}

func (s *resync) start(c Copy, from vol.OpID, mode byte) (vol.Chunks, error) {
	rep, err := s.call(wire.SyncStart, append(wire.AppendOpID(nil, from), mode), nil)
	if err != nil {
		return nil, err
	}
	return parseChunks(rep.Data, c.Blocks())
}

// mirror opens the live stream to the replica at the current number (Y3). It waits until everything
// before that is in our own copy, so that the versions of the chunks include it.
func (s *resync) mirror(c Copy) error {
	v := s.v
	v.mu.Lock()
	for v.local < v.owner.opened { // the position names the newest epoch
		v.mu.Unlock()
		if err := s.stored(); err != nil {
			return err
		}
		v.mu.Lock()
	}
	if v.g.Role() != Active || v.g.Record().Epoch != s.epoch {
		v.mu.Unlock()
		return errors.New("the reign ended")
	}
	pos := wire.Position{Volume: uint64(v.id), Durable: vol.OpID{Epoch: s.epoch, Seq: v.next - 1},
		EpochLog: c.Meta().EpochLog, State: v.owner.sequencedState(c)}
	f := v.owner.follower(s.peer)
	if f == nil {
		f = &follower{id: s.peer}
		v.owner.followers = append(v.owner.followers, f)
	}
	f.mirror, f.ready, f.joining, f.filled, f.acked, f.link = true, false, false, false, v.next-1, s.link
	f.seen, f.since = f.acked, v.node.now()
	s.mirrored = v.next - 1
	// Under the mutex, so that the call is in the stream before the first mirrored operation.
	call := s.link.Start(wire.Header{Volume: uint64(v.id), Epoch: uint64(s.epoch)}, wire.SyncMirror,
		wire.AppendPosition(nil, &pos), nil)
	v.mu.Unlock()
	s.link.Send()
	if _, err := s.link.Wait(call, s.ctx.Done()); err != nil {
		return err
	}
	v.mu.Lock()
	f.ready = true
	v.mu.Unlock()
	return s.stored()
}

func (s *resync) copyChunks(c Copy, chunks vol.Chunks, locked bool) error {
	return s.eachChunk(chunks, func(chunk uint32) error {
		err := s.copyChunk(c, chunk, locked)
		if err == nil && s.rest != nil {
			s.rest.done(chunk)
		}
		if locked && s.lost.add(chunk, err) {
			return nil // copy the other chunks first
		}
		return err
	})
}

// eachChunk calls f for chunks of the copy or of a snapshot, side by side, until one call fails.
func (s *resync) eachChunk(chunks vol.Chunks, f func(chunk uint32) error) error {
	s.compared.Add(int64(chunks.Count()))
	g, ctx := errgroup.WithContext(s.ctx)
	g.SetLimit(quietChunks)
	for chunk := range chunks.All() {
		if ctx.Err() != nil {
			break
		}
		g.Go(func() error { return f(chunk) })
	}
	return cmp.Or(g.Wait(), s.ctx.Err()) // a cancelled ctx leaves chunks that were not copied
}

// endRefusals ends the time in which this owner may refuse writes that need damaged metadata (sole). From
// now on every operation that is sent to the replica is stored here as well, or this store stops.
func (s *resync) endRefusals() error {
	v := s.v
	v.mu.Lock()
	if f := v.owner.follower(s.peer); f != nil {
		f.filled = true
	}
	v.mu.Unlock()
	return s.stored()
}

// awaitLost waits until every chunk with a block that could not be read has been copied (Y8).
func (s *resync) awaitLost(c Copy) error {
	v, q := s.v, &s.v.node.resyncs
	for {
		chunks, blocks := s.lost.take()
		if len(chunks) == 0 {
			return nil
		}
		s.compared.Add(-int64(chunks.Count())) // copyChunks counts them again
		v.owner.mender.givenUp.tellBlocked(fmt.Sprintf(
			"volume %d: node %d cannot come in sync: no copy of blocks (of 4 KiB) can be read "+
				"in %d places: %s; hosts get MEDIUM ERROR there. Overwrite them, and the resync goes on. It also "+
				"goes on if the disk answers again: look at its cable first", v.id, s.peer,
			len(blocks), named(blocks)))
		s.turn.leave(q)
		if !pause(s.ctx, lostAgain) {
			return s.ctx.Err()
		}
		if err := q.enter(s.ctx, &s.turn); err != nil {
			return err
		}
		if err := s.copyChunks(c, chunks, true); err != nil {
			return err
		}
	}
}
