package replication

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// A snapshot is an operation of the stream, so every copy takes it at the same place (ORDERED). The
// owner holds new writes until the operation has committed: the snapshot has all writes that were
// acknowledged before, and none that come after.
//
// To give a group of volumes snapshots of one moment, all of them are held at the same time: they are
// frozen in the order of their ids, and then each one takes its snapshot and continues. If a host sends
// a write because another one was acknowledged, then the group has the later write only if it has the
// earlier one.
//
// A replica that is being filled takes no snapshots until its content is whole (SyncWhole). It skips
// the operation and gets the snapshot afterwards (snapshotsync.go). A snapshot that was taken or sealed
// stays correct for ever.

// FreezeMax is how long a volume holds writes for a group. After that its writes continue, and the group's snapshot
// fails.
const FreezeMax = 2 * time.Second

// ErrNoSnapshot: the volume's owner has no such snapshot.
var ErrNoSnapshot = errors.New("there is no such snapshot")

// frost is a volume's hold for a group.
type frost struct {
	group vol.ID
	h     *hold
	done  chan struct{} // closed when claim has taken it
}

// listBlock is a block behind the annex, so no volume has it. In range locks it stands for the volume's list of
// snapshots.
const listBlock = lsfs.AnnexStart + lsfs.AnnexBlocks

// wholeVolume returns a hold for the whole volume with its annex and its list of snapshots (C6). If it is not
// exclusive, reads continue.
func wholeVolume(exclusive bool) *hold {
	return &hold{end: listBlock + 1, exclusive: exclusive}
}

// forSnapshot returns the hold of a snapshot, which reads all blocks and changes the list. Reads continue. Writes wait,
// and so do other snapshots, those who look at the list (C6), and a planned move (M6).
func forSnapshot() *hold {
	return &hold{start: listBlock, end: listBlock + 1, exclusive: true, to: listBlock}
}

// notOwner turns errElsewhere into ErrNotOwner, the error for callers of this package.
func notOwner(err error) error {
	if errors.Is(err, errElsewhere) {
		return ErrNotOwner
	}
	return err
}

// snapshots takes snapshots of a volume at its owner, and rolls it back to them.
type snapshots struct {
	site
	of    ordering
	space *space
	works *workPool

	frozen atomic.Pointer[frost] // nil: no group holds the writes
}

// ordering is what snapshots need of the volume: a lock on its whole range, and a place in its order.
type ordering interface {
	SizeBytes() uint64
	localCopy() Copy
	lock(h *hold, r *Request, done <-chan struct{}) error
	unlockRange(h *hold)
	// execute sequences an operation inside a locked range and returns its id when it has committed.
	execute(w *work, h *hold) (vol.OpID, error)
	// vouched returns nil if data read in the given term is current (R1, R3).
	vouched(term uint64) error
	regrow(ctx context.Context, c Copy) error
	// foreseeRollback and keepRollback note what a rollback changes, for the replicas that are away (Y16).
	foreseeRollback(ctx context.Context, c Copy, x SnapshotCopy) *rollback
	keepRollback(r rollback, term uint64)
}

