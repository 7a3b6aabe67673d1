package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/compress"
)

const avoidFolder = "avoid/"

// avoidList is an object that keeps runs from using packs again.
type avoidList struct {
	name  string
	Packs []string `json:"packs"`
	// Runs are the runs that may not have seen the list: its packs stay until these have ended. They are known when
	// Settled is true.
	Runs    []string `json:"runs,omitempty"`
	Settled bool     `json:"settled,omitempty"`
	// damaged: nobody can read the object, so it may list any pack. Packs has all of them, in the first such list.
	damaged bool
}

func (r *Repository) avoidLists(ctx context.Context) (lists []*avoidList, err error) {
	err = r.store.List(ctx, avoidFolder, func(o Object) error {
		if _, err := parseRunID(strings.TrimPrefix(o.Name, avoidFolder)); err != nil {
			return nil // no Prune has written it
		}
		var l *avoidList
		err := twice(func() (err error) {
			l, err = r.readAvoid(ctx, o.Name)
			return err
		})
		switch {
		case errors.Is(err, ErrNoObject):
			return nil
		case errors.Is(err, ErrDamaged), errors.Is(err, unix.EIO): // a bad place on the disk of a file server
			l = &avoidList{name: o.Name, damaged: true}
		case err != nil:
			return fmt.Errorf("%s: %w", o.Name, err)
		}
		lists = append(lists, l)
		return nil
	})
	damaged := slices.IndexFunc(lists, func(l *avoidList) bool { return l.damaged })
	if err != nil || damaged < 0 {
		return lists, err
	}
	return lists, r.store.List(ctx, packFolder, func(o Object) error {
		lists[damaged].Packs = append(lists[damaged].Packs, o.Name)
		return nil
	})
}

func (r *Repository) readAvoid(ctx context.Context, name string) (*avoidList, error) {
	b, err := r.store.Get(ctx, name, 0, objectMax)
	if err == nil {
		b, err = r.secrets.open(b, name, 0)
	}
	if err != nil {
		return nil, err
	}
	l := &avoidList{name: name}
	if b, err = r.decoder.DecodeAll(b, nil); err != nil || json.Unmarshal(b, l) != nil {
		return nil, ErrDamaged
	}
	return l, nil
}

func (r *Repository) putAvoid(ctx context.Context, l *avoidList) error {
	b, err := json.Marshal(l)
	if err != nil {
		return err
	}
	return r.store.Put(ctx, l.name, r.secrets.seal(nil, compress.New().Frame(b), l.name, 0))
}

// damagedFolder has a mark for each damaged pack, until Verify finds it whole or Prune has removed it.
const damagedFolder = "damaged/"

// damagedPack is a mark in damagedFolder.
type damagedPack struct {
	// Backups are not fit as the base of a further one.
	Backups []string `json:"backups"`
}

// mark is the name of the object that says that the pack is damaged.
func (p packID) mark() string { return damagedFolder + strings.TrimPrefix(p.name(), packFolder) }

// Damaged returns the IDs of the backups that Verify has found damaged.
func (r *Repository) Damaged(ctx context.Context) (map[string]bool, error) {
	ids := map[string]bool{}
	marks, err := r.marks(ctx)
	for _, m := range marks {
		for _, id := range m.Backups {
			ids[id] = true
		}
	}
	return ids, err
}

// marks returns the packs that Verify has found damaged.
func (r *Repository) marks(ctx context.Context) (map[uint32]damagedPack, error) {
	marks := map[uint32]damagedPack{}
	err := r.store.List(ctx, damagedFolder, func(o Object) error {
		id, ok := parsePackName(packFolder + strings.TrimPrefix(o.Name, damagedFolder))
		if !ok {
			return nil
		}
		b, err := r.store.Get(ctx, o.Name, 0, o.Size)
		if err != nil && !lost(err) {
			return err
		}
		var m damagedPack
		if b, err = r.secrets.open(b, o.Name, 0); err == nil && json.Unmarshal(b, &m) != nil {
			m = damagedPack{}
		}
		marks[r.packs.number(id)] = m
		return nil
	})
	return marks, err
}
