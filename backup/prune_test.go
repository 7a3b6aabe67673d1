package backup

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// halting is the store of a process that stands still from one of its reads on, until resumed is closed. A request
// that was sent cannot be taken back, so the read is the one that waits.
type halting struct {
	Store
	resumed chan struct{}
	// slow: the process still renews its records.
	slow  bool
	reads atomic.Int64 // before it stands still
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
	return h.Store.Put(ctx, name, data)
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
	return u.memory.List(ctx, folder, func(o Object) error {
		if strings.HasPrefix(o.Name, runFolder+pruneRuns) && o.Name != u.own && time.Now().Before(u.until) {
			return nil
		}
		return each(o)
	})
}

// pruning is a target with one pack of blocks, which a Prune has listed and could not remove.
type pruning struct {
	*testing.T
	m    *memory
	data []byte
	// user is a backup that used the pack again while Prune listed it.
	user Backup
}

func newPruning(t *testing.T) *pruning {
	x := &pruning{T: t, m: newMemory(), data: make([]byte, 512<<10)}
	lab.Fill(rand.New(rand.NewPCG(13, 1)), x.data)
	first := save(t, create(t, x.m), "first", x.data, nil, nil)
	w := x.begin("user")
	x.delete(first)
	x.prune()
	x.user = x.commit(w)
	time.Sleep(time.Hour)
	return x
}

// begin begins a backup of the data, which uses the stored blocks again if it may.
func (x *pruning) begin(volume string) *Writer {
	x.Helper()
	w, err := r0(x.m).Begin(x.Context(), Head{Volume: volume, VolumeID: volume, Size: uint64(len(x.data))}, nil)
	if err == nil {
		err = w.Data(0, x.data)
	}
	if err != nil {
		x.Fatal(err)
	}
	return w
}

func (x *pruning) commit(w *Writer) Backup {
	x.Helper()
	defer w.Close()
	b, err := w.Commit()
	if err != nil {
		x.Fatal(err)
	}
	return b
}

func (x *pruning) delete(b Backup) {
	x.Helper()
	if err := r0(x.m).Delete(x.Context(), b.ID); err != nil {
		x.Fatal(err)
	}
}

// prune prunes. It tries again while another Prune prevails: that depends on their random IDs.
func (x *pruning) prune() {
	x.Helper()
	for {
		_, err := r0(&unaware{memory: x.m}).Prune(x.Context())
		if err == nil {
			return
		}
		if !errors.Is(err, ErrBusy) {
			x.Fatal(err)
		}
	}
}

// A Prune stands still for an hour, at each of its reads in turn. Meanwhile another Prune finds the listed pack in use,
// and drops the list. Then a new run uses the pack, and the earlier user goes. The pack stays.
func TestHaltedPrune(t *testing.T) {
	for _, slow := range []bool{false, true} {
		for reads, halted := 0, true; halted && !t.Failed(); reads++ {
			synctest.Test(t, func(t *testing.T) {
				x := newPruning(t)
				h := newHalting(x.m, reads, slow)
				var ended sync.WaitGroup
				ended.Go(func() { r0(h).Prune(t.Context()) }) // it may fail
				time.Sleep(time.Hour)
				halted = h.halted()
				x.prune()
				w := x.begin("new")
				x.delete(x.user)
				x.prune()
				close(h.resumed)
				ended.Wait()
				if err := r0(x.m).Read(t.Context(), x.commit(w).ID, 0, &image{data: x.data}); err != nil {
					t.Errorf("halted at read %d, slow %v: %v", reads, slow, err)
				}
			})
		}
	}
}
