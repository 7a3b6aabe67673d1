package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// snapshots makes the replica's snapshots equal to the owner's (Y7), once the replica's content is. It
// drops snapshots that only the replica has. It forges the missing snapshots, newest first: going
// back from the volume, each old content is sent once, whatever the replica's index knows.
// Snapshots that both have are not compared: they came from the same stream or were compared when they
// were forged. Forged ones survive an interruption.
//
// live: the stream continues meanwhile, and from SyncWhole on the replica takes the snapshots of the
// stream itself.
func (s *resync) snapshots(c Copy, live bool) error {
	v, n := s.v, s.v.node
	limit := vol.OpID{Epoch: ^vol.Epoch(0)}
	if live {
		var err error
		if limit, err = s.takeStream(); err != nil {
			return err
		}
	}
	// within returns true for snapshots taken before the limit. The replica gets later ones by the
	// stream.
	within := func(p vol.OpID) bool { return !limit.Before(p) }
	ours := slices.DeleteFunc(snapshotsOf(n.pool, v.id), func(x SnapshotCopy) bool { return !within(x.Point()) })
	have, err := s.dropStrangers(ours, within)
	if err != nil {
		return err
	}
	for id := range have {
		s.expect(-s.unforged.take(id))
	}
	defer func() { s.expect(-s.unforged.sum()) }() // of snapshots that are deleted or come by the stream
	missing := 0
	for i, x := range slices.Backward(ours) {
		if have[x.ID()] {
			continue
		}
		missing++
		began := time.Now()
		_, room, _ := n.Peer(s.peer)
		err := (&forgery{s: s, c: c, x: x, live: live, had: limit.Seq}).make(nearest(ours, i, have))
		if err == nil {
			have[x.ID()] = true
			continue
		}
		// The forged part may have filled the pool. If this call fails, the next attempt deletes it.
		_, _ = s.call(wire.SnapDrop, nil, binary.LittleEndian.AppendUint64(nil, uint64(x.ID())))
		if errors.Is(err, lsfs.ErrNoVolume) && n.pool.Snapshot(x.ID()) == nil {
			continue // deleted meanwhile
		}
		if s.ctx.Err() == nil { // else the attempt was ended for another reason
			s.vain = vainWork{snapshot: x.ID(), took: time.Since(began), room: room}
		}
		return fmt.Errorf("snapshot %d: %w", x.ID(), err)
	}
	if missing > 0 {
		v.log.Info("snapshots brought to the replica", "peer", s.peer, "count", missing)
	}
	return nil
}

// nearest returns the snapshots next to snapshot i of ours that the replica has: the one before, and the one behind.
// Either may be nil.
func nearest(ours []SnapshotCopy, i int, have map[vol.ID]bool) (older, younger SnapshotCopy) {
	for j, x := range ours {
		switch {
		case have[x.ID()] && j < i:
			older = x
		case have[x.ID()]:
			return older, x
		}
	}
	return older, nil
}

// takeStream tells the replica that its content is whole. It waits until the replica and our own copy
// have everything that was sequenced before, and returns the last operation of that.
func (s *resync) takeStream() (vol.OpID, error) {
	v := s.v
	v.mu.Lock()
	f := v.owner.follower(s.peer)
	if v.g.Role() != Active || f == nil || f.link != s.link {
		v.mu.Unlock()
		return vol.OpID{}, errors.New("the stream to the replica broke")
	}
	upTo := vol.OpID{Epoch: s.epoch, Seq: v.next - 1}
	// Under the mutex, so that the call is in the stream before the next operation.
	c := s.link.Start(wire.Header{Volume: uint64(v.id), Epoch: uint64(s.epoch)}, wire.SyncWhole, nil, nil)
	v.mu.Unlock()
	s.link.Send()
	if _, err := s.link.Wait(c, s.ctx.Done()); err != nil {
		return vol.OpID{}, err
	}
	for {
		v.mu.Lock()
		f := v.owner.follower(s.peer)
		here, there := v.local >= upTo.Seq, f != nil && f.link == s.link && f.acked >= upTo.Seq
		gone := f == nil || f.link != s.link
		v.mu.Unlock()
		if gone {
			return vol.OpID{}, errors.New("the stream to the replica broke")
		}
		if here && there {
			return upTo, nil
		}
		v.node.Kick()
		if !pause(s.ctx, time.Millisecond) {
			return vol.OpID{}, s.ctx.Err()
		}
	}
}

// dropStrangers makes the replica delete the snapshots that the owner does not have (Y7). It returns
// which of ours the replica has.
func (s *resync) dropStrangers(ours []SnapshotCopy, within func(vol.OpID) bool) (map[vol.ID]bool, error) {
	theirs, err := listedSnapshots(s.call(wire.SnapList, nil, nil))
	if err != nil {
		return nil, err
	}
	points := make(map[vol.ID]vol.OpID, len(ours))
	for _, x := range ours {
		points[x.ID()] = x.Point()
	}
	have := map[vol.ID]bool{}
	var drop []byte
	for _, t := range theirs {
		point, known := points[vol.ID(t.ID)]
		switch {
		case known && point == t.Point:
			have[vol.ID(t.ID)] = true
		case known || within(t.Point):
			drop = binary.LittleEndian.AppendUint64(drop, t.ID)
		}
	}
	if len(drop) > 0 {
		if _, err := s.call(wire.SnapDrop, nil, drop); err != nil {
			return nil, err
		}
		s.v.log.Info("snapshots of another history dropped", "peer", s.peer, "count", len(drop)/8)
	}
	return have, nil
}
