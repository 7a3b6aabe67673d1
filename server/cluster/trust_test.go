package cluster

import (
	"crypto/tls"
	"crypto/x509"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/server/cluster/state"
)

// The event of a change names who asked for it, on every node; a cluster with older programs gets none to read.
func TestCallerInEvent(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	l.ready(a)
	b := l.join("b", RoleData, l.init.DataToken)
	l.ready(b)
	ctx := WithCaller(testContext(t), "admin alice from 10.0.0.9")
	if _, err := b.CreateVolume(ctx, VolumeSpec{Name: "vm1", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the event with its caller", func() bool {
		return slices.ContainsFunc(a.State().Events, func(e Event) bool {
			return e.Code == "volume-created" && e.Caller == "admin alice from 10.0.0.9"
		})
	})
	env := state.Envelope{Now: today, By: 1}
	if data := must(state.EncodeCommand(env, &state.RemoveHost{Name: "h"}))(t); data[0] != 1 {
		t.Errorf("a command without a caller has version %d", data[0])
	}
}

// A withdrawn certificate is refused by every node at the next question.
func TestWithdrawnAdministrator(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	l.ready(a)
	key := must(newKey())(t)
	ctx := WithCaller(testContext(t), "admin root from 10.0.0.9")
	der, _, _, err := a.IssueAdminCertificate(ctx, must(newCSR(key))(t), "alice")
	if err != nil {
		t.Fatal(err)
	}
	cert := must(x509.ParseCertificate(der))(t)
	if err := a.AdmitsAdministrator("alice", cert); err != nil {
		t.Error(err)
	}
	list, unlisted, err := a.Administrators(ctx)
	if err != nil || len(list) != 1 || list[0].Name != "alice" || !unlisted.IsZero() {
		t.Errorf("%+v %v %v", list, unlisted, err)
	}
	_, err = a.RemoveAdministrator(ctx, "root")
	wantErr(t, err, ErrNotFound)
	for _, token := range []bool{false, true} {
		account := Account{Token: token, Name: "backup", Role: Viewer, Secret: strings.Repeat("0", 64)}
		if _, err := a.SetAccount(WithCaller(ctx, "admin alice from 10.0.0.9"), account, false); err != nil {
			t.Fatal(err)
		}
	}
	left, err := a.RemoveAdministrator(ctx, "alice")
	if want := (Issued{Users: []string{"backup"}, Tokens: []string{"backup"}}); err != nil ||
		!reflect.DeepEqual(left, want) {
		t.Errorf("%+v, %v, want %+v", left, err, want)
	}
	wantErr(t, a.AdmitsAdministrator("alice", cert), ErrNotMember)
	peer, err := a.PeerOf(tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}})
	if err == nil {
		t.Errorf("a new connection of %+v", peer)
	}
}

// Repeated requests to join without a token do not block a node that has a token.
func TestStrangersKeepNoJoinOut(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	l.ready(a)
	a.joins.mu.Lock()
	a.joins.tokens, a.joins.last = 0, time.Now().Add(time.Hour)
	a.joins.mu.Unlock()
	l.ready(l.join("b", RoleData, l.init.DataToken))
}

// A certificate that is asked of a node which has just started is taken afterwards like any other.
func TestAdministratorAdmittedAtStart(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.ready(l.members["a"])
	l.crash("a")
	a := l.restart("a")
	der, _, _, err := a.IssueAdminCertificate(testContext(t), must(newCSR(must(newKey())(t)))(t), "alice")
	if err != nil {
		t.Fatal(err)
	}
	if err := a.AdmitsAdministrator("alice", must(x509.ParseCertificate(der))(t)); err != nil {
		t.Error(err)
	}
}
