package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
	"uuid"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// Saved is a backup at a target.
type Saved struct {
	Target string
	backup.Backup
}

// Filter says which backups are meant. Empty fields mean all.
type Filter struct {
	Target string
	Volume string    // name or UUID that the volume had
	ID     string    // of one backup
	Until  time.Time // where one backup is chosen: the newest from this time or before
}

// listMax is how long a list of backups may take. It is below the time that the command line waits.
const listMax = 20 * time.Second

// Backups lists the backups at the targets, the oldest first, and the targets that did not answer.
func (r *Room) Backups(ctx context.Context, f Filter) ([]Saved, []status.Unreachable, error) {
	state, err := r.cluster.Sync(ctx)
	if err != nil {
		return nil, nil, err
	}
	targets := state.BackupTargets
	if f.Target != "" {
		_, t, err := r.target(ctx, f.Target)
		if err != nil {
			return nil, nil, err
		}
		targets = []*cluster.BackupTarget{t}
	}
	ctx, cancel := context.WithTimeout(ctx, listMax)
	defer cancel()
	lists := make([][]backup.Backup, len(targets))
	errs := make([]error, len(targets))
	var group errgroup.Group // without a context: each target has its own error
	for i, t := range targets {
		group.Go(func() error {
			repository, err := r.targets.repository(ctx, t)
			if err == nil {
				lists[i], err = repository.List(ctx)
			}
			errs[i] = err
			return nil
		})
	}
	_ = group.Wait()
	var out []Saved
	var silent []status.Unreachable
	for i, t := range targets {
		if errors.Is(errs[i], cluster.ErrRefused) { // this node is a witness
			return nil, nil, errs[i]
		}
		if errs[i] != nil {
			silent = append(silent, status.Unreachable{Node: t.Name, Error: errs[i].Error()})
		}
		for _, b := range lists[i] {
			if (f.Volume == "" || f.Volume == b.Volume || f.Volume == b.VolumeID) && (f.ID == "" || f.ID == b.ID) {
				out = append(out, Saved{t.Name, b})
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Saved) int { return a.Taken.Compare(b.Taken) })
	return out, silent, nil
}

// VerifyBackup reads everything that a backup needs. progress gets how many objects were read, of how many, now and
// then and at the end.
func (r *Room) VerifyBackup(ctx context.Context, f Filter, progress func(b *Saved, done, total int)) error {
	b, err := r.newest(ctx, f)
	if err != nil {
		return err
	}
	repository, err := r.repository(ctx, b.Target)
	if err != nil {
		return err
	}
	// A backup that a schedule deletes meanwhile must not look like damage.
	name := "verify " + uuid.New().String()
	if err := repository.Reserve(ctx, name, b.ID); err == nil {
		defer func() {
			after, cancel := context.WithTimeout(context.WithoutCancel(ctx), runMax)
			defer cancel()
			_ = repository.Release(after, name)
		}()
	}
	progress(b, 0, 0)
	told := r.now()
	var mu sync.Mutex
	report, err := repository.Verify(ctx, b.ID, func(done, total int) {
		mu.Lock()
		defer mu.Unlock()
		if now := r.now(); done == total || now.Sub(told) >= time.Second {
			told = now
			progress(b, done, total)
		}
	})
	damaged := len(report.Damaged) + len(report.Lost)
	if damaged == 0 {
		return refused(err)
	}
	found := fmt.Errorf("%w: the backup of volume %s of %s at %s is damaged: %d objects are not what was stored",
		backup.ErrDamaged, b.Volume, cluster.Moment(b.Taken), b.Target, damaged)
	if err != nil { // later backups do not know of the damage
		return fmt.Errorf("%w\n  verify it again when this is mended: %w", found, err)
	}
	return fmt.Errorf("%w\n  the next backup of the volume stores them again: twinsan backup run %s; restore older "+
		"ones with care", found, b.Volume)
}

// PruneBackups deletes backups, and frees the space at their target that no backup needs. It returns how much that was.
func (r *Room) PruneBackups(ctx context.Context, target string, ids []string) (freed uint64, err error) {
	state, t, err := r.target(ctx, target)
	if err != nil {
		return 0, err
	}
	for _, id := range ids {
		if v := state.RestoredWith(t.Name, id); v != nil {
			return 0, fmt.Errorf("%w: volume %s is being restored from backup %s\n  wait for its end, or "+
				"delete the volume for good", cluster.ErrRefused, v.Name, id)
		}
	}
	repository, err := r.targets.repository(ctx, t)
	if err != nil {
		return 0, err
	}
	for _, id := range ids {
		if err := repository.Delete(ctx, id); err != nil {
			return 0, refused(err)
		}
	}
	if freed, err = repository.Prune(ctx); err == nil {
		r.pruned(ctx, t, nil)
	}
	return freed, refused(err)
}
