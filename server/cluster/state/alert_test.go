package state

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func receiver(name string) *AddAlertReceiver {
	return &AddAlertReceiver{AlertReceiver{Name: name, Kind: AlertMail, Server: "smtp://mail.example:587",
		From: "san@example.org", To: []string{"ops@example.org"}, Least: AlertDegraded, QuietFrom: 60, QuietTo: 120}}
}

func condition(about string) ToldAlert {
	return ToldAlert{AlertKey: AlertKey{"node-down", about}, Severity: AlertDegraded, Cause: "gone", Begun: day, Last: day}
}

// The cluster remembers what each receiver knows, and says once that one cannot be reached.
func TestAlertReceivers(t *testing.T) {
	b := newBench(t)
	b.ok(receiver("ops"))
	b.ok(receiver("boss"))
	made := b.m.State.AlertReceivers
	if made[0].Name != "boss" || made[1].Name != "ops" {
		t.Fatalf("the receivers are %+v", made)
	}
	report := AlertReport{Receiver: "ops", Created: made[1].Created,
		Told: []ToldAlert{condition("node a"), condition("node b")}}
	b.ok(&ReportAlerts{report})
	again := condition("node a")
	again.Last = day.Add(24 * 60 * 60 * 1e9)
	b.ok(&ReportAlerts{AlertReport{Receiver: "ops", Created: report.Created, Told: []ToldAlert{again},
		Over: []AlertKey{{"node-down", "node b"}, {"node-down", "node c"}}}})
	if told := b.m.State.AlertReceiver("ops").Told; !reflect.DeepEqual(told, []ToldAlert{again}) {
		t.Errorf("ops knows of %+v", told)
	}
	if len(b.m.State.AlertReceiver("boss").Told) != 0 || len(made[1].Told) != 0 {
		t.Error("another receiver, or an older state, knows it too")
	}

	codes := func(after int) (out []string) {
		for _, e := range b.m.State.Events[after:] {
			out = append(out, e.Code)
		}
		return out
	}
	before := len(b.m.State.Events)
	for _, trouble := range []string{"refused", "no route", "", ""} {
		b.ok(&ReportAlerts{AlertReport{Receiver: "ops", Created: report.Created, Trouble: trouble}})
		if r := b.m.State.AlertReceiver("ops"); r.Trouble != trouble || r.TroubleSince.IsZero() != (trouble == "") ||
			len(r.Told) != 1 {
			t.Errorf("after %q: %+v", trouble, r)
		}
	}
	if got := codes(before); !slices.Equal(got, []string{"alert-failed", "alert-restored"}) {
		t.Errorf("events %v", got)
	}

	old := report
	old.Created = day.Add(-1)
	b.ok(&ReportAlerts{old}) // for an earlier receiver of the name
	old.Receiver = "nobody"
	b.ok(&ReportAlerts{old})
	if n := len(b.m.State.AlertReceiver("ops").Told); n != 1 {
		t.Errorf("a report for another receiver left %d conditions", n)
	}
	if again, err := Unmarshal(must(b.m.State.Marshal())(t)); err != nil || again.Hash() != b.m.State.Hash() ||
		!reflect.DeepEqual(again.AlertReceivers, b.m.State.AlertReceivers) {
		t.Errorf("a snapshot forgets receivers: %v", err)
	}

	for name, change := range map[string]func(*AlertReceiver){
		"no name": func(r *AlertReceiver) { r.Name = "a b" }, "kind": func(r *AlertReceiver) { r.Kind = 7 },
		"no server": func(r *AlertReceiver) { r.Server = "" }, "severity": func(r *AlertReceiver) { r.Least = 3 },
		"quiet": func(r *AlertReceiver) { r.QuietTo = 24 * 60 }, "to": func(r *AlertReceiver) { r.To = make([]string, 33) },
	} {
		x := receiver("new")
		change(&x.Receiver)
		if r := b.do(x); r.Code != CodeInvalid {
			t.Errorf("%s: %+v", name, r)
		}
	}
	b.refused(CodeExists, receiver("ops"))
	b.refused(CodeNotFound, &RemoveAlertReceiver{"nobody"})
	b.ok(&RemoveAlertReceiver{"boss"})
	for i := range maxReceivers - 1 {
		b.ok(receiver(strings.Repeat("x", i+1)))
	}
	b.refused(CodeRefused, receiver("one-more"))
}

