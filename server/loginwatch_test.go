package server

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/server/iscsi"
	"github.com/twinsan/twinsan/tests/initiator"
)

// Refused logins are told once an hour each, and in bounded number.
func TestLoginWatch(t *testing.T) {
	now := time.Unix(1e9, 0)
	var told []string
	w := newLoginWatch(func(_ slog.Level, code, text string) { told = append(told, code+": "+text) }, "a")
	w.now = func() time.Time { return now }
	expect := func(want ...string) {
		t.Helper()
		if !slices.Equal(told, want) {
			t.Errorf("told %q\nwant %q", told, want)
		}
		told = nil
	}
	refused := func(name, peer string) {
		w.event(iscsi.Event{Kind: iscsi.LoginFailed, Status: 0x0201, Initiator: name, Peer: peer,
			Reason: "no host has this initiator name"})
	}
	refused("iqn.x", "192.0.2.7:1000")
	refused("iqn.x", "192.0.2.7:1001")
	expect("login-refused: node a refused a login of iqn.x from 192.0.2.7: no host has this initiator name; see: " +
		"twinsan host list")
	now = now.Add(toldAgain)
	refused("iqn.x\n", "192.0.2.7:1002")
	expect(`login-refused: node a refused a login of iqn.x\n from 192.0.2.7: no host has this initiator name; see: twinsan host list`)
	for i := range 1000 {
		refused(fmt.Sprintf("iqn.%d", i), "192.0.2.7:1000")
	}
	if len(told) != loginEvents-1 {
		t.Errorf("%d events at once", len(told))
	}
	told = nil
	now = now.Add(loginEvery)
	refused("iqn.y", "192.0.2.7:1000")
	expect("login-refused: node a refused a login of iqn.y from 192.0.2.7: no host has this initiator name; see: " +
		"twinsan host list (991 other refusals were not recorded: see the log of the node)")

	now = now.Add(toldAgain)
	taken := func(by, from string) {
		w.event(iscsi.Event{Kind: iscsi.SessionTaken, Initiator: "iqn.twin", Peer: by + ":1", Reason: from + ":1"})
	}
	taken("192.0.2.8", "192.0.2.9")
	taken("192.0.2.9", "192.0.2.8")
	expect() // a host may change its address
	taken("192.0.2.8", "192.0.2.9")
	taken("192.0.2.9", "192.0.2.8")
	expect("initiator-twice: two machines log in to node a as iqn.twin and end each other's sessions: 192.0.2.8 and " +
		"192.0.2.9; give one of them another initiator name")
}

// The reason for refusing a host stands in the cluster's events.
func TestRefusedLoginIsRecorded(t *testing.T) {
	l, _, n := solo(t)
	if _, err := initiator.Connect(t.Context(), n.config.ISCSI.Portals[0], n.id.Target,
		initiator.Options{InitiatorName: "iqn.2026-01.x:nobody"}); err == nil {
		t.Fatal("an initiator of no host is logged in")
	}
	l.await("the event", func() error {
		for _, e := range n.cluster.State().Events {
			if e.Code == "login-refused" &&
				strings.Contains(e.Text, "iqn.2026-01.x:nobody from 127.0.0.1: no host has this initiator name") {
				return nil
			}
		}
		return fmt.Errorf("events: %+v", n.cluster.State().Events)
	})
}
