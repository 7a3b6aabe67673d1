package api

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc"

	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/backups"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/status"
)

// BackupBackend saves volumes at targets, and restores them. Changes are committed in the cluster on return.
type BackupBackend interface {
	BackupTargets(ctx context.Context) ([]backups.Target, error)
	// AddBackupTarget returns the key of new backups; it is empty if the caller gave one.
	AddBackupTarget(ctx context.Context, t backups.Target, s backups.Secrets) (*backups.Target, string, error)
	// SetBackupTarget leaves empty fields as they are.
	SetBackupTarget(ctx context.Context, t backups.Target, secretKey string) (*backups.Target, error)
	RemoveBackupTarget(ctx context.Context, name string) error
	SetBackupSchedule(ctx context.Context, s backups.Schedule) (backups.Scheduled, error)
	// SavedVolumes says how volumes are protected. No target is asked.
	SavedVolumes(ctx context.Context) ([]backups.Line, error)
	// RunBackup begins to save volumes, and returns an operation for each.
	RunBackup(ctx context.Context, target string, volumes []string) ([]status.Operation, error)
	// Backups lists those at the targets, the oldest first, and the targets that did not answer.
	Backups(ctx context.Context, f backups.Filter) ([]backups.Saved, []status.Unreachable, error)
	// VerifyBackup reads all of the newest backup that is meant. progress gets how many objects were read, of how many.
	VerifyBackup(ctx context.Context, f backups.Filter, progress func(b *backups.Saved, done, total int)) error
	// RestoreBackup makes a volume and begins to fill it.
	// With skipLost it skips ranges that are lost at the target.
	RestoreBackup(ctx context.Context, f backups.Filter, name string, skipLost bool) (*backups.Saved,
		*status.Operation, error)
	// RestoreForUse makes a volume that hosts can use while it is being filled.
	RestoreForUse(ctx context.Context, f backups.Filter, name string, skipLost bool) (*backups.Saved,
		*status.Operation, error)
	// PruneBackups deletes backups, and returns how many bytes it has freed.
	PruneBackups(ctx context.Context, target string, ids []string) (uint64, error)
}

type backupService struct {
	v1.UnimplementedBackupsServer
	backend BackupBackend
}

func backupTarget(t *backups.Target) *v1.BackupTarget {
	return &v1.BackupTarget{Name: t.Name, Directory: t.Directory, Endpoint: t.Endpoint, Region: t.Region,
		Bucket: t.Bucket, Prefix: t.Prefix, AccessKey: t.AccessKey, Ca: t.CA, Created: stamp(t.Created),
		CreatedBy: t.By, Trouble: t.Trouble}
}

func targetSpec(t *v1.BackupTarget) backups.Target {
	return backups.Target{Name: t.GetName(), Directory: t.GetDirectory(), Endpoint: t.GetEndpoint(),
		Region: t.GetRegion(), Bucket: t.GetBucket(), Prefix: t.GetPrefix(), AccessKey: t.GetAccessKey(), CA: t.GetCa()}
}

func backupPolicy(p backup.Policy) *v1.BackupPolicy {
	number := func(n int) *uint32 { return new(uint32(n)) }
	return &v1.BackupPolicy{Hourly: number(p.Hourly), Daily: number(p.Daily), Weekly: number(p.Weekly),
		Monthly: number(p.Monthly)}
}

// policyOf returns the policy of a request. Numbers that are absent keep their recorded values.
func policyOf(k *v1.BackupPolicy) backup.Policy {
	if k == nil {
		k = &v1.BackupPolicy{}
	}
	number := func(n *uint32) int {
		if n == nil {
			return backups.AsBefore
		}
		return int(*n)
	}
	return backup.Policy{Hourly: number(k.Hourly), Daily: number(k.Daily), Weekly: number(k.Weekly),
		Monthly: number(k.Monthly)}
}

