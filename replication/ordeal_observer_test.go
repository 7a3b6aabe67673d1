//go:build simruntime

package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// observer does what a backup, `twinsan volume check` and `twinsan pool explain` do in an ordeal. It claims nothing, so
// hosts and the administrator go on meanwhile.
type observer struct{ host }

func (b *observer) run() {
	for b.sleep(b.r, 3*time.Second) && !b.calm.Load() {
		id := b.someArea(false).vol
		if p := b.serving(id); p != nil && b.r.IntN(2) == 0 {
			p.use(func() { b.check(p.Volume(id)) })
		} else if p := b.someMachine(b.r).process(); p != nil {
			p.use(func() {
				b.backUp(p)
				b.explain(p)
			})
		}
	}
}

// check compares the copies of a volume. That may fail, but it must not find a difference.
func (b *observer) check(v *Volume) {
	ctx, cancel := context.WithTimeout(b.ctx, time.Minute)
	defer cancel()
	b.logf("volume %d is checked", v.id)
	result, err := v.Check(ctx, nil)
	if b.logf("volume %d was checked: %v", v.id, err); err != nil {
		return
	}
	for _, r := range result.Replicas {
		if len(r.Different) > 0 || r.State || len(r.Snapshots) > 0 {
			b.failf("check of volume %d finds a difference: %+v", v.id, r)
		}
	}
}

// backUp reads some snapshot at a node, whole or where it differs from another one. Any node that has a snapshot may be
// asked for it, in sync or not.
func (b *observer) backUp(p *process) {
	list := slices.DeleteFunc(b.model.snapshots(), func(id vol.ID) bool { return p.store.Snapshot(id) == nil })
	if len(list) == 0 {
		return
	}
	from, to := list[b.r.IntN(len(list))], list[b.r.IntN(len(list))]
	base, want := b.model.at(area{vol: from}), b.model.at(area{vol: to})
	if base == nil || want == nil {
		return
	}
	if from == to || base.of != want.of {
		from, base = 0, newContent(0, 0)
	}
	b.logf("node %d sends snapshot %d since %d", p.self, to, from)
	got := base.part(0, len(want.data))
	err := b.fetchChanges(p, from, to, got)
	b.logf("node %d has sent snapshot %d: %v", p.self, to, err)
	gone := func(id vol.ID) bool { return id != 0 && p.store.Snapshot(id) == nil }
	switch {
	case err == nil:
		for at := 0; at < len(got.data); at += sectorSize {
			if !got.unknown[at/sectorSize] && want.differs(at, got.data[at:][:sectorSize]) >= 0 {
				b.failf("the backup of snapshot %d since %d from node %d differs at %#x", to, from, p.self, at)
			}
		}
	case b.machines[p.self].sound(p) && !gone(from) && !gone(to) && b.model.at(area{vol: to}) != nil &&
		!(errors.Is(err, ErrMedium) && b.alone):
		b.failf("node %d cannot send snapshot %d since %d: %v", p.self, to, from, err)
	}
}

// fetchChanges turns the content of the snapshot from into that of to.
func (b *observer) fetchChanges(p *process, from, to vol.ID, c *content) error {
	for at := 0; at < len(c.data); {
		runs, _, err := p.store.ChangedRanges(b.ctx, from, to, b.blockAt(at), make([]lsfs.Extent, 0, 16))
		if err != nil || len(runs) == 0 {
			return fmt.Errorf("changes from %#x on: %w", at, err)
		}
		for _, run := range runs {
			end := at + int(run.Blocks)*blockSize
			for ; !run.Same && at < end; at += chunkBytes {
				part := newContent(0, min(chunkBytes, end-at))
				if run.Mapped {
					if err := p.ReadSnapshot(b.ctx, to, b.blockAt(at), part.data); err != nil {
						return err
					}
				}
				c.set(at, part)
			}
			at = end
		}
	}
	return nil
}

// blockAt returns the block of a snapshot that has an offset of the model.
func (b *observer) blockAt(off int) vol.BlockNo {
	return vol.BlockNo((b.lead + uint64(off)) / blockSize)
}

// explain counts what the pool of a node holds. No part may be negative.
func (b *observer) explain(p *process) {
	e, err := p.store.Explain(b.ctx, false, nil)
	switch {
	case !b.machines[p.self].sound(p):
	case err != nil:
		b.failf("node %d cannot explain its pool: %v", p.self, err)
	case min(e.Volumes, e.Snapshots, e.Leaving, e.Salvaged, e.Unsettled, e.Metadata, e.Garbage, e.Returning, e.Reserved,
		e.Promised, e.Available, e.Deduplicated, e.Compressed) < 0:
		b.failf("node %d explains its pool as %+v", p.self, e)
	}
}
