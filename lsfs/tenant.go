package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// tenant is the store as package disks sees it while the list of devices changes. It implements disks.Store.
type tenant struct {
	*room
	store tenantStore
}

// tenantStore is what a change of the list needs of the store beside its room.
type tenantStore interface {
	health
	// enter waits for the committing role, leave gives it up.
	enter()
	leave()
	// checkpoint returns when a checkpoint that was cut after the call is durable.
	checkpoint() error
}

func (t tenant) Failure() error    { return t.store.Failure() }
func (t tenant) Checkpoint() error { return t.store.checkpoint() }
func (t tenant) Wake()             { t.shortage.raise() }

func (t tenant) Resized() {
	segments := int64(t.state.segs.Active())
	t.usable.Store(t.usableOf(segments))
	t.state.pg.Patches.Limit(segments * int64(t.state.segs.Bytes) / patchesPart)
}

func (t tenant) Between(f func()) {
	t.store.enter()
	defer t.store.leave()
	t.state.segs.Change(f)
}

// remainMin is how many segments must remain in use for a drain: enough for the pool to work, and for the moved blocks
// until checkpoints free segments.
const remainMin = 2 * disks.SegmentsMin

func (t tenant) Fits(segments, free int64, without string) error {
	if segments < remainMin {
		return fmt.Errorf("%w: without device %s the pool has %d segments, it needs at least %d: add a device first",
			ErrNoSpace, without, segments, remainMin)
	}
	holds := t.state.charged() + t.state.keptLocked()
	if usable := t.usableOf(segments); usable < holds+t.waiting.Load() {
		return fmt.Errorf("%w: the pool holds %d bytes, without device %s it has room for %d: "+
			"add a device or delete data first", ErrNoSpace, holds, without, usable)
	}
	if free <= int64(t.reserve()) {
		return errCramped
	}
	return nil
}

// usableOf returns how much data fits into so many segments.
func (t tenant) usableOf(segments int64) int64 {
	// Commit headers, records and the padding of blocks that the cleaner packs take a twentieth.
	size := (segments - reserveSegments) * int64(t.state.segs.Bytes)
	return max(0, size/20*19*int64(100-t.garbage)/100)
}