// A receiver is changed in place. It keeps what it knows; a new place is told of everything that lasts.
func TestSetAlertReceiver(t *testing.T) {
	b := newBench(t)
	b.ok(receiver("ops"))
	first := b.m.State.AlertReceiver("ops")
	b.ok(&ReportAlerts{AlertReport{Receiver: "ops", Created: first.Created, Told: []ToldAlert{condition("node a")},
		Trouble: "refused"}})
	set := func(change func(*AlertReceiver)) *AlertReceiver {
		t.Helper()
		x := *b.m.State.AlertReceiver("ops")
		x.Told = nil
		change(&x)
		b.ok(&SetAlertReceiver{x})
		return b.m.State.AlertReceiver("ops")
	}
	r := set(func(r *AlertReceiver) { r.Least = AlertUnavailable })
	if r.Least != AlertUnavailable || r.Trouble != "" || !reflect.DeepEqual(r.Told, []ToldAlert{condition("node a")}) {
		t.Errorf("with another severity: %+v", r)
	}
	// A delivery to the old receiver says nothing about the present one.
	b.ok(&ReportAlerts{AlertReport{Receiver: "ops", Created: first.Created, Trouble: "refused"}})
	b.refused(CodeRefused, &SetAlertReceiver{*first})
	if r := b.m.State.AlertReceiver("ops"); r.Trouble != "" || r.Least != AlertUnavailable {
		t.Errorf("an earlier form of the receiver has an effect: %+v", r)
	}
	r = set(func(r *AlertReceiver) { r.To = []string{"boss@example.org"} })
	if len(r.Told) != 1 || !r.Told[0].Last.IsZero() || r.Told[0].Begun.IsZero() {
		t.Errorf("somebody else is thought to know %+v", r.Told)
	}
	for code, change := range map[code]func(*AlertReceiver){
		CodeNotFound: func(r *AlertReceiver) { r.Name = "nobody" }, CodeInvalid: func(r *AlertReceiver) { r.Server = "" },
	} {
		x := *r
		change(&x)
		b.refused(code, &SetAlertReceiver{x})
	}
	x := *r
	x.Kind = AlertSyslog
	b.refused(CodeInvalid, &SetAlertReceiver{x})
	if need := NeedsLevel(&SetAlertReceiver{}); need != 11 {
		t.Errorf("a cluster of level %d would take it", need)
	}
}

// Programs of lower levels read none of this: neither commands nor secrets that are sealed anew.
func TestAlertsNeedLevel(t *testing.T) {
	for _, x := range []Command{&AddAlertReceiver{}, &RemoveAlertReceiver{}, &ReportAlerts{}} {
		if need := NeedsLevel(x); need != levelAlerts {
			t.Errorf("a cluster of level %d would take %T", need, x)
		}
	}
	plain := &Reseal{[]Resealed{{Name: secretName{Host: "h"}}}}
	alert := &Reseal{[]Resealed{{Name: secretName{Alert: "ops"}}}}
	if a, b := versionOf(&Envelope{}, plain), versionOf(&Envelope{Caller: "x"}, alert); a >= 10 || b != 10 {
		t.Errorf("secrets of hosts are written in version %d, those of alerts in %d", a, b)
	}
	for _, x := range []Command{plain, alert} {
		if _, again, err := DecodeCommand(must(EncodeCommand(Envelope{}, x))(t)); err != nil ||
			!reflect.DeepEqual(again, x) {
			t.Errorf("%+v became %+v: %v", x, again, err)
		}
	}
	s := State{Cluster: ClusterInfo{FeatureLevel: LevelKeys}}
	if v := s.encoding(); v != 9 {
		t.Errorf("a cluster of level 9 writes version %d", v)
	}
}
