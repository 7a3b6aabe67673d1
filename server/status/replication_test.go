package status

import (
	"testing"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/server/cluster"
)

// A copy may be three intervals old; a volume that two clusters use is the worst.
func TestReplicationProblems(t *testing.T) {
	now := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	for _, x := range []struct {
		what   string
		change func(*cluster.Relation)
		code   string
	}{
		{"current", func(*cluster.Relation) {}, ""},
		{"late", func(r *cluster.Relation) { r.Points[0].Taken = now.Add(-16 * time.Minute) }, "replicate-late"},
		{"late here too", func(r *cluster.Relation) {
			r.Role, r.Points[0].Taken = cluster.RelationReceives, now.Add(-16*time.Minute)
		}, "replicate-late"},
		{"the first content is on its way", func(r *cluster.Relation) { r.Points = nil }, ""},
		{"nothing can arrive", func(r *cluster.Relation) {
			r.Points, r.Trouble, r.TroubleSince = nil, "refused", now.Add(-time.Hour)
		}, "replicate-late"},
		{"the other clock is ahead", func(r *cluster.Relation) {
			r.Role, r.Points[0].Taken = cluster.RelationReceives, now.Add(2*time.Hour)
		}, "replicate-clock"},
		{"paused", func(r *cluster.Relation) { r.Paused, r.Points[0].Taken = true, now.Add(-time.Hour) }, "replicate-paused"},
		{"split", func(r *cluster.Relation) { r.Split, r.Paused = true, true }, "replicate-split"},
		{"closed in both clusters", func(r *cluster.Relation) {
			r.Role, r.Since = cluster.RelationYields, now.Add(-time.Hour)
		}, "replicate-yields"},
	} {
		r := &cluster.Relation{ID: uuid.UUID{1}, ClusterName: "far", Role: cluster.RelationSends, Every: 5 * time.Minute,
			Members: []cluster.RelationMember{{Volume: 1}}, Points: []cluster.Point{{Name: "p", Taken: now.Add(-6 * time.Minute)}}}
		x.change(r)
		state := &cluster.State{Volumes: []*cluster.Volume{{ID: 1, Name: "data"}}, Relations: []*cluster.Relation{r}}
		s := &Status{Health: Healthy}
		s.add(replicationProblems(state, now))
		switch {
		case x.code == "" && len(s.Problems) == 0 && s.Health == Healthy:
		case len(s.Problems) != 1 || s.Problems[0].Code != x.code || s.Health != s.Problems[0].Severity:
			t.Errorf("%s: %s %+v", x.what, s.Health, s.Problems)
		}
	}
}
