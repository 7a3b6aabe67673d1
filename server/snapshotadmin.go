package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// Snapshots manages the snapshots of all volumes, and their schedules.
type Snapshots struct {
	*snapshotOwners
	find    finder
	taker   *snapshotTaker
	cluster *cluster.Cluster
	store   *lsfs.Store // nil on a witness
	journal *journal
	log     *slog.Logger
}

// snapshotOf describes a recorded snapshot.
func (sn *Snapshots) snapshotOf(state *cluster.State, s *cluster.Snapshot) Snapshot {
	x := Snapshot{ID: s.ID, Name: s.Name, Volume: state.VolumeName(s.Volume), State: SnapshotReady, Created: s.Created,
		Size: s.SizeBytes, Scheduled: s.Scheduled, Replicated: s.Replicated, Locked: s.LockedUntil,
		ForBackup: state.ForBackup(s), Temporary: !s.Until.IsZero()}
	if s.State == cluster.SnapshotPending {
		x.State = SnapshotPending
	}
	if sn.store != nil {
		if c := sn.store.Snapshot(s.ID); c != nil {
			x.Mapped = c.MappedBlocks() * 4096
		}
	}
	for _, y := range state.SnapshotGroup(s.Group) {
		x.Group = append(x.Group, state.VolumeName(y.Volume))
	}
	for _, v := range state.Volumes {
		if !v.Record.Deleted && v.Record.Origin == s.ID {
			x.Clones = append(x.Clones, v.Name)
		}
	}
	return x
}

// Snapshots lists the snapshots of a volume, or of all volumes when the name is empty, oldest first. If this node has
// no copy of a snapshot, the owner is asked how much the snapshot maps, unless nodeOnly.
func (sn *Snapshots) Snapshots(ctx context.Context, volume string, nodeOnly bool) ([]Snapshot, error) {
	state := sn.route.Known()
	list := state.Snapshots
	if volume != "" {
		s, v, err := sn.find.volumeNamed(ctx, volume)
		if err != nil {
			return nil, err
		}
		state, list = s, s.SnapshotsOf(v.ID)
	}
	out := make([]Snapshot, len(list))
	for i, s := range list {
		out[i] = sn.snapshotOf(state, s)
	}
	if !nodeOnly {
		sn.completeSnapshots(ctx, state, list, out)
	}
	return out, nil
}

// completeSnapshots fills in Mapped for snapshots without a copy on this node, by asking the owners of their volumes.
// If an owner does not answer in time, Mapped stays 0.
func (sn *Snapshots) completeSnapshots(ctx context.Context, state *cluster.State, list []*cluster.Snapshot,
	out []Snapshot) {
	peers := sn.route.peers()
	if peers == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, status.ReportMax)
	defer cancel()
	mapped := map[replication.NodeID]map[vol.ID]uint64{}
	for i, s := range list {
		v := state.Volume(s.Volume)
		if v == nil || v.Record.Owner == sn.cluster.Self() || sn.store != nil && sn.store.Snapshot(s.ID) != nil {
			continue
		}
		owner := state.Node(v.Record.Owner)
		if owner == nil {
			continue
		}
		if mapped[owner.ID] == nil {
			mapped[owner.ID] = map[vol.ID]uint64{}
			theirs, err := (*peers).Snapshots(ctx, owner.ID, sn.route.AddressOf(owner))
			if err != nil {
				sn.log.Debug("a node did not say what its snapshots map", "node", owner.Name, "err", err)
			}
			for _, x := range theirs {
				mapped[owner.ID][x.ID] = x.Mapped
			}
		}
		out[i].Mapped = mapped[owner.ID][s.ID]
	}
}

// snapshotNamed finds a snapshot in the newest state of the cluster.
func (sn *Snapshots) snapshotNamed(ctx context.Context,
	ref SnapshotRef) (*cluster.State, *cluster.Volume, *cluster.Snapshot, error) {
	state, v, err := sn.find.volumeNamed(ctx, ref.Volume)
	if err != nil {
		return nil, nil, nil, err
	}
	s := state.SnapshotNamed(v.ID, ref.Name)
	if s == nil {
		return nil, nil, nil, fmt.Errorf("snapshot %s@%s: %w", v.Name, ref.Name, ErrNotFound)
	}
	if err := ref.Check(s.ID); err != nil {
		return nil, nil, nil, err
	}
	return state, v, s, nil
}

