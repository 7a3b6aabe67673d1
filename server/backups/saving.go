package backups

import (
	"context"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/stream"
	"github.com/twinsan/twinsan/vol"
)

// saving is an attempt to save a volume.
type saving struct {
	parts
	state    *cluster.State
	job      *cluster.BackupJob
	progress *progress
}

// save makes a backup of the job's snapshot, onto the last one where that is possible. It also returns the backups that
// were there before.
func (a *saving) save(ctx context.Context, r *backup.Repository, v *cluster.Volume) (made *backup.Backup,
	others []backup.Backup, err error) {
	s := a.state.Snapshot(a.job.Snapshot)
	if s == nil {
		return nil, nil, &finalError{errors.New("the snapshot that was to be saved is gone")}
	}
	if !a.volumes.Has(s.ID) {
		return nil, nil, &finalError{errors.New("no node that runs has the snapshot that was to be saved")}
	}
	head := a.head(v, s)
	if a.job.Beat > 0 { // maybe an earlier attempt could not record its end
		all, err := r.List(ctx)
		if err != nil {
			return nil, nil, err
		}
		for i := range all {
			if b := &all[i]; b.Content == head.Content && b.VolumeID == head.VolumeID {
				return b, all, nil
			}
		}
	}
	w, base, err := a.begin(ctx, r, head)
	if err != nil {
		return nil, nil, err
	}
	made, err = a.write(ctx, w, s.ID, base)
	if base != 0 && lost(err) { // a part of the map that has to be put together with others now
		if w, err = a.anew(ctx, r, head, err); err != nil {
			return nil, nil, err
		}
		made, err = a.write(ctx, w, s.ID, 0)
	}
	if errors.Is(err, replication.ErrMedium) { // hosts may write the block again, but not in this snapshot
		err = &finalError{fmt.Errorf("snapshot %s@%s cannot be read: %w\n  save a new one: twinsan backup run "+
			"%[1]s --target %[4]s; if that fails too, hosts have to write again what is lost: twinsan status",
			v.Name, s.Name, err, a.job.Target)}
	}
	if err != nil {
		return nil, nil, err
	}
	return made, w.Others(), nil
}

// write saves what differs from another snapshot; 0: the whole content.
func (a *saving) write(ctx context.Context, w *backup.Writer, snapshot, base vol.ID) (*backup.Backup, error) {
	w.GiveWay = a.volumes.GiveWay
	err := a.volumes.Read(ctx, snapshot, base, counted{w, a.progress})
	if err != nil {
		return nil, errors.Join(err, w.Close())
	}
	made, err := w.Commit()
	return &made, errors.Join(err, w.Close())
}

// lost returns whether the last backup is no base for a next one.
func lost(err error) bool {
	return errors.Is(err, backup.ErrDamaged) || errors.Is(err, backup.ErrNoBackup) || errors.Is(err, backup.ErrNoObject)
}

// head describes a backup of a snapshot.
func (a *saving) head(v *cluster.Volume, s *cluster.Snapshot) backup.Head {
	policy := status.Durable
	if v.Record.MirroredRAM {
		policy = status.MirroredRAM
	}
	return backup.Head{Volume: v.Name, VolumeID: v.UUID.String(), Snapshot: s.Name, Taken: s.Created,
		Size: s.SizeBytes, Content: a.state.ContentOf(s),
		Properties: stream.Properties{LogicalBlock: v.BlockBytes, PhysicalBlock: v.PhysicalBytes,
			NoDedup: !v.Record.Dedup, NoCompress: !v.Record.Compress, Thick: !v.Thin,
			WritePolicy: string(policy)}}
}

// begin begins a backup onto the last one of the volume. It returns the snapshot that the last one has; 0: the whole
// content has to be saved.
func (a *saving) begin(ctx context.Context, r *backup.Repository, head backup.Head) (w *backup.Writer, base vol.ID,
	err error) {
	var since *backup.Backup
	last := a.state.SavedVolume(a.job.Target, a.job.Volume)
	if last != nil && a.state.Snapshot(last.Snapshot) != nil && a.volumes.Has(last.Snapshot) {
		b, err := r.Find(ctx, last.Backup)
		if err != nil {
			return nil, 0, err
		}
		if b != nil && b.Size <= head.Size {
			since, base = b, last.Snapshot
		}
	}
	// The quorum has given this job to this node alone.
	if err := r.TakeOver(ctx, head.VolumeID); err != nil {
		return nil, 0, err
	}
	w, err = r.Begin(ctx, head, since)
	if since != nil && lost(err) {
		base = 0
		w, err = a.anew(ctx, r, head, err)
	}
	return w, base, err
}

// anew begins to save the whole content, because the last backup is damaged.
func (a *saving) anew(ctx context.Context, r *backup.Repository, head backup.Head, why error) (*backup.Writer, error) {
	text := fmt.Sprintf("the last backup of volume %s at %s is damaged, so all of the volume is saved anew: %v",
		head.Volume, a.job.Target, why)
	if err := a.cluster.AddEvent(ctx, cluster.Warning, "backup-damaged", text); err != nil {
		a.log.Warn(text)
	}
	return r.Begin(ctx, head, nil)
}
