package server

import (
	"context"
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"github.com/twinsan/twinsan/server/pool"
)

// TestExplainPool explains the pool of one node through the other one.
func TestExplainPool(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	ctx := t.Context()
	ca, cb := l.config("a", false), l.config("b", false)
	data := make([]byte, 64*4096)
	_, _ = rand.Read(data[:32*4096])
	copy(data[32*4096:], data[:32*4096])
	a, b := l.join(ca, cb)
	l.fill(a, b, data)
	told := 0.0
	x, err := l.follow(a, func(n *Node, here bool) (*PoolExplained, error) {
		return n.ExplainPool(ctx, "b", true, here, func(d float64) error { told = d; return nil })
	})
	if err != nil {
		t.Fatal(err)
	}
	p := &x.Pool
	if sum := p.Volumes + p.Snapshots + p.Leaving + p.Unsettled + p.Metadata + p.Garbage + p.Returning + p.Free(); sum != p.Size || p.Size != b.store.Room().Size {
		t.Errorf("the parts make %d: %+v", sum, p)
	}
	if len(p.List) != 1 || x.Names[p.List[0].ID] != "vm" || p.List[0].Mapped < 64*4096 || p.Deduplicated < 32*4096 ||
		p.List[0].Frees != p.Volumes || x.Node != "b" || x.Forecast.Known || told != 1 {
		t.Errorf("%+v", x)
	}
	refused := errors.New("enough")
	if _, err := a.ExplainPool(ctx, "a", true, false, func(float64) error {
		return refused
	}); err != nil && !errors.Is(err, refused) {
		t.Error(err)
	}
	stopped, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := a.ExplainPool(stopped, "a", true, false, nil); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if _, err := a.ExplainPool(ctx, "z", true, false, nil); !errors.Is(err, ErrNotFound) {
		t.Error(err)
	}
	b.note(time.Now())
	l.close(b)
	if h := pool.ReadHistory(cb.DataDir); len(h.Notes) != 1 || h.Notes[0].Live <= 0 {
		t.Errorf("%s holds %+v", pool.HistoryFile, h)
	}
}