// CreateSnapshots takes a snapshot of each volume at one moment. On return every in-sync copy has all of them. A
// repeated call with the same request id, if that is not empty, returns the snapshots of the first call, or ErrNotFound
// if they have failed meanwhile.
func (sn *Snapshots) CreateSnapshots(ctx context.Context, name string, volumes []string,
	request string) ([]Snapshot, error) {
	return sn.create(ctx, name, volumes, request, time.Time{})
}

// temporaryFor is how long a temporary snapshot stays after it was made or last read.
const temporaryFor = 24 * time.Hour

// TakeTemporary is like CreateSnapshots, and the cluster deletes the snapshots a day after they were last read: the
// caller may not live to do it.
func (sn *Snapshots) TakeTemporary(ctx context.Context, name string, volumes []string,
	request string) ([]Snapshot, error) {
	return sn.create(ctx, name, volumes, request, time.Now().Add(temporaryFor))
}

func (sn *Snapshots) create(ctx context.Context, name string, volumes []string, request string,
	until time.Time) ([]Snapshot, error) {
	if len(volumes) == 0 {
		return nil, fmt.Errorf("%w: no volume is named", ErrInvalid)
	}
	var ids []vol.ID
	for _, text := range volumes {
		_, v, err := sn.find.volumeNamed(ctx, text)
		if err != nil {
			return nil, err
		}
		ids = append(ids, v.ID)
	}
	if request == "" {
		request = uuid.New().String()
	}
	group, err := sn.taker.take(ctx, request, cluster.SnapshotSpec{Name: name, Volumes: ids, Until: until})
	if err != nil {
		return nil, err
	}
	return sn.groupOf(group), nil
}

func (sn *Snapshots) groupOf(group vol.ID) []Snapshot {
	state := sn.cluster.State()
	var out []Snapshot
	for _, s := range state.SnapshotGroup(group) {
		out = append(out, sn.snapshotOf(state, s))
	}
	return out
}

// LockSnapshots locks snapshots, given as Volume and Name, for a time from now on. Until then nobody can delete them.
func (sn *Snapshots) LockSnapshots(ctx context.Context, list []Snapshot, keep time.Duration) ([]Snapshot, error) {
	var ids []vol.ID
	for _, x := range list {
		_, _, s, err := sn.snapshotNamed(ctx, SnapshotRef{Volume: x.Volume, Name: x.Name})
		if err != nil {
			return nil, err
		}
		ids = append(ids, s.ID)
	}
	if clock, node := sn.find.FastestClock(ctx); time.Until(clock) > status.ClockTolerance {
		return nil, fmt.Errorf("%w: the clock of the node that was asked is behind that of node %s, so the lock could "+
			"end too early\n  set both clocks: timedatectl", ErrRefused, node)
	}
	if err := sn.cluster.LockSnapshots(ctx, ids, keep); err != nil {
		return nil, err
	}
	state := sn.cluster.State()
	var out []Snapshot
	for _, id := range ids {
		if s := state.Snapshot(id); s != nil {
			out = append(out, sn.snapshotOf(state, s))
		}
	}
	return out, nil
}

// DeleteSnapshot deletes a snapshot. With dryRun nothing changes.
func (sn *Snapshots) DeleteSnapshot(ctx context.Context, ref SnapshotRef, dryRun bool) (*Snapshot, error) {
	state, v, s, err := sn.snapshotNamed(ctx, ref)
	if err != nil {
		return nil, err
	}
	out := sn.snapshotOf(state, s)
	if dryRun {
		return &out, nil
	}
	if err := sn.find.mayDestroy(ctx, v.Name, []*cluster.Snapshot{s}); err != nil {
		return nil, err
	}
	return &out, sn.cluster.DeleteSnapshots(ctx, []vol.ID{s.ID}, "")
}