// await runs f on a goroutine of the node and waits for it. If ctx ends first f continues, and its
// outcome is unknown.
func (s *snapshots) await(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	s.spawn(func() { done <- f() })
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// TakeSnapshot takes snapshot id of the volume; every copy in sync has it on return. It runs at the
// owner: other nodes return ErrNotOwner, and nothing happened. After any other error the snapshot may
// have been taken (FindSnapshot).
func (s *snapshots) TakeSnapshot(ctx context.Context, id vol.ID) error {
	return s.await(ctx, func() error {
		h := forSnapshot()
		if err := s.of.lock(h, nil, ctx.Done()); err != nil {
			return notOwner(err)
		}
		defer s.of.unlockRange(h)
		return s.takeInside(h, id)
	})
}

// takeInside takes a snapshot while h locks out writes.
func (s *snapshots) takeInside(h *hold, id vol.ID) error {
	c := s.of.localCopy()
	if c == nil {
		return ErrNotOwner
	}
	if err := c.AdmitSnapshot(); err != nil {
		return fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	if !s.space.othersKeepSnapshot(c) {
		return fmt.Errorf("%w: the volume is reserved, and the pool of another copy has no room "+
			"for a snapshot beside it",
			ErrNoSpace)
	}
	_, err := s.order(h, lsfs.OpSnapshot, id)
	return err
}

// order sequences an operation on a snapshot inside h and waits for its commit.
func (s *snapshots) order(h *hold, kind lsfs.OpKind, id vol.ID) (vol.OpID, error) {
	w := s.works.get(0)
	if w == nil {
		return vol.OpID{}, ErrBusy
	}
	w.op.Kind, w.op.Start, w.op.Count, w.op.Snapshot = kind, 0, 0, id
	if kind == lsfs.OpRollback {
		w.op.Start = vol.BlockNo(s.of.SizeBytes() / blockSize) // every copy keeps its size
	}
	at, err := s.of.execute(w, h)
	return at, notOwner(err)
}

// Freeze holds the writes of the volume for a group (C6), until TakeFrozen, Thaw or the end of
// FreezeMax; reads continue. When it returns nil, nothing is in flight. Freeze the volumes of a group
// one after the other, in the order of their ids. If the volume is frozen for the group already, the
// error is ErrBusy.
func (s *snapshots) Freeze(ctx context.Context, group vol.ID) error {
	return s.await(ctx, func() error {
		if f := s.frozen.Load(); f != nil && f.group == group {
			return ErrBusy // else this call would wait for the end of the first freeze
		}
		h := forSnapshot()
		if err := s.of.lock(h, nil, ctx.Done()); err != nil {
			return notOwner(err)
		}
		if err := ctx.Err(); err != nil { // the caller has given up
			s.of.unlockRange(h)
			return err
		}
		f := &frost{group: group, h: h, done: make(chan struct{})}
		s.frozen.Store(f)
		s.spawn(func() { s.lapse(f) })
		return nil
	})
}

// lapse thaws the volume after FreezeMax, unless claim has taken the hold before.
func (s *snapshots) lapse(f *frost) {
	t := time.NewTimer(FreezeMax)
	defer t.Stop()
	select {
	case <-f.done:
		return
	case <-t.C:
	case <-s.ctx.Done():
	}
	if s.frozen.CompareAndSwap(f, nil) {
		s.of.unlockRange(f.h)
	}
}

// claim takes over the hold of a group; nil: the hold has ended or never was.
func (s *snapshots) claim(group vol.ID) *frost {
	f := s.frozen.Load()
	if f == nil || f.group != group || !s.frozen.CompareAndSwap(f, nil) {
		return nil
	}
	close(f.done)
	return f
}

// Thaw releases the writes that Freeze holds, if there are any.
func (s *snapshots) Thaw(group vol.ID) {
	if f := s.claim(group); f != nil {
		s.of.unlockRange(f.h)
	}
}

// TakeFrozen takes snapshot id of a frozen volume and releases its writes. If the hold has lapsed it
// fails, and nothing happened; other errors are those of TakeSnapshot.
func (s *snapshots) TakeFrozen(ctx context.Context, group, id vol.ID) error {
	f := s.claim(group)
	if f == nil {
		return errLapsed
	}
	return s.await(ctx, func() error {
		defer s.of.unlockRange(f.h)
		return s.takeInside(f.h, id)
	})
}

var errLapsed = fmt.Errorf("%w: its writes were not held long enough for the group", ErrBusy)

// FindSnapshot returns whether the volume has a snapshot, on every copy in sync. It waits for earlier
// requests to this owner, so their outcome is known by then. It runs at the owner (ErrNotOwner).
func (s *snapshots) FindSnapshot(ctx context.Context, id vol.ID) (found bool, err error) {
	err = s.await(ctx, func() error {
		h := wholeVolume(false)
		if err := s.of.lock(h, nil, ctx.Done()); err != nil {
			return notOwner(err)
		}
		defer s.of.unlockRange(h)
		x := s.pool.Snapshot(id)
		if s.of.vouched(h.term) != nil {
			return ErrBusy // another node may own the volume and have the snapshot
		}
		found = x != nil && x.Volume() == s.id
		return nil
	})
	return found && err == nil, err
}

// RollBack returns the content of the volume to its snapshot id, on every copy (C7). The volume keeps
// its size, and the part beyond the end of the snapshot is empty. Requests wait meanwhile. It runs at
// the owner (ErrNotOwner, and nothing happened). ErrNoSnapshot: there is none. After any other error it
// may have happened.
//
// may can refuse the rollback; nil allows it. The volume is locked when may is called, so no request comes between.
func (s *snapshots) RollBack(ctx context.Context, id vol.ID, may func() error) error {
	return s.await(ctx, func() error {
		h := wholeVolume(true)
		if err := s.of.lock(h, nil, ctx.Done()); err != nil {
			return notOwner(err)
		}
		defer s.of.unlockRange(h)
		c, x := s.of.localCopy(), s.pool.Snapshot(id)
		if c == nil || x == nil || x.Volume() != s.id {
			return ErrNoSnapshot
		}
		missed := s.of.foreseeRollback(ctx, c, x) // it takes time, so the checks follow it
		if may != nil {
			if err := may(); err != nil {
				return err
			}
		}
		if err := c.AdmitRollback(id); err != nil {
			return fmt.Errorf("%w: %w", ErrNoSpace, err)
		}
		op, err := s.order(h, lsfs.OpRollback, id)
		if err != nil {
			return err
		}
		if missed != nil {
			missed.at = op.Seq
			s.of.keepRollback(*missed, h.term)
		}
		return s.of.regrow(s.ctx, c) // no request continues before the copy has its size again
	})
}
