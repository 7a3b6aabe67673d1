package apitest

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/backups"
	"github.com/twinsan/twinsan/server/status"
)

// backupPlace is what Backend keeps of backups.
type backupPlace struct {
	Targets []backups.Target
	Lines   []backups.Line
	Saved   []backups.Saved
	Parted  []string // every new schedule reports them
}

// BackupTargets lists what AddBackupTarget has made.
func (b *Backend) BackupTargets(context.Context) ([]backups.Target, error) {
	if err := b.begin("BackupTargets"); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	return slices.Clone(b.Targets), nil
}

// AddBackupTarget keeps a target. A call shows the lengths of its secrets.
func (b *Backend) AddBackupTarget(_ context.Context, t backups.Target, s backups.Secrets) (*backups.Target, string,
	error) {
	if s.New {
		s.Key = "" // another one each time
	}
	if err := b.begin(fmt.Sprintf("AddBackupTarget %s %s%s %d %d", t.Name, t.Directory, t.Bucket, len(s.Key),
		len(s.SecretKey))); err != nil {
		return nil, "", err
	}
	defer b.Mu.Unlock()
	t.Created = Epoch
	b.Targets = append(b.Targets, t)
	if s.Key != "" {
		return &t, "", nil
	}
	return &t, "TWB1-TEST", nil
}

// SetBackupTarget changes the directory only.
func (b *Backend) SetBackupTarget(_ context.Context, t backups.Target, secretKey string) (*backups.Target, error) {
	if err := b.begin(fmt.Sprintf("SetBackupTarget %s %s %d", t.Name, t.Directory, len(secretKey))); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	i, err := b.backupTarget(t.Name)
	if err != nil {
		return nil, err
	}
	b.Targets[i].Directory = t.Directory
	return copied(&b.Targets[i]), nil
}

func (b *Backend) backupTarget(name string) (int, error) {
	i := slices.IndexFunc(b.Targets, func(t backups.Target) bool { return t.Name == name || name == "" })
	if i < 0 {
		return 0, fmt.Errorf("target %q: %w", name, server.ErrNotFound)
	}
	return i, nil
}

// RemoveBackupTarget forgets a target.
func (b *Backend) RemoveBackupTarget(_ context.Context, name string) error {
	if err := b.begin("RemoveBackupTarget " + name); err != nil {
		return err
	}
	defer b.Mu.Unlock()
	i, err := b.backupTarget(name)
	if err == nil {
		b.Targets = slices.Delete(b.Targets, i, i+1)
	}
	return err
}

// SetBackupSchedule makes a line for each volume.
func (b *Backend) SetBackupSchedule(_ context.Context, s backups.Schedule) (out backups.Scheduled, err error) {
	if err := b.begin(fmt.Sprintf("SetBackupSchedule %+v", s)); err != nil {
		return out, err
	}
	defer b.Mu.Unlock()
	i, err := b.backupTarget(s.Target)
	if err != nil {
		return out, err
	}
	for _, n := range []*int{&s.Keep.Hourly, &s.Keep.Daily, &s.Keep.Weekly, &s.Keep.Monthly} {
		if *n == backups.AsBefore {
			*n = 5
		}
	}
	for _, name := range s.Volumes {
		if _, err := b.volume(name); err != nil {
			return out, err
		}
		same := func(l backups.Line) bool { return l.Volume == name }
		if at := slices.IndexFunc(b.Lines, same); at >= 0 && s.SameInterval && s.Every > 0 {
			s.Every = b.Lines[at].Every
		}
		b.Lines = slices.DeleteFunc(b.Lines, same)
		if s.Every > 0 {
			b.Lines = append(b.Lines, backups.Line{Volume: name, Target: b.Targets[i].Name, Every: s.Every,
				Keep: s.Keep, Next: Epoch.Add(s.Every)})
		}
	}
	return backups.Scheduled{Every: s.Every, Keep: s.Keep, Parted: b.Parted}, nil
}

// SavedVolumes lists Lines.
func (b *Backend) SavedVolumes(context.Context) ([]backups.Line, error) {
	if err := b.begin("SavedVolumes"); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	return slices.Clone(b.Lines), nil
}

