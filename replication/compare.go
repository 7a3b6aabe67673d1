package replication

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// Check compares the ordered state and the content of all in-sync replicas with the owner's. The
// content is compared while I/O goes on, each run of chunks under a shared range lock. Check runs on
// the owner; other nodes return ErrNotOwner with the owner's id in the result.
func (v *Volume) Check(ctx context.Context, progress func(done, total int)) (CheckResult, error) {
	v.mu.Lock()
	res := CheckResult{Owner: v.g.Record().Owner}
	active := v.g.Role() == Active
	for _, n := range v.g.Record().InSync {
		if n != v.node.self {
			res.Replicas = append(res.Replicas, CheckReplica{Node: n, Equal: true})
		}
	}
	epoch := v.g.Record().Epoch
	v.mu.Unlock()
	own := v.localCopy()
	if !active || own == nil {
		return res, fmt.Errorf("%w: ask node %d", ErrNotOwner, res.Owner)
	}
	c := &comparison{site: v.node.site(v.id), of: v, epoch: epoch, own: own, res: &res}
	err := c.run(ctx, progress) // fills in res, so it is a statement of its own
	return res, err
}

// comparison is one comparison of a volume's replicas, at the owner.
type comparison struct {
	site
	of    comparedVolume
	epoch vol.Epoch
	own   Copy
	res   *CheckResult
}

// comparedVolume is what a comparison needs of the volume: locks on ranges that must not change meanwhile.
type comparedVolume interface {
	lock(h *hold, r *Request, done <-chan struct{}) error
	unlockRange(h *hold)
}

func (c *comparison) run(ctx context.Context, progress func(done, total int)) error {
	res := c.res
	// Chunks that no copy has ever written are holes in all of them.
	chunks, err := c.own.ChangedChunks(ctx, 0)
	if err != nil {
		return err
	}
	for i := range res.Replicas {
		r := &res.Replicas[i]
		var rep link.Reply
		if rep, r.Err = c.ask(ctx, r.Node, c.epoch, wire.Changed, nil); r.Err != nil {
			r.Equal = false
			continue
		}
		theirs, err := parseChunks(rep.Data, c.own.Blocks())
		if err != nil {
			return err
		}
		chunks = union(chunks, theirs, c.own.Blocks())
	}
	if err := c.state(ctx); err != nil {
		return err
	}
	sum := sha256.New()
	for len(chunks) > 0 {
		if err := ctx.Err(); err != nil {
			return err
		}
		// A run of consecutive chunks is compared under one lock.
		n := 1
		for n < len(chunks) && n < checkChunks && chunks[n] == chunks[0]+uint32(n) {
			n++
		}
		own, err := c.chunks(ctx, chunks[0], uint32(n))
		if err != nil {
			return err
		}
		sum.Write(own)
		chunks = chunks[n:]
		res.Chunks += n
		if progress != nil {
			progress(res.Chunks, res.Chunks+len(chunks))
		}
	}
	if err := c.snapshots(ctx); err != nil {
		return err
	}
	sum.Sum(res.Digest[:0])
	return nil
}

// askLocked is ask for callers that hold a range. Hosts may wait for that range, so askLocked waits no
// longer than the owner does for a replica that counts (M1).
func (c *comparison) askLocked(ctx context.Context, n NodeID, m wire.Method, meta []byte) (link.Reply, error) {
	once, cancel := context.WithTimeout(ctx, c.timing.Stall)
	defer cancel()
	r, err := c.ask(once, n, c.epoch, m, meta)
	if errors.Is(err, link.ErrCancelled) && ctx.Err() == nil {
		err = fmt.Errorf("node %d takes too long to look at its copy", n)
	}
	return r, err
}

// growBeats is how many beacon intervals a node may need to learn that a volume has grown.
const growBeats = 25

// chunks compares a run of chunks. While a volume grows its copies differ at the end, so a difference
// there counts only if it lasts.
func (c *comparison) chunks(ctx context.Context, first, count uint32) (own []byte, err error) {
	for beats := 0; ; beats++ {
		before := slices.Clone(c.res.Replicas)
		own, err := c.once(ctx, first, count)
		if err != nil {
			return nil, err
		}
		differs := false
		for i := range before {
			differs = differs || len(before[i].Different) < len(c.res.Replicas[i].Different)
		}
		if !differs || uint64(first+count)*wire.ChunkBlocks < c.own.Blocks() || beats == growBeats {
			return own, nil
		}
		copy(c.res.Replicas, before)
		if !pause(ctx, c.timing.Beacon) {
			return nil, ctx.Err()
		}
	}
}

func (c *comparison) once(ctx context.Context, first, count uint32) (own []byte, err error) {
	h := &hold{start: vol.BlockNo(first) * wire.ChunkBlocks, end: vol.BlockNo(first+count) * wire.ChunkBlocks}
	if err := c.of.lock(h, nil, ctx.Done()); err != nil {
		return nil, cmp.Or[error](ctx.Err(), ErrNotOwner)
	}
	defer c.of.unlockRange(h)
	if own, err = digestsOf(ctx, c.own, c.own.Blocks(), first, count); err != nil {
		return nil, err
	}
	meta := binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(nil, first), count)
	for i := range c.res.Replicas {
		r := &c.res.Replicas[i]
		if r.Err != nil {
			continue
		}
		rep, err := c.askLocked(ctx, r.Node, wire.Digests, meta)
		if err != nil {
			r.Equal, r.Err = false, err
			continue
		}
		if bytes.Equal(rep.Meta, own) {
			continue
		}
		r.Equal = false
		for k := range count {
			if at := int(k) * 32; len(r.Different) < 64 && (len(rep.Meta) < at+32 ||
				!bytes.Equal(rep.Meta[at:at+32], own[at:at+32])) {
				r.Different = append(r.Different, first+k)
			}
		}
	}
	return own, nil
}

