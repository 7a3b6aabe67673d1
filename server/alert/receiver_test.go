package alert

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/server/cluster"
)

// Settings that an administrator does not name stay as they are. A password never goes to a server for which it was not
// given.
func TestChange(t *testing.T) {
	q, _, _ := nodes(t)
	x := NewTeller(seat{q, 1}, nil, nil)
	add := func(r Receiver, secret string) {
		t.Helper()
		if _, err := x.AddAlertReceiver(t.Context(), r, secret); err != nil {
			t.Fatal(err)
		}
	}
	add(Receiver{Name: "ops", Kind: "mail", Server: "mail.example.org", To: []string{"ops@example.org"}, User: "san",
		Severity: "degraded", Quiet: "22:00-07:00"}, "password")
	add(Receiver{Name: "chat", Kind: "slack"}, "https://hooks.example.org/one")
	add(Receiver{Name: "log", Kind: "syslog", Server: "udp://10.0.0.9"}, "")
	if _, err := x.AddAlertReceiver(t.Context(), Receiver{Name: "log", Kind: "syslog", Server: "local"},
		""); !errors.Is(err, cluster.ErrExists) || !strings.Contains(err.Error(), "twinsan alert set log") {
		t.Errorf("a second one of the name: %v", err)
	}

	none, word, night, boss, plain := "", "none", "22:00-07:00", "boss", "smtp-plain://mail.example.org"
	ops := Receiver{Name: "ops", Kind: "mail", Server: "smtp://mail.example.org:587", From: "ops@example.org",
		To: []string{"ops@example.org"}, User: "san", Severity: "degraded", Quiet: "22:00-07:00"}
	for _, c := range []struct {
		what   string
		change Change
		want   func(*Receiver)
		secret string
	}{
		{"severity", Change{Name: "ops", Severity: "advice"}, func(r *Receiver) { r.Severity = "advice" }, "password"},
		{"no quiet time", Change{Name: "ops", Quiet: &none}, func(r *Receiver) { r.Quiet = "" }, "password"},
		{"a quiet time", Change{Name: "ops", Quiet: &night}, func(r *Receiver) { r.Quiet = night }, "password"},
		{"none, in a word", Change{Name: "ops", Quiet: &word}, func(r *Receiver) { r.Quiet = "" }, "password"},
		{"addresses, and the sender with them", Change{Name: "ops", To: []string{"a@example.org", "b@example.org"}},
			func(r *Receiver) { r.To, r.From = []string{"a@example.org", "b@example.org"}, "a@example.org" }, "password"},
		{"password", Change{Name: "ops", Password: "new"}, func(*Receiver) {}, "new"},
		{"user and password", Change{Name: "ops", User: &boss, Password: "his"}, func(r *Receiver) { r.User = boss }, "his"},
		{"no login", Change{Name: "ops", User: &none, Server: plain}, func(r *Receiver) {
			r.User, r.Server = "", plain+":25"
		}, ""},
	} {
		got, err := x.SetAlertReceiver(t.Context(), c.change)
		if err != nil {
			t.Errorf("%s: %v", c.what, err)
			continue
		}
		c.want(&ops)
		if !reflect.DeepEqual(*got, ops) {
			t.Errorf("%s: %+v, want %+v", c.what, *got, ops)
		}
		if secret := string(q.LastState().AlertReceiver("ops").Secret); secret != c.secret {
			t.Errorf("%s: the password is %q", c.what, secret)
		}
	}
	if got, err := x.SetAlertReceiver(t.Context(), Change{Name: "chat", URL: "https://other.example.org/two"}); err != nil ||
		got.Server != "https://other.example.org" {
		t.Errorf("%+v, %v", got, err)
	}

	add(Receiver{Name: "safe", Kind: "mail", Server: "mail.example.org", To: []string{"ops@example.org"}, User: "san"},
		"password")
	for what, c := range map[string]Change{
		"the password at another server": {Name: "safe", Server: "evil.example.org"},
		"the password of another user":   {Name: "safe", User: &boss},
		"a login without encryption":     {Name: "safe", Server: plain},
		"a mail server with a URL":       {Name: "safe", URL: "https://hooks.example.org/"},
		"a webhook with a server":        {Name: "chat", Server: "mail.example.org"},
		"syslog with addresses":          {Name: "log", To: []string{"ops@example.org"}},
		"a severity":                     {Name: "log", Severity: "bad"},
	} {
		if got, err := x.SetAlertReceiver(t.Context(), c); !errors.Is(err, cluster.ErrInvalid) {
			t.Errorf("%s: %+v, %v", what, got, err)
		}
	}
	if _, err := x.SetAlertReceiver(t.Context(), Change{Name: "nobody"}); !errors.Is(err, cluster.ErrNotFound) {
		t.Errorf("nobody: %v", err)
	}
}