// RunBackup makes backups that are complete at once.
func (b *Backend) RunBackup(_ context.Context, target string, volumes []string) ([]status.Operation, error) {
	if err := b.begin(fmt.Sprintf("RunBackup %s %s", target, strings.Join(volumes, ","))); err != nil {
		return nil, err
	}
	defer b.Mu.Unlock()
	i, err := b.backupTarget(target)
	if err != nil {
		return nil, err
	}
	var out []status.Operation
	for _, name := range volumes {
		v, err := b.volume(name)
		if err != nil {
			return nil, err
		}
		b.Saved = append(b.Saved, backups.Saved{Target: b.Targets[i].Name, Backup: backup.Backup{
			ID: fmt.Sprintf("%032x", len(b.Saved)+1), Head: backup.Head{Volume: v.Name, VolumeID: v.UUID, Taken: Epoch,
				Size: v.Size}, Changed: 1 << 30, Sent: 1 << 29}})
		out = append(out, b.ended(status.OperationBackup, v.Name, b.Targets[i].Name))
	}
	return out, nil
}

func (b *Backend) ended(kind status.OperationKind, volume, target string) status.Operation {
	o := status.Operation{ID: uint64(len(b.State.Operations) + 1), Kind: kind, State: status.OperationDone,
		Volume: volume, Target: target, Started: Epoch, Ended: Epoch}
	b.State.Operations = append(b.State.Operations, o)
	return o
}

func (b *Backend) saved(f backups.Filter) (out []backups.Saved) {
	for _, s := range b.Saved {
		if (f.Target == "" || f.Target == s.Target) && (f.Volume == "" || f.Volume == s.Volume) &&
			(f.ID == "" || f.ID == s.ID) && (f.Until.IsZero() || !s.Taken.After(f.Until)) {
			out = append(out, s)
		}
	}
	return out
}

// Backups lists Saved.
func (b *Backend) Backups(_ context.Context, f backups.Filter) ([]backups.Saved, []status.Unreachable, error) {
	if err := b.begin(fmt.Sprintf("Backups %+v", f)); err != nil {
		return nil, nil, err
	}
	defer b.Mu.Unlock()
	return b.saved(f), slices.Clone(b.Unreachable), nil
}

func (b *Backend) newest(f backups.Filter) (*backups.Saved, error) {
	if list := b.saved(f); len(list) > 0 {
		return &list[len(list)-1], nil
	}
	return nil, fmt.Errorf("there is no such backup: %w", server.ErrNotFound)
}

// VerifyBackup reads nothing.
func (b *Backend) VerifyBackup(_ context.Context, f backups.Filter,
	progress func(b *backups.Saved, done, total int)) error {
	if err := b.begin(fmt.Sprintf("VerifyBackup %+v", f)); err != nil {
		return err
	}
	s, err := b.newest(f)
	b.Mu.Unlock()
	if err != nil {
		return err
	}
	progress(s, 1, 1)
	return nil
}

// RestoreBackup makes an empty volume.
func (b *Backend) RestoreBackup(_ context.Context, f backups.Filter, name string, skipLost bool) (*backups.Saved,
	*status.Operation, error) {
	call := fmt.Sprintf("RestoreBackup %+v as %s", f, name)
	if skipLost {
		call += " without what is lost"
	}
	if err := b.begin(call); err != nil {
		return nil, nil, err
	}
	defer b.Mu.Unlock()
	s, err := b.newest(f)
	if err != nil {
		return nil, nil, err
	}
	b.add(server.VolumeSpec{Name: name, Size: s.Size})
	o := b.ended(status.OperationRestore, name, s.Target)
	return s, &o, nil
}

// RestoreForUse is RestoreBackup.
func (b *Backend) RestoreForUse(ctx context.Context, f backups.Filter, name string, skipLost bool) (*backups.Saved,
	*status.Operation, error) {
	if err := b.begin("RestoreForUse"); err != nil {
		return nil, nil, err
	}
	b.Mu.Unlock()
	return b.RestoreBackup(ctx, f, name, skipLost)
}

// PruneBackups deletes backups and frees 1 GiB for each.
func (b *Backend) PruneBackups(_ context.Context, target string, ids []string) (uint64, error) {
	if err := b.begin(fmt.Sprintf("PruneBackups %s %s", target, strings.Join(ids, ","))); err != nil {
		return 0, err
	}
	defer b.Mu.Unlock()
	before := len(b.Saved)
	b.Saved = slices.DeleteFunc(b.Saved, func(s backups.Saved) bool { return slices.Contains(ids, s.ID) })
	return uint64(before-len(b.Saved)) << 30, nil
}