func savedMessage(b *backups.Saved) *v1.Backup {
	return &v1.Backup{Target: b.Target, Id: b.ID, Volume: b.Volume, VolumeUuid: b.VolumeID, Taken: stamp(b.Taken),
		SizeBytes: b.Size, ChangedBytes: b.Changed, SentBytes: b.Sent}
}

func lineMessage(l *backups.Line) *v1.SavedVolume {
	out := &v1.SavedVolume{Volume: l.Volume, Target: l.Target, Every: lasting(l.Every), Next: stamp(l.Next),
		Newest: stamp(l.Newest), SentBytes: l.Sent, Old: l.Old}
	if l.Every > 0 {
		out.Keep = backupPolicy(l.Keep)
	}
	if j := l.Job; j != nil {
		out.Job = &v1.BackupJob{Operation: j.Operation, Node: j.Node, DoneBytes: j.Done, TotalBytes: j.Total,
			BytesPerSecond: j.Rate, Trouble: j.Trouble, Retry: stamp(j.Retry)}
	}
	return out
}

func (s *backupService) ListBackupTargets(ctx context.Context, _ *v1.ListBackupTargetsRequest) (
	*v1.ListBackupTargetsResponse, error) {
	list, err := s.backend.BackupTargets(ctx)
	return &v1.ListBackupTargetsResponse{Targets: each(list, backupTarget)}, err
}

func (s *backupService) AddBackupTarget(ctx context.Context, r *v1.AddBackupTargetRequest) (
	*v1.AddBackupTargetResponse, error) {
	if !config.ValidName(r.GetTarget().GetName()) {
		return nil, fmt.Errorf("%w: %q cannot name a target: want 1 to 63 lower case letters, digits and hyphens",
			server.ErrInvalid, r.GetTarget().GetName())
	}
	secrets := backups.Secrets{Key: r.GetKeySecret(), SecretKey: r.GetAccessSecret()}
	if r.GetNewKeySecret() != "" {
		if secrets.Key != "" {
			return nil, fmt.Errorf("%w: a target has the key of its backups, or a new one", server.ErrInvalid)
		}
		secrets.Key, secrets.New = r.GetNewKeySecret(), true
	}
	t, key, err := s.backend.AddBackupTarget(ctx, targetSpec(r.GetTarget()), secrets)
	if err != nil {
		return nil, err
	}
	return &v1.AddBackupTargetResponse{Target: backupTarget(t), KeySecret: key}, nil
}

func (s *backupService) SetBackupTarget(ctx context.Context, r *v1.SetBackupTargetRequest) (*v1.BackupTarget, error) {
	t, err := s.backend.SetBackupTarget(ctx, targetSpec(r.GetTarget()), r.GetAccessSecret())
	if err != nil {
		return nil, err
	}
	return backupTarget(t), nil
}

func (s *backupService) RemoveBackupTarget(ctx context.Context, r *v1.RemoveBackupTargetRequest) (
	*v1.RemoveBackupTargetResponse, error) {
	return &v1.RemoveBackupTargetResponse{}, s.backend.RemoveBackupTarget(ctx, r.GetName())
}

func (s *backupService) SetBackupSchedule(ctx context.Context, r *v1.SetBackupScheduleRequest) (
	*v1.SetBackupScheduleResponse, error) {
	x, err := s.backend.SetBackupSchedule(ctx, backups.Schedule{Target: r.GetTarget(), Volumes: r.GetVolumes(),
		Every: r.GetEvery().AsDuration(), SameInterval: r.GetSameInterval(), Keep: policyOf(r.GetKeep()),
		Operator: !callerIn(ctx).admin})
	if err != nil || x.Every == 0 {
		return &v1.SetBackupScheduleResponse{}, err
	}
	return &v1.SetBackupScheduleResponse{Every: lasting(x.Every), Keep: backupPolicy(x.Keep), Parted: x.Parted}, nil
}

