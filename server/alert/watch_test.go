package alert

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/status"
)

// noon is a moment on the wall clock of the nodes.
var noon = time.Date(2026, 12, 21, 12, 0, 0, 0, time.FixedZone("X", 3600))

var (
	down    = status.Problem{Severity: status.Degraded, Code: "node-down", About: "node b", Cause: "node b does not answer"}
	offline = status.Problem{Severity: status.Unavailable, Code: "volume-offline", About: "volume vm", Cause: "vm is away"}
	slow    = status.Problem{Severity: status.Healthy, Code: "device-slow", About: "device sdb", Cause: "sdb is slow"}
)

// story is a receiver that a Watch tells what happens.
type story struct {
	t   *testing.T
	now time.Time
	Watch
	receiver *cluster.AlertReceiver
	fail     error // messages do not arrive
}

// tell lets time pass, with these problems at its end, and returns what the receiver is told then.
func (s *story) tell(after time.Duration, problems ...status.Problem) string {
	s.now = s.now.Add(after)
	s.Look(s.now, problems)
	items := s.Due(s.receiver)
	var out []string
	for _, i := range items {
		out = append(out, string(i.State)+" "+i.Code)
	}
	if len(items) > 0 {
		x := report(s.receiver, items, s.now, s.fail)
		s.receiver = s.receiver.After(&x)
	}
	return strings.Join(out, ", ")
}

func (s *story) want(got, want string) {
	s.t.Helper()
	if got != want {
		s.t.Fatalf("at %s the receiver is told %q, not %q", s.now.Format(time.DateTime), got, want)
	}
}

func newStory(t *testing.T, r cluster.AlertReceiver) *story {
	r.Name = "ops"
	return &story{t: t, now: noon, receiver: &r}
}

// A condition is told once when it begins, once a day while it lasts, and once when it is over.
func TestToldOnce(t *testing.T) {
	s := newStory(t, cluster.AlertReceiver{})
	s.want(s.tell(0), "")
	s.want(s.tell(time.Second, down), "")
	s.want(s.tell(settle-time.Second, down), "")
	s.want(s.tell(time.Second, down, slow), "begun node-down")
	s.want(s.tell(time.Second, down, slow), "")
	s.want(s.tell(settle, down, slow), "begun device-slow")
	changed := down
	changed.Cause = "node b does not answer since noon"
	s.want(s.tell(remindEvery-settle-2*time.Second, changed, slow), "")
	s.want(s.tell(time.Second, changed, slow), "lasts node-down")
	s.want(s.tell(settle, changed, slow), "")
	s.want(s.tell(time.Second, changed, slow), "lasts device-slow")
	s.want(s.tell(time.Second, slow), "")
	s.want(s.tell(settle-2*time.Second, slow), "")
	s.want(s.tell(time.Second, slow), "over node-down")
	s.want(s.tell(settle, slow), "")
	s.want(s.tell(time.Second, down, slow), "")
	s.want(s.tell(settle, down, slow), "begun node-down")
}

// A problem that comes and goes within seconds is not told each time.
func TestFlapping(t *testing.T) {
	s := newStory(t, cluster.AlertReceiver{})
	s.want(s.tell(0, down), "")
	s.want(s.tell(settle/2), "") // the node restarts
	s.want(s.tell(settle), "")
	var told []string
	for i := range 20 {
		problems := []status.Problem{down}
		if i%2 == 1 {
			problems = nil
		}
		if now := s.tell(settle/2, problems...); now != "" {
			told = append(told, now)
		}
	}
	if !slices.Equal(told, []string{"begun node-down"}) {
		t.Errorf("a node that comes and goes is told as %q", told)
	}
}

// A receiver hears of nothing below its severity, and of a condition again when it gets worse.
func TestSeverity(t *testing.T) {
	s := newStory(t, cluster.AlertReceiver{Least: cluster.AlertDegraded})
	s.tell(0, offline, down, slow)
	s.want(s.tell(settle, offline, down, slow), "begun volume-offline, begun node-down")
	worse := down
	worse.Severity = status.Unavailable
	s.want(s.tell(time.Second, worse, slow), "begun node-down")
	s.want(s.tell(settle, down, slow), "over volume-offline")
}