// CloneSnapshot makes a volume with the content of a snapshot, on the same nodes.
func (sn *Snapshots) CloneSnapshot(ctx context.Context, spec CloneSpec) (*status.Volume, error) {
	state, v, s, err := sn.snapshotNamed(ctx, SnapshotRef{Volume: spec.Volume, Name: spec.Snapshot})
	if err != nil {
		return nil, err
	}
	// A copy that was promoted by force may lack a recorded snapshot: there would be nothing to clone.
	found, err := sn.stepAt(ctx, state, SnapshotStep{Act: ActFind, Volume: v.ID, Snapshot: s.ID})
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, fmt.Errorf("%w: the owner of volume %s does not have snapshot %s\n  delete it: twinsan snapshot "+
			"delete %s@%s", ErrRefused, v.Name, s.Name, v.Name, s.Name)
	}
	size := spec.Size
	if size == 0 {
		size = s.SizeBytes
	}
	if size%4096 != 0 {
		return nil, fmt.Errorf("%w: the size is %d bytes; want a multiple of 4 KiB", ErrInvalid, size)
	}
	c, err := sn.cluster.CloneVolume(ctx, s.ID, cluster.VolumeSpec{
		Name: spec.Name, SizeBytes: size, BlockBytes: v.BlockBytes, PhysicalBytes: v.PhysicalBytes, Thick: !v.Thin,
		NoDedup: !v.Record.Dedup, NoCompress: !v.Record.Compress, Hosts: spec.Hosts, AnyHost: spec.AnyHost,
		RequestID: spec.RequestID,
	})
	if err != nil {
		return nil, err
	}
	return sn.find.served(ctx, c.ID)
}

// RollBackVolume gives a volume the content of one of its snapshots. It is refused while hosts that see the volume are
// logged in, unless inUse: these hosts do not notice the change, and would write old data from their memory over it.
// With dryRun nothing changes.
func (sn *Snapshots) RollBackVolume(ctx context.Context, ref SnapshotRef, dryRun,
	inUse bool) (*status.Volume, *Snapshot, []status.Session, error) {
	state, v, s, err := sn.snapshotNamed(ctx, ref)
	if err != nil {
		return nil, nil, nil, err
	}
	out, err := sn.find.described(ctx, v.ID)
	if err != nil {
		return nil, nil, nil, err
	}
	using, err := sn.find.using(ctx, state, v, inUse)
	if err != nil {
		return nil, nil, nil, err
	}
	about := sn.snapshotOf(state, s)
	if len(using) > 0 && !inUse {
		return nil, nil, nil, fmt.Errorf("%w: volume %s is in use: %s is logged in to node %s\n"+
			"  take it away from them first (their cached data would replace the restored content): %s; or roll "+
			"it back all the same: --in-use", ErrRefused, v.Name, using[0].Initiator, using[0].Node, takeAway(v, using))
	}
	if dryRun {
		return out, &about, using, nil
	}
	if err := sn.cluster.BeginRollback(ctx, v.ID, s.ID); err != nil {
		return nil, nil, nil, err
	}
	_, err = sn.stepAt(ctx, sn.cluster.State(), SnapshotStep{Act: ActRollBack, Volume: v.ID, Snapshot: s.ID})
	failure := ""
	if err != nil {
		failure = err.Error()
		if !errors.Is(err, ErrNotFound) && !errors.Is(err, replication.ErrNoSpace) {
			err = fmt.Errorf("%w\n  it may have been carried out all the same; to make sure, repeat it", err)
		}
	}
	// The request may have ended; the end of the rollback must be recorded all the same.
	after, cancel := context.WithTimeout(context.WithoutCancel(ctx), outcomeMax)
	defer cancel()
	if e := sn.cluster.EndRollback(after, v.ID, s.ID, failure); e != nil {
		err = errors.Join(err, e)
	}
	if err != nil {
		return nil, nil, nil, fmt.Errorf("roll volume %s back to snapshot %s: %w", v.Name, s.Name, err)
	}
	out, err = sn.find.described(ctx, v.ID)
	return out, &about, using, err
}
