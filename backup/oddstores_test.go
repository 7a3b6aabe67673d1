package backup

import (
	"context"
	"errors"
	"path"
	"strings"
	"sync/atomic"
	"time"
)

// halting is the store of a process that stands still from one of its reads on, until resumed is closed.
type halting struct {
	Store
	resumed chan struct{}
	// slow: the process still renews its records.
	slow  bool
	reads atomic.Int64 // before it stands still
	// removed: it has removed or replaced a pack, or dropped a list, after it stood still.
	removed atomic.Bool
}

func newHalting(s Store, reads int, slow bool) *halting {
	h := &halting{Store: s, resumed: make(chan struct{}), slow: slow}
	h.reads.Store(int64(reads) + 1) // Open reads once
	return h
}

func (h *halting) halted() bool { return h.reads.Load() < 0 }

func (h *halting) Get(ctx context.Context, name string, offset, length int64) ([]byte, error) {
	if h.reads.Add(-1) < 0 {
		<-h.resumed
	}
	return h.Store.Get(ctx, name, offset, length)
}

func (h *halting) List(ctx context.Context, folder string, each func(Object) error) error {
	if h.reads.Add(-1) < 0 {
		<-h.resumed
	}
	return h.Store.List(ctx, folder, each)
}

func (h *halting) Put(ctx context.Context, name string, data []byte) error {
	if h.halted() && !h.slow && strings.HasPrefix(name, runFolder) {
		<-h.resumed
	}
	if h.halted() && strings.HasPrefix(name, packFolder) {
		h.removed.Store(true)
	}
	return h.Store.Put(ctx, name, data)
}

func (h *halting) Delete(ctx context.Context, name string) error {
	if h.halted() && (strings.HasPrefix(name, packFolder) || strings.HasPrefix(name, avoidFolder)) {
		h.removed.Store(true)
	}
	return h.Store.Delete(ctx, name)
}

// rank is a half of all IDs.
type rank bool

const lowID, highID rank = false, true

var errRank = errors.New("the ID has another rank")

// ranking is a store that refuses the first record of a run, until its ID has a rank.
type ranking struct {
	Store
	rank  rank
	found bool
}

func (r *ranking) Put(ctx context.Context, name string, data []byte) error {
	if !r.found {
		if r.found = rank(path.Base(name) >= "8") == r.rank; !r.found {
			return errRank
		}
	}
	return r.Store.Put(ctx, name, data)
}

// unaware is the store of a process that begins without seeing the record of another Prune.
type unaware struct {
	*memory
	own   string
	until time.Time
}

func (u *unaware) Put(ctx context.Context, name string, data []byte) error {
	if u.until.IsZero() {
		u.own, u.until = name, time.Now().Add(time.Minute)
	}
	return u.memory.Put(ctx, name, data)
}

func (u *unaware) List(ctx context.Context, folder string, each func(Object) error) error {
	return hiding{u.memory, func(o Object) bool {
		return strings.HasPrefix(o.Name, runFolder+pruneRuns) && o.Name != u.own && time.Now().Before(u.until)
	}}.List(ctx, folder, each)
}

// hiding is a store that leaves some objects out of its lists.
type hiding struct {
	*memory
	hides func(Object) bool
}

func (h hiding) List(ctx context.Context, folder string, each func(Object) error) error {
	return h.memory.List(ctx, folder, func(o Object) error {
		if h.hides(o) {
			return nil
		}
		return each(o)
	})
}
