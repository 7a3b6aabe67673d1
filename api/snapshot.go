package api

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/vol"
)

type snapshotService struct {
	v1.UnimplementedSnapshotsServer
	backend Backend
}

func snapshotMessage(s *server.Snapshot) *v1.Snapshot {
	return &v1.Snapshot{
		Id: uint64(s.ID), Name: s.Name, Volume: s.Volume, State: enum[v1.SnapshotState](v1.SnapshotState_value,
			"SNAPSHOT_STATE_", string(s.State)),
		Created: stamp(s.Created), SizeBytes: s.Size, MappedBytes: s.Mapped, Group: s.Group, Scheduled: s.Scheduled,
		Replicated: s.Replicated, ForBackup: s.ForBackup, Temporary: s.Temporary,
		Clones: s.Clones, LockedUntil: stamp(s.Locked),
	}
}

func scheduleMessage(s *server.Schedule) *v1.Schedule {
	return &v1.Schedule{Volume: s.Volume, Every: durationpb.New(s.Every), Keep: uint32(s.Keep),
		KeepDaily: uint32(s.KeepDaily),
		Last:      stamp(s.Last), Next: stamp(s.Next), Snapshots: uint32(s.Snapshots)}
}

func (s *snapshotService) ListSnapshots(ctx context.Context,
	r *v1.ListSnapshotsRequest) (*v1.ListSnapshotsResponse, error) {
	list, err := s.backend.Snapshots(ctx, r.GetVolume(), r.GetNodeOnly())
	if err != nil {
		return nil, err
	}
	return &v1.ListSnapshotsResponse{Snapshots: each(list, snapshotMessage)}, nil
}

func (s *snapshotService) GetSnapshot(ctx context.Context, r *v1.GetSnapshotRequest) (*v1.Snapshot, error) {
	list, err := s.backend.Snapshots(ctx, r.GetVolume(), false)
	if err != nil {
		return nil, err
	}
	for i := range list {
		if list[i].Name == r.GetName() {
			return snapshotMessage(&list[i]), nil
		}
	}
	return nil, fmt.Errorf("snapshot %s@%s: %w", r.GetVolume(), r.GetName(), server.ErrNotFound)
}

func (s *snapshotService) CreateSnapshots(ctx context.Context,
	r *v1.CreateSnapshotsRequest) (*v1.CreateSnapshotsResponse, error) {
	if !config.ValidName(r.GetName()) {
		return nil, fmt.Errorf("%w: %q cannot name a snapshot: want 1 to 63 lower case letters, digits and hyphens",
			server.ErrInvalid, r.GetName())
	}
	if len(r.GetRequestId()) > 64 {
		return nil, fmt.Errorf("%w: request_id is longer than 64 bytes", server.ErrInvalid)
	}
	if r.GetLock() != nil && r.GetLock().AsDuration() <= 0 {
		return nil, fmt.Errorf("%w: a lock lasts longer than 0", server.ErrInvalid)
	}
	take := s.backend.CreateSnapshots
	if r.GetTemporary() {
		take = s.backend.TakeTemporary
	}
	list, err := take(ctx, r.GetName(), r.GetVolumes(), r.GetRequestId())
	if err == nil && r.GetLock() != nil {
		if list, err = s.backend.LockSnapshots(ctx, list, r.GetLock().AsDuration()); err != nil {
			return nil, fmt.Errorf("snapshot %s was taken, but is not locked: %w", r.GetName(), err)
		}
	}
	if err != nil {
		return nil, err
	}
	return &v1.CreateSnapshotsResponse{Snapshots: each(list, snapshotMessage)}, nil
}

func (s *snapshotService) LockSnapshot(ctx context.Context, r *v1.LockSnapshotRequest) (*v1.Snapshot, error) {
	list, err := s.backend.LockSnapshots(ctx, []server.Snapshot{{Volume: r.GetVolume(), Name: r.GetName()}},
		r.GetLock().AsDuration())
	if err != nil {
		return nil, err
	}
	if len(list) == 0 {
		return nil, fmt.Errorf("snapshot %s@%s: %w", r.GetVolume(), r.GetName(), server.ErrNotFound)
	}
	return snapshotMessage(&list[0]), nil
}

func (s *snapshotService) DeleteSnapshot(ctx context.Context,
	r *v1.DeleteSnapshotRequest) (*v1.DeleteSnapshotResponse, error) {
	ref := server.SnapshotRef{Volume: r.GetVolume(), Name: r.GetName(), ID: vol.ID(r.GetSnapshotId())}
	x, err := s.backend.DeleteSnapshot(ctx, ref, r.GetDryRun())
	if err != nil {
		return nil, err
	}
	return &v1.DeleteSnapshotResponse{Snapshot: snapshotMessage(x)}, nil
}

func (s *snapshotService) ListChanges(r *v1.ListChangesRequest, stream grpc.ServerStreamingServer[v1.Changes]) error {
	spec := server.ChangesSpec{Volume: r.GetVolume(), From: r.GetFrom(), To: r.GetTo(), Offset: r.GetOffset(),
		OwnerOnly: r.GetOwnerOnly()}
	return s.backend.Changes(stream.Context(), spec, func(ranges []server.ChangedRange, next uint64) error {
		return stream.Send(&v1.Changes{NextOffset: next,
			Ranges: each(ranges, func(x *server.ChangedRange) *v1.ChangedRange {
				return &v1.ChangedRange{Offset: x.Offset, Length: x.Length, Hole: x.Hole}
			})})
	})
}