func (s *backupService) ListSavedVolumes(ctx context.Context, _ *v1.ListSavedVolumesRequest) (
	*v1.ListSavedVolumesResponse, error) {
	list, err := s.backend.SavedVolumes(ctx)
	return &v1.ListSavedVolumesResponse{Volumes: each(list, lineMessage)}, err
}

func (s *backupService) RunBackup(ctx context.Context, r *v1.RunBackupRequest) (*v1.RunBackupResponse, error) {
	if len(r.GetVolumes()) == 0 {
		return nil, fmt.Errorf("%w: no volume is named", server.ErrInvalid)
	}
	list, err := s.backend.RunBackup(ctx, r.GetTarget(), r.GetVolumes())
	return &v1.RunBackupResponse{Operations: each(list, operationMessage)}, err
}

func (s *backupService) ListBackups(ctx context.Context, r *v1.ListBackupsRequest) (*v1.ListBackupsResponse, error) {
	list, silent, err := s.backend.Backups(ctx, backups.Filter{Target: r.GetTarget(), Volume: r.GetVolume()})
	return &v1.ListBackupsResponse{Backups: each(list, savedMessage),
		Unreachable: each(silent, unreachableMessage)}, err
}

func (s *backupService) VerifyBackup(r *v1.VerifyBackupRequest,
	stream grpc.ServerStreamingServer[v1.VerifyBackupResponse]) error {
	f := backups.Filter{Target: r.GetTarget(), Volume: r.GetVolume(), ID: r.GetId(), Until: Time(r.GetUntil())}
	return s.backend.VerifyBackup(stream.Context(), f, func(b *backups.Saved, done, total int) {
		// An error means that the client has gone, which ends the context.
		_ = stream.Send(&v1.VerifyBackupResponse{Backup: savedMessage(b), Done: uint64(done), Total: uint64(total)})
	})
}

func (s *backupService) RestoreBackup(ctx context.Context, r *v1.RestoreBackupRequest) (*v1.RestoreBackupResponse,
	error) {
	if !config.ValidName(r.GetName()) {
		return nil, fmt.Errorf("%w: %q cannot name a volume: want 1 to 63 lower case letters, digits and hyphens",
			server.ErrInvalid, r.GetName())
	}
	if r.GetId() == "" && r.GetVolume() == "" {
		return nil, fmt.Errorf("%w: name the volume or the backup that is to be restored", server.ErrInvalid)
	}
	f := backups.Filter{Target: r.GetTarget(), Volume: r.GetVolume(), ID: r.GetId(), Until: Time(r.GetUntil())}
	restore := s.backend.RestoreBackup
	if r.GetUseNow() {
		restore = s.backend.RestoreForUse
	}
	b, o, err := restore(ctx, f, r.GetName(), r.GetSkipLost())
	if err != nil {
		return nil, err
	}
	return &v1.RestoreBackupResponse{Backup: savedMessage(b), Operation: operationMessage(o)}, nil
}

// ReachBackups has another node list the backups at a target. An error wraps server.ErrNotReady if the node does not
// answer.
func (p *Peers) ReachBackups(ctx context.Context, node replication.NodeID, address, target string) error {
	conn, err := p.conn(peerKey{node, address})
	if err != nil {
		return err
	}
	r, err := v1.NewBackupsClient(conn).ListBackups(ctx, &v1.ListBackupsRequest{Target: target})
	if list := r.GetUnreachable(); err == nil && len(list) > 0 {
		return errors.New(list[0].Error)
	}
	return ofNode(err)
}

func (s *backupService) PruneBackups(r *v1.PruneBackupsRequest,
	stream grpc.ServerStreamingServer[v1.PruneBackupsResponse]) error {
	freed, err := s.backend.PruneBackups(stream.Context(), r.GetTarget(), r.GetIds())
	if err != nil {
		return err
	}
	return stream.Send(&v1.PruneBackupsResponse{FreedBytes: freed})
}
