package backups

import (
	"context"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// RestoreBackup makes a volume of the size and with the properties of the saved one, and begins to fill it. No host can
// see it before all of its content is there. With skipLost it goes on where content is lost at the target.
func (r *Room) RestoreBackup(ctx context.Context, f Filter, name string, skipLost bool) (*Saved, *status.Operation,
	error) {
	b, err := r.newest(ctx, f)
	if err != nil {
		return nil, nil, err
	}
	return r.restore(ctx, b, name, cluster.RestoreFilling(b.Target, b.ID), skipLost)
}

// restore makes a volume with the properties of the saved one, and begins to fill it.
func (r *Room) restore(ctx context.Context, b *Saved, name, filling string, skipLost bool) (*Saved, *status.Operation,
	error) {
	repository, err := r.repository(ctx, b.Target)
	if err == nil && !skipLost {
		err = refuseDamaged(ctx, repository, b)
	}
	if err != nil {
		return nil, nil, err
	}
	p := b.Properties
	v, err := r.cluster.CreateVolume(ctx, cluster.VolumeSpec{Name: name, SizeBytes: (b.Size + 4095) &^ 4095,
		BlockBytes: p.LogicalBlock, PhysicalBytes: p.PhysicalBlock, Thick: p.Thick, NoDedup: p.NoDedup,
		NoCompress: p.NoCompress, MirroredRAM: p.WritePolicy == string(status.MirroredRAM),
		Filling: filling})
	if err != nil {
		return nil, nil, err
	}
	err = reserve(ctx, repository, b, v)
	var o *status.Operation
	if err == nil {
		o, err = r.fill(ctx, b, v, skipLost)
	}
	if err != nil {
		after, cancel := context.WithTimeout(context.WithoutCancel(ctx), runMax)
		defer cancel()
		return nil, nil, errors.Join(err, r.cluster.DeleteVolume(after, v.ID, false))
	}
	return b, o, nil
}

// refuseDamaged returns an error if Verify has found a backup damaged. So an administrator learns of the damage now,
// and not after hours or when hosts miss content.
func refuseDamaged(ctx context.Context, repository *backup.Repository, b *Saved) error {
	short, cancel := context.WithTimeout(ctx, runMax)
	defer cancel()
	// Without an answer nothing is known against the backup.
	if damaged, err := repository.Damaged(short); err != nil || !damaged[b.ID] {
		return nil
	}
	return fmt.Errorf("%w: the backup of volume %s of %s at %s is damaged, as a verification has found\n  restore "+
		"another one: twinsan backup list %[2]s; or what is left of this one, with --skip-lost", cluster.ErrRefused,
		b.Volume, cluster.Moment(b.Taken), b.Target)
}

// reserve has the target keep the backup, which other clusters may delete. It fails only if the backup was deleted
// after it had been listed: a target that cannot be written to can still be read.
func reserve(ctx context.Context, repository *backup.Repository, b *Saved, v *cluster.Volume) error {
	short, cancel := context.WithTimeout(ctx, runMax)
	defer cancel()
	if err := repository.Reserve(short, v.UUID.String(), b.ID); errors.Is(err, backup.ErrNoBackup) {
		return refused(err)
	}
	return nil
}

// fill begins the job that fills a volume.
func (r *Room) fill(ctx context.Context, b *Saved, v *cluster.Volume, skipLost bool) (*status.Operation, error) {
	id, err := r.cluster.BeginRestore(ctx, b.Target, b.ID, v.ID, skipLost)
	if err != nil {
		return nil, err
	}
	state := r.cluster.State()
	o := status.Operation{ID: id}
	if recorded := state.Operation(id); recorded != nil {
		o = status.OperationOf(state, recorded)
	}
	return &o, nil
}

// Content opens a backup to read parts of it, for a volume that hosts use while it is restored.
func (r *Room) Content(ctx context.Context, target, id string) (*backup.Content, error) {
	t := r.cluster.State().BackupTarget(target)
	if t == nil {
		return nil, fmt.Errorf("target %s: %w", target, cluster.ErrNotFound)
	}
	repository, err := r.targets.repository(ctx, t)
	if err != nil {
		return nil, err
	}
	return repository.Content(ctx, id)
}

// RestoreForUse is RestoreBackup for a volume that hosts can use within seconds: blocks that they read are fetched
// first. The same call with skipLost, for a volume that is being restored in this way, gives up content that the target
// has lost.
func (r *Room) RestoreForUse(ctx context.Context, f Filter, name string, skipLost bool) (*Saved, *status.Operation,
	error) {
	b, err := r.newest(ctx, f)
	if err != nil {
		return nil, nil, err
	}
	v := r.cluster.State().VolumeNamed(name)
	if v != nil && skipLost && (v.Marking() || v.Arriving()) {
		if target, id, _ := v.RestoredFrom(); target == b.Target && id == b.ID {
			o, err := r.fill(ctx, b, v, true)
			return b, o, err
		}
	}
	return r.restore(ctx, b, name, cluster.MarkedFilling(b.Target, b.ID), skipLost)
}
