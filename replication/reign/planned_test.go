package reign

import (
	"slices"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

func TestCede(t *testing.T) {
	g := activeReign(t)
	if g.Cede(10*second, 3) || g.Cede(10*second, 1) {
		t.Fatal("given to a node that is not in sync, or to itself")
	}
	if !g.Cede(10*second, 2) {
		t.Fatal("cannot give the volume away")
	}
	p := proposals(g)
	if len(p) != 1 || p[0].Owner != 2 || len(p[0].InSync) != 2 {
		t.Fatalf("M6: proposed %+v", p)
	}
	g.Proposed(10*second, p[0], Record{}, ErrOutcomeUnknown)
	g.Tick(11 * second)
	if q := proposals(g); len(q) != 1 || q[0].Owner != 2 {
		t.Fatalf("M7: repeated %+v", q)
	}
	g.Recorded(11*second, testRecord(3, 2, 1, 2), true)
	if a := g.take(); len(a) != 1 || a[0].Kind != GiveAway || g.role != Standby {
		t.Errorf("role %v, actions %+v: a planned move drops no session", g.role, a)
	}
	// The other one took over at the same moment.
	g = activeReign(t)
	g.Cede(10*second, 2)
	g.take()
	g.Recorded(11*second, testRecord(3, 2, 2), true)
	if a := g.take(); len(a) != 1 || a[0].Kind != Demote {
		t.Errorf("Z1: actions %+v after a take-over", a)
	}
	// Refused: it serves on.
	g = activeReign(t)
	g.Cede(10*second, 2)
	p = proposals(g)
	g.Proposed(11*second, p[0], testRecord(2, 1, 1, 2), ErrConflict)
	if a := g.take(); len(a) != 1 || a[0].Kind != Keep || g.role != Active {
		t.Errorf("role %v, actions %+v after a refused move", g.role, a)
	}
}

// TestGiven: a node to which the owner moves the volume waits for no lease. A node that only finds
// itself recorded as the owner does.
func TestGiven(t *testing.T) {
	for name, tt := range map[string]struct {
		rec  Record
		want Instant
	}{
		"given":             {testRecord(3, 2, 1, 2), 0},
		"missed a change":   {testRecord(4, 2, 1, 2), (20 * second).After(DefaultTiming.Grace)},
		"the owner is gone": {testRecord(3, 2, 2), (20 * second).After(DefaultTiming.Grace)},
	} {
		g := standbyReign(20 * second)
		g.Grant(20*second, 1, vol.Epoch(2), true)
		g.Recorded(20*second+1, tt.rec, true)
		a := g.take()
		if len(a) != 1 || a[0].Kind != Activate || a[0].At != tt.want || a[0].Given != (tt.want == 0) {
			t.Errorf("%s: %+v, want activation after %d", name, a, tt.want)
		}
	}
}

// TestGivenToUnfit (M1): a node is recorded as owner, and its copy does not count: its disk was replaced during a move.
// It gives the volume back and leaves the in-sync set, instead of striking the copies that do count.
func TestGivenToUnfit(t *testing.T) {
	g := standbyReign(20 * second)
	g.Recorded(20*second, testRecord(3, 2, 1, 2, 3), false)
	g.take()
	g.Tick((21 * second).After(DefaultTiming.BootWait + DefaultTiming.Stall))
	if p := proposals(g); len(p) != 1 || p[0].Owner != 1 || !slices.Equal(p[0].InSync, []NodeID{1, 3}) {
		t.Errorf("proposed %+v", p)
	}
}
