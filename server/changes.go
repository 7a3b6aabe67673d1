package server

import (
	"context"
	"fmt"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// changesBatch is how many ranges are sent at a time.
const changesBatch = 1024

// Changes sends the ranges in which two snapshots differ, in the order of offsets; next is the offset at which to go on
// after a failure. This node does it if it holds the snapshots, else the volume's owner. Snapshots never change, so
// every node that holds them has the right answer.
func (sn *Snapshots) Changes(ctx context.Context, spec ChangesSpec,
	send func(ranges []ChangedRange, next uint64) error) error {
	state, v, to, err := sn.snapshotNamed(ctx, SnapshotRef{Volume: spec.Volume, Name: spec.To})
	if err != nil {
		return err
	}
	return sn.changesIn(ctx, state, v, to, spec, send)
}

// changesIn is Changes for a caller that has found snapshot to in a state. In a later one the names may mean other
// snapshots.
func (sn *Snapshots) changesIn(ctx context.Context, state *cluster.State, v *cluster.Volume, to *cluster.Snapshot,
	spec ChangesSpec, send func([]ChangedRange, uint64) error) error {
	var from *cluster.Snapshot
	if spec.From != "" {
		if from = state.SnapshotNamed(v.ID, spec.From); from == nil {
			return fmt.Errorf("snapshot %s@%s: %w", v.Name, spec.From, ErrNotFound)
		}
		if from.State == cluster.SnapshotPending {
			to = from
		}
	}
	if to.State == cluster.SnapshotPending {
		return fmt.Errorf("snapshot %s@%s is being taken: %w", v.Name, to.Name, ErrNotReady)
	}
	if spec.Offset%4096 != 0 {
		return fmt.Errorf("%w: offset %d is no multiple of 4 KiB", ErrInvalid, spec.Offset)
	}
	if sn.store == nil || sn.store.Snapshot(to.ID) == nil || from != nil && sn.store.Snapshot(from.ID) == nil {
		owner := state.Node(v.Record.Owner)
		if spec.OwnerOnly || owner == nil || owner.ID == sn.cluster.Self() || owner.API == "" {
			return fmt.Errorf("no node that holds the snapshots can be asked: %w", ErrNotReady)
		}
		return &Elsewhere{Node: owner.ID, Address: sn.route.AddressOf(owner)}
	}
	return sn.changesHere(ctx, from, to, spec.Offset, send)
}

// changesHere is Changes on a node that holds the snapshots. from is nil for the whole content.
func (sn *Snapshots) changesHere(ctx context.Context, from, to *cluster.Snapshot, offset uint64,
	send func([]ChangedRange, uint64) error) error {
	found := make([]lsfs.Extent, 0, changesBatch)
	var ranges []ChangedRange
	at, end := vol.BlockNo(offset/4096), vol.BlockNo(to.SizeBytes/4096)
	for {
		ranges = ranges[:0]
		start := at
		var err error
		if at < end {
			if found, at, err = sn.nextRuns(ctx, from, to, start, found); err != nil {
				return fmt.Errorf("compare snapshots: %w", err)
			}
		}
		at = min(at, end)
		for _, e := range found {
			if !e.Same && start < at {
				ranges = append(ranges, ChangedRange{Offset: uint64(start) * 4096,
					Length: min(e.Blocks, uint64(at-start)) * 4096, Hole: !e.Mapped})
			}
			start += vol.BlockNo(e.Blocks)
		}
		found = found[:0]
		for first := true; first || len(ranges) > 0; first = false {
			part := ranges[:min(len(ranges), changesBatch)]
			ranges = ranges[len(part):]
			next := uint64(at) * 4096
			if len(ranges) > 0 {
				next = ranges[0].Offset
			}
			if err := send(part, next); err != nil {
				return err
			}
		}
		if at >= end {
			return nil
		}
	}
}

// nextRuns compares two snapshots from start on. The runs count up to next.
//
// A snapshot has the size in its record, whatever the length of this node's copy (C6). A backup of from has nothing
// behind that size, so all data there is a change.
func (sn *Snapshots) nextRuns(ctx context.Context, from, to *cluster.Snapshot, start vol.BlockNo,
	dst []lsfs.Extent) (runs []lsfs.Extent, next vol.BlockNo, err error) {
	base, end := vol.ID(0), vol.BlockNo(to.SizeBytes/4096)
	if from != nil && start < vol.BlockNo(from.SizeBytes/4096) {
		base, end = from.ID, min(end, vol.BlockNo(from.SizeBytes/4096))
	}
	if runs, next, err = sn.store.ChangedRanges(ctx, base, to.ID, start, dst); err == nil && next <= start {
		return append(runs, lsfs.Extent{Blocks: uint64(end - start), Same: base == 0}), end, nil // the copy has ended
	}
	return runs, min(next, end), err
}
