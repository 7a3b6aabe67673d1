package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/vol"
)

// snapshotBook records the snapshots of volumes 1 and 2, and is their owner as well.
type snapshotBook struct {
	mu     sync.Mutex
	state  cluster.State
	asked  []string // requests
	steps  []string
	taken  map[vol.ID]bool
	refuse func(SnapshotStep) error
}

func (b *snapshotBook) Sync(context.Context) (*cluster.State, error) { return b.State(), nil }

func (b *snapshotBook) State() *cluster.State {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.state
	s.Snapshots = slices.Clone(s.Snapshots)
	return &s
}

func (b *snapshotBook) TakeSnapshots(_ context.Context, request string, x cluster.SnapshotSpec) (vol.ID, bool, error) {
	b.asked = append(b.asked, request)
	group := vol.ID(100 * len(b.asked))
	for i, v := range x.Volumes {
		b.state.Snapshots = append(b.state.Snapshots, &cluster.Snapshot{ID: group + vol.ID(i), Group: group, Volume: v,
			Name: x.Name, State: cluster.SnapshotPending})
	}
	return group, true, nil
}

func (b *snapshotBook) Await(context.Context, func(*cluster.State) bool) error {
	panic("no request is repeated")
}

func (b *snapshotBook) SnapshotsTaken(_ context.Context, group vol.ID) error {
	for _, s := range b.state.SnapshotGroup(group) {
		s.State = cluster.SnapshotReady
	}
	return nil
}

func (b *snapshotBook) SnapshotsFailed(_ context.Context, group vol.ID, _ string) error {
	b.state.Snapshots = slices.DeleteFunc(b.state.Snapshots, func(s *cluster.Snapshot) bool { return s.Group == group })
	return nil
}

func (b *snapshotBook) stepAt(_ context.Context, _ *cluster.State, step SnapshotStep) (bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.steps = append(b.steps, fmt.Sprintf("%s %d", step.Act, step.Volume))
	if b.refuse != nil {
		if err := b.refuse(step); err != nil {
			return false, err
		}
	}
	if step.Act == ActTake || step.Act == ActTakeFrozen {
		b.taken[step.Snapshot] = true
	}
	return b.taken[step.Snapshot], nil
}

func TestTakeSnapshots(t *testing.T) {
	for _, test := range []struct {
		name   string
		refuse func(b *snapshotBook, step SnapshotStep) error
		tries  int
		ready  bool
		want   error
		steps  []string // of the first try, sorted; nil: any
	}{
		{"all goes well", func(*snapshotBook, SnapshotStep) error { return nil }, 1, true, nil,
			[]string{"freeze 1", "freeze 2", "take_frozen 1", "take_frozen 2"}},
		{"the owner of volume 2 changes once", func(b *snapshotBook, s SnapshotStep) error {
			if s.Act == ActFreeze && s.Volume == 2 && len(b.asked) == 1 {
				return ErrNotReady
			}
			return nil
		}, 2, true, nil, nil},
		{"volume 2 refuses", func(_ *snapshotBook, s SnapshotStep) error {
			if s.Act == ActFreeze && s.Volume == 2 {
				return ErrRefused
			}
			return nil
		}, 1, false, ErrRefused, []string{"find 1", "find 2", "freeze 1", "freeze 2", "thaw 1", "thaw 2"}},
		{"an answer is lost", func(b *snapshotBook, s SnapshotStep) error {
			if s.Act == ActTakeFrozen {
				b.taken[s.Snapshot] = true
				return errors.New("connection reset")
			}
			return nil
		}, 1, true, nil, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			b := &snapshotBook{taken: map[vol.ID]bool{}}
			b.refuse = func(s SnapshotStep) error { return test.refuse(b, s) }
			group, err := (&snapshotTaker{b, b}).take(t.Context(), "r",
				cluster.SnapshotSpec{Name: "monday", Volumes: []vol.ID{1, 2}})
			if !errors.Is(err, test.want) || len(b.asked) != test.tries {
				t.Errorf("%v after %d tries, want %v after %d", err, len(b.asked), test.want, test.tries)
			}
			if list := b.state.SnapshotGroup(group); test.ready != (len(list) == 2 &&
				list[0].State == cluster.SnapshotReady) {
				t.Errorf("recorded: %+v", list)
			}
			if !test.ready && len(b.state.Snapshots) > 0 {
				t.Errorf("%d records are left behind", len(b.state.Snapshots))
			}
			if slices.Sort(b.steps); test.steps != nil && !slices.Equal(b.steps, test.steps) {
				t.Errorf("steps %q, want %q", b.steps, test.steps)
			}
		})
	}
}
