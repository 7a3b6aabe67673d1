package backups

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
)

// Two clusters save volumes of one name at one target. Neither gets the other's backup without asking for it.
func TestNamesakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		one, _, _ := pair(t)
		two, _, _ := pair(t)
		shared := Target{Name: "shared", Directory: t.TempDir()}
		_, key, err := one.room.AddBackupTarget(t.Context(), shared, Secrets{})
		if err == nil {
			_, _, err = two.room.AddBackupTarget(t.Context(), shared, Secrets{Key: key})
		}
		if err != nil {
			t.Fatal(err)
		}
		uuidOf := func(s *seat) string { return s.State().VolumeNamed("vm1").UUID.String() }
		save := func(s *seat) {
			if _, err := s.room.RunBackup(t.Context(), "shared", []string{"vm1"}); err != nil {
				t.Fatal(err)
			}
			live(t, time.Minute, nil, s)
		}
		finds := func(s *seat, f Filter, want *seat) {
			t.Helper()
			if b, err := s.room.newest(t.Context(), f); err != nil || b.VolumeID != uuidOf(want) {
				t.Errorf("%+v: %+v, %v; want volume %s", f, b, err, uuidOf(want))
			}
		}
		byName := Filter{Volume: "vm1"}
		save(one)
		early := time.Now().Add(-time.Second)
		save(two)
		finds(one, byName, two) // one after the other, as after a failover
		finds(two, Filter{Volume: "vm1", Until: early}, one)

		save(one)
		finds(one, byName, one)
		finds(two, Filter{Volume: uuidOf(one)}, one)
		for _, f := range []Filter{byName, {Volume: "vm1", Until: early}} {
			_, err := two.room.newest(t.Context(), f)
			if !errors.Is(err, cluster.ErrRefused) || !strings.Contains(err.Error(), uuidOf(two)) {
				t.Errorf("%+v: %v, want a refusal with the UUIDs", f, err)
			}
		}
	})
}
