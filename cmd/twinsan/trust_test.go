package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/twinsan/twinsan/api/apitest"
	"github.com/twinsan/twinsan/server"
	nodestatus "github.com/twinsan/twinsan/server/status"
)

// A join token need not stand on the command line.
func TestJoinToken(t *testing.T) {
	dir := t.TempDir()
	full, empty := filepath.Join(dir, "full"), filepath.Join(dir, "empty")
	for path, text := range map[string]string{full: "tw1-file\n", empty: "\n"} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, test := range []struct{ token, file, want, wrong string }{
		{"tw1-x", "", "tw1-x", ""},
		{"", full, "tw1-file", ""},
		{"", "-", "tw1-input", ""},
		{"-", "", "tw1-input", ""},
		{"", "", "", ""},
		{"tw1-x", full, "", "exclude"},
		{"", empty, "", "no join token"},
		{"", filepath.Join(dir, "missing"), "", "missing"},
	} {
		a := &app{in: strings.NewReader("tw1-input\n")}
		got, err := setupCommands{a}.joinToken(test.token, test.file)
		if got != test.want || (err != nil) != (test.wrong != "") ||
			err != nil && !strings.Contains(err.Error(), test.wrong) {
			t.Errorf("--token %q --token-file %q: %q, %v", test.token, test.file, got, err)
		}
	}
}

// A rotation that somebody else has cancelled is not called a replacement.
func TestRotationIsCancelledMeanwhile(t *testing.T) {
	c := newCLI(t)
	for i, test := range []struct {
		event, want string
		code        int
	}{
		{"keys-replaced", "the old ones are no longer valid", 0},
		{"keys-cancelled", "keeps its old keys", exitDegraded},
	} {
		c.backend.Emit(nodestatus.Event{Number: uint64(100 + i), Code: test.event})
		out, errs, code := c.run(t.Context(), "cluster", "rotate-keys", "--yes")
		if code != test.code || !strings.Contains(out, test.want) {
			t.Errorf("%s: exit code %d: %s%s", test.event, code, out, errs)
		}
	}
}

// Credentials are listed and withdrawn, and events say who asked for a change.
func TestTrustIsTakenBack(t *testing.T) {
	c := newCLI(t)
	later := apitest.Epoch.Add(time.Hour)
	c.backend.TokenList = []server.TokenInfo{{ID: "abc123", Role: nodestatus.Witness, Expires: later}}
	c.backend.Admins = []server.Administrator{
		{Name: "alice", Issued: apitest.Epoch, Expires: later, By: "uid 0"},
		{Name: "bob", Issued: apitest.Epoch, Expires: later, By: "admin alice"},
	}
	c.backend.EventList[1].Caller = "admin alice from 10.0.0.9"
	c.backend.Caller = "admin alice"
	if _, errs, code := c.run(t.Context(), "token", "create", "backup", "--role", "viewer"); code != 0 {
		t.Fatal(errs)
	}
	for _, test := range []struct {
		line string
		code int
		want []string
	}{
		{"cluster token list", 0, []string{"abc123", "witness"}},
		{"cluster token remove abc123", 0, []string{"abc123 is withdrawn"}},
		{"cluster token remove abc123", 1, []string{"abc123"}},
		{"cluster token list -o json", 0, []string{`"tokens": []`}},
		{"cluster admin list", 0, []string{"alice", "uid 0", "bob", "admin alice"}},
		{"cluster admin remove alice", 0, []string{"alice are withdrawn", "bob, which stay",
			"access tokens backup, which stay"}},
		{"cluster admin list -o json", 0, []string{`"name": "bob"`, `"issued_by": "admin alice"`}},
		{"events", 0, []string{"(admin alice from 10.0.0.9)"}},
	} {
		out, errs, code := c.run(t.Context(), strings.Fields(test.line)...)
		if code != test.code {
			t.Errorf("%s: exit code %d: %s", test.line, code, errs)
		}
		for _, want := range test.want {
			if !strings.Contains(out+errs, want) {
				t.Errorf("%s: no %q in\n%s%s", test.line, want, out, errs)
			}
		}
	}
}

// Whose certificate was withdrawn is not sent to look for nodes that are down.
func TestRefusedCertificate(t *testing.T) {
	_, text := explain(status.Error(codes.Unavailable,
		`connection error: desc = "error reading server preface: remote error: tls: bad certificate"`))
	if !strings.Contains(text, "cluster admin-cert") {
		t.Error(text)
	}
	_, text = explain(status.Error(codes.Unavailable, "connection refused"))
	if strings.Contains(text, "certificate") {
		t.Error(text)
	}
}

// People read what a node has said, and not how it came here. An error about a name that is taken says what to do.
func TestExplain(t *testing.T) {
	full := status.Error(codes.FailedPrecondition, "no space left\n  see: twinsan pool explain")
	for _, x := range []struct {
		err  error
		code int
		want string
	}{
		{fmt.Errorf("%w\n  volume big is incomplete", full), exitRefused,
			"no space left\n  see: twinsan pool explain\n  volume big is incomplete"},
		{status.Error(codes.AlreadyExists, "there is a volume data already"), exitFailed,
			"there is a volume data already\n  choose another name, or look at that one: twinsan volume show data"},
		{status.Error(codes.AlreadyExists, "there is a user bob already"), exitFailed,
			"there is a user bob already\n  for another password or role: twinsan user passwd bob"},
		{status.Error(codes.AlreadyExists, "there is a node b already"), exitFailed, "there is a node b already"},
	} {
		if code, text := explain(x.err); code != x.code || text != x.want {
			t.Errorf("%v: exit %d, %q", x.err, code, text)
		}
	}
}
