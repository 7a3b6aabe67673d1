package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// List returns all backups, the oldest first. Lost has those whose description is missing or damaged.
func (r *Repository) List(ctx context.Context) ([]Backup, error) {
	ids, err := r.ids(ctx)
	if err != nil {
		return nil, err
	}
	list := make([]*Backup, len(ids))
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(readers)
	for i, id := range ids {
		work.Go(func() (err error) {
			list[i], err = r.head(ctx, id)
			return err
		})
	}
	if err := work.Wait(); err != nil {
		return nil, err
	}
	out := make([]Backup, 0, len(list))
	heads := make(map[string]*Backup, len(list))
	for _, b := range list {
		if b != nil {
			out, heads[b.ID] = append(out, *b), b
		}
	}
	r.mu.Lock()
	r.heads = heads // drops deleted backups, or the map would grow for years
	r.mu.Unlock()
	slices.SortFunc(out, func(a, b Backup) int {
		return cmp.Or(a.Taken.Compare(b.Taken), strings.Compare(a.ID, b.ID))
	})
	return out, nil
}

// Find returns a backup, or nil if it is deleted, missing or damaged. It lists nothing.
func (r *Repository) Find(ctx context.Context, id string) (*Backup, error) {
	if _, err := parseRunID(id); err != nil {
		return nil, err
	}
	if gone, err := r.isDeleted(ctx, id); gone || err != nil {
		return nil, err
	}
	b, err := r.head(ctx, id)
	if b == nil || err != nil {
		return nil, err
	}
	found := *b
	return &found, nil
}

// ids returns the names of all backups that are not deleted.
func (r *Repository) ids(ctx context.Context) (ids []string, err error) {
	deleted, err := r.names(ctx, deletedFolder)
	if err != nil {
		return nil, err
	}
	all, err := r.names(ctx, manifestFolder)
	if err != nil {
		return nil, err
	}
	// A day can have hundreds that are deleted, and Prune has not run yet.
	var mu sync.Mutex
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(4 * readers)
	for id := range all {
		if _, ok := deleted[id]; !ok {
			mu.Lock()
			ids = append(ids, id)
			mu.Unlock()
			continue
		}
		work.Go(func() error {
			gone, err := r.isDeleted(ctx, id)
			if !gone && err == nil {
				mu.Lock()
				defer mu.Unlock()
				ids = append(ids, id)
			}
			return err
		})
	}
	return ids, work.Wait()
}

// names returns the IDs of the runs that have an object in a folder, and when it was written.
func (r *Repository) names(ctx context.Context, folder string) (map[string]time.Time, error) {
	ids := map[string]time.Time{}
	return ids, r.store.List(ctx, folder, func(o Object) error {
		id := strings.TrimPrefix(o.Name, folder)
		if _, err := parseRunID(id); err == nil {
			ids[id] = o.Modified
		}
		return nil
	})
}

// isDeleted returns true if somebody with the key has deleted a backup. Prune removes its objects.
func (r *Repository) isDeleted(ctx context.Context, id string) (bool, error) {
	r.mu.Lock()
	gone := r.gone[id]
	r.mu.Unlock()
	if gone {
		return true, nil
	}
	name := deletedFolder + id
	b, err := r.store.Get(ctx, name, 0, packRoom)
	if err != nil {
		if lost(err) {
			err = nil
		}
		return false, err
	}
	if _, err = r.secrets.open(b, name, 0); err != nil {
		return false, nil
	}
	r.mu.Lock()
	r.gone[id] = true
	r.mu.Unlock()
	return true, nil
}

// twice repeats a read that has found damage: the fault may be on the way, and an administrator who is told of it may
// delete a backup that is whole.
func twice(read func() error) error {
	err := read()
	if errors.Is(err, ErrDamaged) {
		err = read()
	}
	return err
}

// head returns the description of a backup, or nil if it is damaged or has just been removed.
func (r *Repository) head(ctx context.Context, id string) (known *Backup, err error) {
	r.mu.Lock()
	known = r.heads[id]
	r.mu.Unlock()
	if known != nil {
		return known, nil
	}
	err = twice(func() error {
		known, err = r.readHead(ctx, id)
		return err
	})
	if lost(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	r.heads[id] = known
	r.mu.Unlock()
	return known, nil
}

func (r *Repository) readHead(ctx context.Context, id string) (*Backup, error) {
	name := manifestFolder + id
	b, err := r.store.Get(ctx, name, 0, packRoom)
	if err != nil {
		return nil, err
	}
	length, _, err := parseManifestHeader(b)
	if err == nil && int64(len(b)) < manifestHeader+length {
		b, err = r.store.Get(ctx, name, 0, manifestHeader+length)
	}
	var head *Backup
	if err == nil {
		head, err = r.parseHead(b, length, id)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return head, nil
}

// open reads the description and the map of a backup.
func (r *Repository) open(ctx context.Context, id string) (head *Backup, m volumeMap, err error) {
	if _, err := parseRunID(id); err != nil {
		return nil, volumeMap{}, err
	}
	err = twice(func() error {
		head, m, err = r.readManifest(ctx, id)
		return err
	})
	return head, m, err
}

func (r *Repository) readManifest(ctx context.Context, id string) (*Backup, volumeMap, error) {
	name := manifestFolder + id
	b, err := r.store.Get(ctx, name, 0, objectMax)
	if errors.Is(err, ErrNoObject) {
		return nil, volumeMap{}, fmt.Errorf("%s: %w", id, ErrNoBackup)
	}
	if err != nil {
		return nil, volumeMap{}, err
	}
	head, m, err := r.parseManifest(b, id)
	if err != nil {
		return nil, volumeMap{}, fmt.Errorf("%s: %w", name, err)
	}
	return head, m, nil
}
