package lsfs

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestPassesAfterFailure: the hours at which passes begin. Those before the hour "until" fail.
func TestPassesAfterFailure(t *testing.T) {
	t.Parallel()
	page, other := &CorruptError{}, errors.New("the catalogue has no room")
	for name, test := range map[string]struct {
		err             error
		until, storedAt time.Duration
		want            []time.Duration
	}{
		"none fails":             {want: []time.Duration{1}},
		"another error":          {err: other, until: 4, want: []time.Duration{1, 2, 3, 4}},
		"a page":                 {err: page, until: 100, want: []time.Duration{1, 2, 4, 8, 16, 32, 56, 80}},
		"a page that is mended":  {err: page, until: 5, want: []time.Duration{1, 2, 4, 8}},
		"a page, and new blocks": {err: page, until: 11, storedAt: 10, want: []time.Duration{1, 2, 4, 8, 10, 26}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var hours []time.Duration
			var stored atomic.Int64
			began := time.Now()
			m := &merger{
				open:    func() (fingerprintCatalogue, error) { return &mapCatalogue{}, nil },
				stored:  stored.Load,
				usage:   func() usage { return usage{usable: 1000} },
				failure: func() error { return nil },
				news:    news{Logger: slog.New(slog.DiscardHandler)},
				pass: func(context.Context, fingerprintCatalogue) error {
					hour := time.Since(began) / time.Hour
					if hours = append(hours, hour); hour < test.until {
						return test.err
					}
					return nil
				},
			}
			m.init(time.Hour)
			var group sync.WaitGroup
			stop := make(chan struct{})
			group.Go(func() { m.loop(stop) })
			if test.storedAt > 0 {
				time.AfterFunc(test.storedAt*time.Hour, func() { stored.Add(1) })
			}
			time.Sleep(100 * time.Hour)
			close(stop)
			group.Wait()
			if !slices.Equal(hours, test.want) {
				t.Errorf("%s: passes at %d, want %d", name, hours, test.want)
			}
		})
	}
}
