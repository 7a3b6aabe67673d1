package replication

import (
	"context"
	"slices"

	"github.com/twinsan/twinsan/vol"
)

// rollback is what the owner knows about the newest rollback that replicas have missed (Y16). A rollback gives every
// chunk its number (C7), so afterwards the versions no longer tell which chunks these replicas have right.
type rollback struct {
	since, at vol.Seq    // it covers the operations after since, up to the rollback at; zero: none
	chunks    vol.Chunks // all that these have changed
	clones    cloneList  // some of these, which a replica may clone from the snapshot (Y17)
}

// undoneLeast is the length from which a run of chunks that a rollback undoes is recloned. A reclone takes a commit of
// its own, while chunks that are compared share theirs.
const undoneLeast = 4

// changedSince returns the chunks that the operations after since may have changed in the owner's copy. After a
// rollback that the owner has not noted, these are all chunks (Y16).
func (v *Volume) changedSince(ctx context.Context, c Copy, since vol.Seq) (vol.Chunks, error) {
	v.mu.Lock()
	r := v.missed.rollback
	v.mu.Unlock()
	if since < r.since || r.at <= since {
		return c.ChangedChunks(ctx, since)
	}
	later, err := c.ChangedChunks(ctx, r.at)
	return later.Union(r.chunks), err
}

// foreseeRollback finds out what the replicas that are away will lack after a rollback to a snapshot (Y16). The whole
// volume is locked. It returns nil if no replica is away, or if the copy cannot be read.
func (v *Volume) foreseeRollback(ctx context.Context, c Copy, x SnapshotCopy) *rollback {
	v.mu.Lock()
	since, away := v.missed.earliest()
	v.mu.Unlock()
	if !away || v.regrow(ctx, c) != nil { // a smaller copy names no chunk behind its end
		return nil
	}
	written, err := v.changedSince(ctx, c, since)
	if err != nil {
		return nil
	}
	undone, err := c.UnsharedChunks(ctx, x.ID())
	if err != nil {
		return nil
	}
	return &rollback{since: since, chunks: written.Union(undone), clones: undoneClones(x, undone)}
}

// undoneClones returns the long runs of the chunks that a rollback undoes, as clones of its snapshot.
func undoneClones(x SnapshotCopy, undone vol.Chunks) cloneList {
	var long vol.Chunks
	for _, r := range undone {
		if r.End-r.First >= undoneLeast && len(long) < clonesMost/2 { // later clones need room in the list too
			long.Add(r.First, r.End)
		}
	}
	return cloneList{{end: vol.BlockNo(x.Blocks()), source: x.ID()}}.within(long)
}

// keepRollback keeps what foreseeRollback has found, when the rollback has committed in a term. The volume is
// still locked.
func (v *Volume) keepRollback(r rollback, term uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.term != term || len(v.missed.away) == 0 {
		return
	}
	v.missed.rollback = r
	for _, a := range v.missed.away {
		a.clones = slices.Clone(r.clones)
	}
}