// state compares the ordered state, which cannot change while any block is locked.
func (c *comparison) state(ctx context.Context) error {
	h := &hold{end: 1}
	if err := c.of.lock(h, nil, ctx.Done()); err != nil {
		return cmp.Or[error](ctx.Err(), ErrNotOwner)
	}
	defer c.of.unlockRange(h)
	own, err := stateSum(c.own)
	if err != nil {
		return err
	}
	for i := range c.res.Replicas {
		r := &c.res.Replicas[i]
		if r.Err != nil {
			continue
		}
		rep, err := c.askLocked(ctx, r.Node, wire.StateSum, nil)
		if err != nil {
			r.Equal, r.Err = false, err
		} else if !bytes.Equal(rep.Meta, own) {
			r.Equal, r.State = false, true
		}
	}
	return nil
}

// snapshots compares the snapshots of the other in-sync replicas with ours: the list, and for each
// snapshot the chunks that changed since the one before. So every chunk version in them is compared
// once. Snapshots that are deleted meanwhile are skipped.
func (c *comparison) snapshots(ctx context.Context) error {
	ours := snapshotsOf(c.pool, c.id)
	for i := range c.res.Replicas {
		r := &c.res.Replicas[i]
		if r.Err == nil {
			if err := c.snapshotList(ctx, r); err != nil {
				return err
			}
		}
	}
	since := vol.Seq(0)
	for _, x := range ours {
		chunks, err := x.ChangedChunks(ctx, since)
		if errors.Is(err, lsfs.ErrNoVolume) {
			continue
		}
		if err != nil {
			return err
		}
		chunks = union(chunks, nil, x.Blocks())
		for len(chunks) > 0 {
			run := 1
			for run < len(chunks) && run < checkChunks && chunks[run] == chunks[0]+uint32(run) {
				run++
			}
			own, err := digestsOf(ctx, x, x.Blocks(), chunks[0], uint32(run))
			if errors.Is(err, lsfs.ErrNoVolume) {
				break
			}
			if err != nil {
				return err
			}
			c.digests(ctx, x, chunks[0], uint32(run), own)
			chunks = chunks[run:]
		}
		if c.pool.Snapshot(x.ID()) != nil { // else the next one has the chunks that were left out
			since = x.Point().Seq
		}
	}
	return ctx.Err()
}

// digests compares one run of chunks of a snapshot with the replicas' copies of it.
func (c *comparison) digests(ctx context.Context, x SnapshotCopy, first, count uint32, own []byte) {
	meta := binary.LittleEndian.AppendUint64(nil, uint64(x.ID()))
	meta = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(meta, first), count)
	for i := range c.res.Replicas {
		r := &c.res.Replicas[i]
		if r.Err != nil || slices.Contains(r.Snapshots, x.ID()) {
			continue
		}
		rep, err := c.ask(ctx, r.Node, c.epoch, wire.SnapDigests, meta)
		switch {
		case errors.Is(err, link.ErrAbsent) && c.pool.Snapshot(x.ID()) == nil:
		case errors.Is(err, link.ErrAbsent):
			r.Equal, r.Snapshots = false, append(r.Snapshots, x.ID())
		case err != nil:
			r.Equal, r.Err = false, err
		case !bytes.Equal(rep.Meta, own):
			r.Equal, r.Snapshots = false, append(r.Snapshots, x.ID())
		}
	}
}

// snapshotList compares the list of a replica's snapshots with ours. A snapshot that is being deleted
// disappears from one node a moment earlier than from another, so only a difference that lasts counts.
func (c *comparison) snapshotList(ctx context.Context, r *CheckReplica) error {
	for try := 0; ; try++ {
		differ, err := c.listDifference(ctx, r.Node)
		if err != nil {
			r.Equal, r.Err = false, err
			return ctx.Err()
		}
		if len(differ) == 0 {
			return nil
		}
		if try == 3 {
			r.Equal, r.Snapshots = false, differ
			return nil
		}
		if !pause(ctx, time.Second) {
			return ctx.Err()
		}
	}
}

// listDifference returns the snapshots that only one of the two nodes has. It holds the whole volume,
// so that no snapshot is in flight.
func (c *comparison) listDifference(ctx context.Context, node NodeID) ([]vol.ID, error) {
	h := wholeVolume(false)
	if err := c.of.lock(h, nil, ctx.Done()); err != nil {
		return nil, notOwner(err)
	}
	defer c.of.unlockRange(h)
	rep, err := c.askLocked(ctx, node, wire.SnapList, nil)
	if err != nil {
		return nil, err
	}
	theirs, err := wire.DecodeSnapshots(rep.Data)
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
	slices.Sort(differ)
	return differ, nil
}
