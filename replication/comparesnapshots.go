package replication

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// snapshots compares the snapshots of the other in-sync replicas with ours. For each snapshot it compares the chunks
// that changed since the one before, so every chunk version once. A snapshot that a node lacks or is deleting is
// skipped: the lists, which are compared last, decide whether that is a difference.
func (c *comparison) snapshots(ctx context.Context) error {
	since := vol.Seq(0)
	for _, x := range snapshotsOf(c.pool, c.id) {
		whole, err := c.snapshot(ctx, x, since)
		if err != nil && !errors.Is(err, lsfs.ErrNoVolume) {
			return err
		}
		if whole { // else the next one has the chunks that were left out
			since = x.Point().Seq
		}
	}
	for i := range c.res.Replicas {
		if r := &c.res.Replicas[i]; r.Err == nil {
			c.snapshotList(ctx, r)
		}
	}
	return ctx.Err()
}

// snapshot compares the chunks of a snapshot that changed after since. whole: every node had it to the end.
func (c *comparison) snapshot(ctx context.Context, x SnapshotCopy, since vol.Seq) (whole bool, err error) {
	chunks, err := x.ChangedChunks(ctx, since)
	if err != nil {
		return false, err
	}
	whole = true
	for first, count := range checkRuns(c.withoutHoles(ctx, x.ID(), x, chunks)) {
		own, err := digestsOf(ctx, x, x.Blocks(), first, count)
		if err != nil {
			return false, err
		}
		whole = c.digests(ctx, x, first, count, own) && whole
	}
	return whole, nil
}

// digests compares one run of chunks of a snapshot with the replicas' copies of it. It returns false if a replica does
// not have the snapshot.
func (c *comparison) digests(ctx context.Context, x SnapshotCopy, first, count uint32, own []byte) (everywhere bool) {
	meta := binary.LittleEndian.AppendUint64(nil, uint64(x.ID()))
	meta = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(meta, first), count)
	everywhere = true
	for i := range c.res.Replicas {
		r := &c.res.Replicas[i]
		if r.Err != nil || slices.Contains(r.Snapshots, x.ID()) {
			continue
		}
		rep, err := c.ask(ctx, r.Node, c.epoch, wire.SnapDigests, meta)
		equal := bytes.Equal(rep.Meta, own)
		if err == nil && !equal {
			equal, err = c.equalButForSize(ctx, r.Node, x, first, count, own, rep.Meta)
		}
		switch {
		case errors.Is(err, link.ErrAbsent), errors.Is(err, lsfs.ErrNoVolume):
			everywhere = false
		case err != nil:
			r.Equal, r.Err = false, err
		case !equal:
			r.Equal, r.Snapshots = false, append(r.Snapshots, x.ID())
		}
	}
	return everywhere
}

// equalButForSize says whether two copies of a snapshot differ, in a run of chunks, only by holes at the end of the
// longer one. A volume grows outside its stream, so one node may grow before it takes a snapshot, and another after.
func (c *comparison) equalButForSize(ctx context.Context, node NodeID, x SnapshotCopy, first, count uint32,
	own, theirs []byte) (bool, error) {
	list, err := listedSnapshots(c.ask(ctx, node, c.epoch, wire.SnapList, nil))
	if err != nil {
		return false, err
	}
	i := slices.IndexFunc(list, func(s wire.SnapshotBody) bool { return vol.ID(s.ID) == x.ID() })
	if i < 0 {
		return false, link.ErrAbsent
	}
	common := beginning{x, vol.BlockNo(min(x.Blocks(), list[i].Blocks))}
	asOwn, err := digestsOf(ctx, common, x.Blocks(), first, count)
	if err != nil {
		return false, err
	}
	asTheirs, err := digestsOf(ctx, common, list[i].Blocks, first, count)
	return bytes.Equal(asOwn, own) && bytes.Equal(asTheirs, theirs), err
}

// beginning is the blocks of a snapshot before end, followed by holes.
type beginning struct {
	of  SnapshotCopy
	end vol.BlockNo
}

func (b beginning) Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error {
	clear(dst)
	if b.end <= start {
		return nil
	}
	return b.of.Fingerprints(ctx, start, dst[:min(len(dst), int(b.end-start))])
}

// listLooks is how often the lists of snapshots are compared, a second apart, before a difference counts.
const listLooks = 4

// snapshotList compares the list of a replica's snapshots with ours. A snapshot that is being deleted
// disappears from one node a moment earlier than from another, so only a snapshot that differs each time counts.
func (c *comparison) snapshotList(ctx context.Context, r *CheckReplica) {
	lasting, err := c.listDifference(ctx, r.Node)
	for look := 1; look < listLooks && len(lasting) > 0 && pause(ctx, time.Second); look++ {
		var differ []vol.ID
		differ, err = c.listDifference(ctx, r.Node)
		lasting = slices.DeleteFunc(lasting, func(id vol.ID) bool { return !slices.Contains(differ, id) })
	}
	r.Snapshots = slices.Compact(slices.Sorted(slices.Values(append(r.Snapshots, lasting...))))
	r.Equal, r.Err = r.Equal && len(lasting) == 0 && err == nil, err
}

// listDifference returns the snapshots that only one of the two nodes has. It holds the whole volume,
// so that no snapshot is in flight.
func (c *comparison) listDifference(ctx context.Context, node NodeID) ([]vol.ID, error) {
	h := wholeVolume(false)
	if err := c.of.lock(h, nil, ctx.Done()); err != nil {
		return nil, notOwner(err)
	}
	defer c.of.unlockRange(h)
	theirs, err := listedSnapshots(c.askLocked(ctx, node, wire.SnapList, nil))
	if err != nil {
		return nil, err
	}
	points := map[vol.ID]vol.OpID{}
	for _, x := range snapshotsOf(c.pool, c.id) {
		points[x.ID()] = x.Point()
	}
	var differ []vol.ID
	for _, t := range theirs {
		id := vol.ID(t.ID)
		if p, ok := points[id]; !ok || p != t.Point {
			differ = append(differ, id)
		}
		delete(points, id)
	}
	for id := range points {
		differ = append(differ, id)
	}
	return differ, nil
}

// listedSnapshots decodes the result of a call of SnapList.
func listedSnapshots(rep link.Reply, err error) ([]wire.SnapshotBody, error) {
	if err != nil {
		return nil, err
	}
	return wire.DecodeSnapshots(rep.Data)
}