func (s *snapshotService) CloneSnapshot(ctx context.Context, r *v1.CloneSnapshotRequest) (*v1.Volume, error) {
	if !config.ValidName(r.GetName()) {
		return nil, fmt.Errorf("%w: %q cannot name a volume: want 1 to 63 lower case letters, digits and hyphens",
			server.ErrInvalid, r.GetName())
	}
	if len(r.GetRequestId()) > 64 {
		return nil, fmt.Errorf("%w: request_id is longer than 64 bytes", server.ErrInvalid)
	}
	v, err := s.backend.CloneSnapshot(ctx, server.CloneSpec{
		Volume: r.GetVolume(), Snapshot: r.GetSnapshot(), Name: r.GetName(), Size: r.GetSizeBytes(),
		Hosts: r.GetHosts(), AnyHost: r.GetAnyHost(), RequestID: r.GetRequestId(),
	})
	if err != nil {
		return nil, err
	}
	return volumeMessage(v), nil
}

func (s *snapshotService) RollBackVolume(ctx context.Context,
	r *v1.RollBackVolumeRequest) (*v1.RollBackVolumeResponse, error) {
	ref := server.SnapshotRef{Volume: r.GetVolume(), Name: r.GetSnapshot(), ID: vol.ID(r.GetSnapshotId())}
	v, x, sessions, err := s.backend.RollBackVolume(ctx, ref, r.GetDryRun(), r.GetInUse())
	if err != nil {
		return nil, err
	}
	return &v1.RollBackVolumeResponse{Volume: volumeMessage(v), Snapshot: snapshotMessage(x),
		Sessions: each(sessions, sessionMessage)}, nil
}

func (s *snapshotService) ListSchedules(ctx context.Context,
	_ *v1.ListSchedulesRequest) (*v1.ListSchedulesResponse, error) {
	list, err := s.backend.Schedules(ctx)
	if err != nil {
		return nil, err
	}
	return &v1.ListSchedulesResponse{Schedules: each(list, scheduleMessage)}, nil
}

func (s *snapshotService) SetSchedule(ctx context.Context, r *v1.SetScheduleRequest) (*v1.Schedule, error) {
	if r.GetEvery() == nil || r.GetEvery().CheckValid() != nil {
		return nil, fmt.Errorf("%w: every is missing: say how often the schedule takes a snapshot", server.ErrInvalid)
	}
	x, err := s.backend.SetSchedule(ctx, r.GetVolume(), r.GetEvery().AsDuration(), int(r.GetKeep()),
		int(r.GetKeepDaily()))
	if err != nil {
		return nil, err
	}
	return scheduleMessage(x), nil
}

func (s *snapshotService) RemoveSchedule(ctx context.Context,
	r *v1.RemoveScheduleRequest) (*v1.RemoveScheduleResponse, error) {
	return &v1.RemoveScheduleResponse{}, s.backend.RemoveSchedule(ctx, r.GetVolume())
}

func (s *peerService) SnapshotStep(ctx context.Context, r *v1.SnapshotStepRequest) (*v1.SnapshotStepResponse, error) {
	found, err := s.backend.SnapshotStep(ctx, server.SnapshotStep{
		Act: server.SnapshotAct(r.GetStep()), Volume: vol.ID(r.GetVolume()), Snapshot: vol.ID(r.GetSnapshot()),
		Group: vol.ID(r.GetGroup()), Turn: r.GetTurn(),
	})
	if err != nil {
		return nil, err
	}
	return &v1.SnapshotStepResponse{Found: found}, nil
}

// SnapshotStep asks the owner of a volume to do one step of a snapshot. An error wraps server.ErrNotReady when the
// owner is changing or does not answer, and server.ErrNotFound when it lacks the snapshot.
func (p *Peers) SnapshotStep(ctx context.Context, node replication.NodeID, address string,
	step server.SnapshotStep) (bool, error) {
	conn, err := p.conn(peerKey{node, address})
	if err != nil {
		return false, err
	}
	r, err := v1.NewPeersClient(conn).SnapshotStep(ctx, &v1.SnapshotStepRequest{
		Step: string(step.Act), Volume: uint64(step.Volume), Snapshot: uint64(step.Snapshot), Group: uint64(step.Group),
		Turn: step.Turn,
	})
	return r.GetFound(), ofNode(err)
}

// Snapshots lists the snapshots that another node knows, with how much they map there.
func (p *Peers) Snapshots(ctx context.Context, node replication.NodeID, address string) ([]server.Snapshot, error) {
	conn, err := p.conn(peerKey{node, address})
	if err != nil {
		return nil, err
	}
	r, err := v1.NewSnapshotsClient(conn).ListSnapshots(ctx, &v1.ListSnapshotsRequest{NodeOnly: true})
	return each(r.GetSnapshots(), func(s **v1.Snapshot) server.Snapshot {
		return server.Snapshot{ID: vol.ID((*s).Id), Mapped: (*s).MappedBytes}
	}), err
}