// In the quiet time only outages are told. The rest is told at its end, if it lasts.
func TestQuiet(t *testing.T) {
	s := newStory(t, cluster.AlertReceiver{QuietFrom: 22 * 60, QuietTo: 7 * 60})
	s.tell(0, slow)
	s.want(s.tell(settle, slow), "begun device-slow")
	s.want(s.tell(10*time.Hour, down), "") // 22:00
	s.want(s.tell(time.Minute, offline, down), "")
	s.want(s.tell(time.Minute, offline, down), "begun volume-offline")
	s.want(s.tell(time.Minute, down), "over volume-offline")
	s.want(s.tell(8*time.Hour+55*time.Minute, down), "") // 6:58
	s.want(s.tell(2*time.Minute, down), "begun node-down, over device-slow")

	day := cluster.AlertReceiver{QuietFrom: 9 * 60, QuietTo: 17 * 60}
	for at, want := range map[time.Duration]bool{-3*time.Hour - 1: false, -3 * time.Hour: true, 5*time.Hour - 1: true,
		5 * time.Hour: false} {
		if got := quiet(&day, noon.Add(at)); got != want {
			t.Errorf("quiet %s from noon: %t", at, got)
		}
	}
	if quiet(&cluster.AlertReceiver{}, noon) {
		t.Error("a receiver without a quiet time has one")
	}
}

// A node that takes over knows what was told. It tells nothing before the last message of the other one is recorded.
func TestTakeOver(t *testing.T) {
	s := newStory(t, cluster.AlertReceiver{})
	s.tell(0, down, slow)
	s.want(s.tell(settle, down, slow), "begun node-down, begun device-slow")
	s.Watch = Watch{}
	s.want(s.tell(time.Minute, down, offline), "")
	s.want(s.tell(settle, down, offline), "begun volume-offline, over device-slow")
	if settle <= sendMax+recordMax {
		t.Errorf("a message may be under way for %s when the next node begins", sendMax+recordMax)
	}
}

// A receiver that could not be reached hears afterwards of everything, also of what is over.
func TestNothingIsLost(t *testing.T) {
	s := newStory(t, cluster.AlertReceiver{})
	s.fail = errors.New("no route")
	s.tell(0, down, offline)
	s.want(s.tell(settle, down, offline), "begun node-down, begun volume-offline")
	s.want(s.tell(time.Second, down), "begun node-down")
	if s.receiver.Trouble != "no route" {
		t.Errorf("the trouble is %q", s.receiver.Trouble)
	}
	s.want(s.tell(settle, down), "begun node-down, over volume-offline")
	s.fail = nil
	s.want(s.tell(time.Second, down), "begun node-down, over volume-offline")
	if s.receiver.Trouble != "" {
		t.Errorf("the trouble is still %q", s.receiver.Trouble)
	}
	s.want(s.tell(time.Second, down), "")
	s.want(s.tell(settle), "over node-down")
	s.want(s.tell(settle), "")
}

// A receiver that cannot be reached is not told that. The others are.
func TestOwnTrouble(t *testing.T) {
	problem := status.Problem{Severity: status.Healthy, Code: status.AlertFailed, About: status.ReceiverOf("ops")}
	s := newStory(t, cluster.AlertReceiver{})
	s.tell(0, problem)
	s.want(s.tell(settle, problem), "")
	s.receiver.Name = "boss"
	s.want(s.tell(time.Second, problem), "begun alert-failed")
}

// An alert that the cluster cannot record is not told again and again.
func TestFullMemory(t *testing.T) {
	s := newStory(t, cluster.AlertReceiver{Told: make([]cluster.ToldAlert, 0, cluster.MaxTold)})
	for i := range cluster.MaxTold - 1 {
		s.receiver.Told = append(s.receiver.Told, cluster.ToldAlert{
			AlertKey: cluster.AlertKey{Code: "x", About: string(rune('a' + i))}, Last: noon})
	}
	s.tell(0, down, offline)
	if got := s.tell(settle, down, offline); strings.Count(got, "begun") != 1 {
		t.Errorf("%d conditions begin", strings.Count(got, "begun"))
	}
}
