package replication

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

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
	epoch, term := v.g.Record().Epoch, v.term
	v.mu.Unlock()
	own := v.localCopy()
	if !active || own == nil {
		return res, fmt.Errorf("%w: ask node %d", ErrNotOwner, res.Owner)
	}
	c := &comparison{site: v.node.site(v.id), of: v, epoch: epoch, own: own, res: &res, patience: sizeBeats}
	err := c.run(ctx, progress)
	for i, r := range res.Replicas {
		if !r.Equal && !v.reignsIn(epoch, term) {
			res.Replicas[i] = CheckReplica{Node: r.Node, Err: errRecordChanged}
		}
	}
	return res, err
}

// errRecordChanged replaces the differences that a check has found: writes go on without a replica that was struck.
var errRecordChanged = errors.New("the owner or the copies in sync have changed during the check: repeat it")

// reignsIn returns true if this node still owns the volume in an epoch.
func (v *Volume) reignsIn(epoch vol.Epoch, term uint64) bool {
	if v.vouched(term) != nil {
		return false
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.g.Record().Epoch == epoch
}

// comparison is one comparison of a volume's replicas, at the owner.
type comparison struct {
	site
	of    comparedVolume
	epoch vol.Epoch
	own   Copy
	res   *CheckResult

	patience int // beats for which the next difference may be one of size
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
		chunks = chunks.Union(theirs)
	}
	chunks = c.withoutHoles(ctx, c.id, c.own, chunks)
	if err := c.state(ctx); err != nil {
		return err
	}
	sum, total := sha256.New(), chunks.Count()
	for first, count := range checkRuns(chunks) {
		if err := ctx.Err(); err != nil {
			return err
		}
		own, err := c.chunks(ctx, first, count)
		if err != nil {
			return err
		}
		sum.Write(own)
		if res.Chunks += int(count); progress != nil {
			progress(res.Chunks, total)
		}
	}
	if err := c.snapshots(ctx); err != nil {
		return err
	}
	sum.Sum(res.Digest[:0])
	return nil
}

// checkRuns yields the runs of consecutive chunks that are compared together: the first one, and how many.
func checkRuns(chunks vol.Chunks) iter.Seq2[uint32, uint32] {
	return func(yield func(first, count uint32) bool) {
		for _, r := range chunks {
			for first := r.First; first < r.End; first += checkChunks {
				if !yield(first, min(r.End-first, checkChunks)) {
					return
				}
			}
		}
	}
}

// withoutHoles removes the chunks that are holes in all copies of the volume or snapshot. Versions do not tell: in a
// clone, and after a rollback, every chunk has one.
func (c *comparison) withoutHoles(ctx context.Context, id vol.ID, own sparse, chunks vol.Chunks) vol.Chunks {
	holes := holesOf(ctx, own, chunks)
	for _, r := range c.res.Replicas {
		if r.Err == nil && len(holes) > 0 {
			holes = holesAt(ctx, c.linkTo(r.Node), id, holes)
		}
	}
	return existing(chunks, own.Blocks()).Without(holes)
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

// sizeBeats is how many beacon intervals a copy may need to get its size, when the volume has grown or was rolled back
// to a smaller snapshot.
const sizeBeats = 25

// chunks compares a run of chunks. Copies differ while one has not got its size, so a difference counts only if it
// lasts. Once one has lasted, the following ones count at once.
func (c *comparison) chunks(ctx context.Context, first, count uint32) (own []byte, err error) {
	for waited := false; ; waited = true {
		before := slices.Clone(c.res.Replicas)
		own, differs, err := c.once(ctx, first, count)
		if !differs && waited {
			c.patience = sizeBeats
		}
		if !differs || c.patience == 0 {
			return own, err
		}
		c.patience--
		copy(c.res.Replicas, before)
		if !pause(ctx, c.timing.Beacon) {
			return nil, ctx.Err()
		}
	}
}

var errSmaller = errors.New("its copy has not got the size of the volume yet: repeat the check")

func (c *comparison) once(ctx context.Context, first, count uint32) (own []byte, differs bool, err error) {
	h := &hold{start: vol.BlockNo(first) * wire.ChunkBlocks, end: vol.BlockNo(first+count) * wire.ChunkBlocks}
	if err := c.of.lock(h, nil, ctx.Done()); err != nil {
		return nil, false, cmp.Or[error](ctx.Err(), ErrNotOwner)
	}
	defer c.of.unlockRange(h)
	if own, err = digestsOf(ctx, c.own, c.own.Blocks(), first, count); err != nil {
		return nil, false, err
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
		if r.Equal, differs = false, true; len(rep.Meta) < len(own) {
			r.Err = errSmaller
			continue
		}
		for at := 0; at < len(own) && len(r.Different) < 64; at += sha256.Size {
			if !bytes.Equal(rep.Meta[at:][:sha256.Size], own[at:][:sha256.Size]) {
				r.Different = append(r.Different, first+uint32(at/sha256.Size))
			}
		}
	}
	return own, differs, nil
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
