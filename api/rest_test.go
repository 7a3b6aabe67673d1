package api_test

import (
	"bufio"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/api/apitest"
	"github.com/twinsan/twinsan/api/rest"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/status"
)

// browser speaks HTTP to a node.
type browser struct {
	t    *testing.T
	base string
	http.Client
	header http.Header
}

// browse returns a client that shows the certificate of an identity; empty: none.
func (a *authority) browse(t *testing.T, address, uri string) *browser {
	t.Helper()
	config := &tls.Config{InsecureSkipVerify: true}
	if uri != "" {
		config.Certificates = []tls.Certificate{*a.issue(t, uri)}
	}
	transport := &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return &browser{t: t, base: "https://" + address, Client: http.Client{Transport: transport}, header: http.Header{}}
}

// ask makes a request and decodes its answer, if it is JSON.
func (b *browser) ask(method, path, body string) (status int, answer map[string]any) {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), method, b.base+path, strings.NewReader(body))
	if err != nil {
		b.t.Fatal(err)
	}
	maps.Copy(r.Header, b.header)
	response, err := b.Do(r)
	if err != nil {
		b.t.Fatalf("%s %s: %v", method, path, err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	if json.Unmarshal(text, &answer) != nil {
		answer = map[string]any{"text": string(text)}
	}
	return response.StatusCode, answer
}

// An administrator makes, changes and deletes by REST at the port of gRPC, and events name that one.
func TestRESTChangesVolumes(t *testing.T) {
	ca, b := newAuthority(t), apitest.New()
	address := ca.serve(t, b, 1)
	alice := ca.browse(t, address, "twinsan://uuid/admin/alice")
	if code, v := alice.ask("POST", "/api/v1/volumes", `{"name":"web1","size_bytes":"1073741824"}`); code != 200 ||
		v["name"] != "web1" || v["size_bytes"] != "1073741824" {
		t.Fatalf("create: %d %v", code, v)
	}
	if code, v := alice.ask("POST", "/api/v1/volumes/web1/resize", `{"size_bytes":2147483648}`); code != 200 ||
		v["size_bytes"] != "2147483648" {
		t.Errorf("resize: %d %v", code, v)
	}
	if code, v := alice.ask("GET", "/api/v1/volumes/web1", ""); code != 200 || v["state"] != "VOLUME_STATE_ONLINE" {
		t.Errorf("get: %d %v", code, v)
	}
	if code, v := alice.ask("DELETE", "/api/v1/volumes/web1?dry_run=true", ""); code != 200 {
		t.Errorf("dry run: %d %v", code, v)
	}
	if code, v := alice.ask("DELETE", "/api/v1/volumes/web1", ""); code != 200 {
		t.Errorf("delete: %d %v", code, v)
	}
	if code, v := alice.ask("GET", "/api/v1/volumes/web1", ""); code != 404 || v["kind"] != "NOT_FOUND" {
		t.Errorf("get what is deleted: %d %v", code, v)
	}
}

// Backups by REST: the key comes in the answer, and never in the log of calls.
func TestRESTBackups(t *testing.T) {
	ca, b := newAuthority(t), apitest.New()
	alice := ca.browse(t, ca.serve(t, b, 1), "twinsan://uuid/admin/alice")
	for _, x := range []struct{ method, path, body, want string }{
		{"POST", "/api/v1/backup-targets", `{"target":{"name":"nas","directory":"/mnt/backup"}}`, "TWB1-TEST"},
		{"PATCH", "/api/v1/backup-targets/nas", `{"target":{"directory":"/mnt/other"}}`, "/mnt/other"},
		{"PUT", "/api/v1/backup-schedules", `{"volumes":["csv1"],"every":"3600s","keep":{"daily":7}}`, "every:3600s"},
		{"GET", "/api/v1/backup-schedules", "", "3600s"},
		{"POST", "/api/v1/backups", `{"volumes":["csv1"]}`, "OPERATION_KIND_BACKUP"},
		{"GET", "/api/v1/backups?volume=csv1", "", "00000000000000000000000000000001"},
		{"POST", "/api/v1/backups/restore", `{"volume":"csv1","name":"csv2"}`, "OPERATION_KIND_RESTORE"},
		{"POST", "/api/v1/backups/prune", `{"ids":["00000000000000000000000000000001"]}`, "1073741824"},
		{"DELETE", "/api/v1/backup-targets/nas", "", "map[]"},
	} {
		if code, v := alice.ask(x.method, x.path, x.body); code != 200 || !strings.Contains(fmt.Sprint(v), x.want) {
			t.Errorf("%s %s: %d %v", x.method, x.path, code, v)
		}
	}
	for _, body := range []string{`{"name":"x"}`, `{"name":"a/b","volume":"csv1"}`} {
		if code, v := alice.ask("POST", "/api/v1/backups/restore", body); code != 400 {
			t.Errorf("%s: %d %v", body, code, v)
		}
	}
}

// Each mistake of a client has a clear answer, and changes nothing.
func TestRESTRefuses(t *testing.T) {
	ca, b := newAuthority(t), apitest.New()
	address := ca.serve(t, b, 1)
	alice, nobody := ca.browse(t, address, "twinsan://uuid/admin/alice"), ca.browse(t, address, "")
	witness := ca.browse(t, address, "twinsan://uuid/node/3")
	calls := len(b.Calls)
	for _, test := range []struct {
		by                         *browser
		method, path, body         string
		code                       int
		kind, message, instruction string
	}{
		{nobody, "GET", "/api/v1/volumes", "", 401, "UNAUTHENTICATED", "nothing says who you are", "admin-cert"},
		{nobody, "POST", "/api/v1/volumes", `{"name":"x1","size_bytes":"1"}`, 401, "UNAUTHENTICATED", "", ""},
		{witness, "DELETE", "/api/v1/volumes/csv1", "", 403, "PERMISSION_DENIED", "witness", ""},
		{alice, "POST", "/api/v1/volumes", `{"name":"<b>","size_bytes":"1073741824"}`, 400, "INVALID_ARGUMENT", "", ""},
		{alice, "POST", "/api/v1/volumes", `{"nam":"x1"}`, 400, "INVALID_ARGUMENT", "nam", ""},
		{alice, "DELETE", "/api/v1/volumes/csv1?dryrun=true", "", 400, "INVALID_ARGUMENT", "dryrun", ""},
		{alice, "DELETE", "/api/v1/users/bob?dry_run=true", "", 400, "INVALID_ARGUMENT", "dry_run", ""},
		{alice, "GET", "/api/v1/hosts?name=hv1", "", 400, "INVALID_ARGUMENT", "name", ""},
		{alice, "DELETE", "/api/v1/volumes/csv1", `{"dry_run":true}`, 400, "INVALID_ARGUMENT", "not in a body", "openapi"},
		{alice, "POST", "/api/v1/volumes/csv1/roll-back?dry_run=true", `{"snapshot":"s1"}`, 400, "INVALID_ARGUMENT",
			"not after a ?", "openapi"},
		{alice, "POST", "/api/v1/volumes", `{`, 400, "INVALID_ARGUMENT", "", ""},
		{alice, "GET", "/api/v1/nothing", "", 404, "NOT_FOUND", "GET /api/v1/nothing", "openapi.json"},
		{alice, "PUT", "/api/v1/volumes", "", 405, "UNIMPLEMENTED", "", ""},
		{alice, "GET", "/api/v1/operations/none", "", 400, "INVALID_ARGUMENT", "", ""},
	} {
		code, v := test.by.ask(test.method, test.path, test.body)
		if message, _ := v["message"].(string); code != test.code || v["kind"] != test.kind ||
			!strings.Contains(message, test.message) || !strings.Contains(fmt.Sprint(v["next"]), test.instruction) {
			t.Errorf("%s %s %s: %d %v", test.method, test.path, test.body, code, v)
		}
	}
	if code, v := alice.ask("POST", "/api/v1/volumes", strings.Repeat(" ", 2<<20)); code != 413 {
		t.Errorf("a large body: %d %v", code, v)
	}
	if code, v := nobody.ask("POST", "/api/v1/volumes", strings.Repeat(" ", 64<<10)); code != 413 {
		t.Errorf("a body of 64 KiB from a stranger: %d %v", code, v)
	}
	nobody.header.Set("Content-Type", "application/grpc")
	if code, v := nobody.ask("POST", "/twinsan.v1.Volumes/ListVolumes", "\x00\x00\x00\x00\x00"); code != 401 {
		t.Errorf("gRPC from a stranger: %d %v", code, v)
	}
	alice.header.Set("Sec-Fetch-Site", "cross-site") // the browser of an administrator, on another site's page
	if code, v := alice.ask("DELETE", "/api/v1/volumes/csv1", ""); code != 403 || v["kind"] != "PERMISSION_DENIED" {
		t.Errorf("from another site: %d %v", code, v)
	}
	if len(b.Calls) != calls {
		t.Errorf("the node was asked for %v", b.Calls[calls:])
	}
}

// A stream that cannot begin has the error of all other calls.
func TestRESTStreamFails(t *testing.T) {
	ca, b := newAuthority(t), apitest.New()
	alice := ca.browse(t, ca.serve(t, b, 1), "twinsan://uuid/admin/alice")
	if code, v := alice.ask("GET", "/api/v1/volumes/csv1/snapshots/none/content", ""); code != 404 ||
		v["kind"] != "NOT_FOUND" || !strings.Contains(fmt.Sprint(v["message"]), "none") || v["next"] == nil {
		t.Errorf("a snapshot that does not exist: %d %v", code, v)
	}
	b.Fail = fmt.Errorf("%w: not now", server.ErrRefused)
	for _, form := range []string{"", "text/event-stream"} {
		alice.header.Set("Accept", form)
		if code, v := alice.ask("GET", "/api/v1/volumes/csv1/snapshots/none/content", ""); code != 409 ||
			!strings.Contains(fmt.Sprint(v), "FAILED_PRECONDITION") {
			t.Errorf("refused for safety: %d %v", code, v)
		}
	}
}

// Events come as they happen, and a browser that comes back goes on where it was.
func TestRESTStreamsEvents(t *testing.T) {
	ca, b := newAuthority(t), apitest.New()
	alice := ca.browse(t, ca.serve(t, b, 1), "twinsan://uuid/admin/alice")
	b.Emit(status.Event{Number: 11, Code: "first", Text: "<script>"})
	b.Emit(status.Event{Number: 12, Code: "second", Text: "two\nlines"})
	read := func(last string, want ...string) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), "GET", alice.base+"/api/v1/events?follow=true", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Accept", "text/event-stream")
		if last != "" {
			r.Header.Set("Last-Event-ID", last)
		}
		response, err := alice.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		if got := response.Header.Get("Content-Type"); got != "text/event-stream" {
			t.Fatalf("the type is %s", got)
		}
		lines := bufio.NewScanner(response.Body)
		for _, w := range want {
			for lines.Scan() && !strings.HasPrefix(lines.Text(), "data: ") {
			}
			var event struct{ Code string }
			if err := json.Unmarshal([]byte(strings.TrimPrefix(lines.Text(), "data: ")), &event); err != nil ||
				event.Code != w {
				t.Errorf("want event %s: %q, %v", w, lines.Text(), err)
			}
		}
	}
	read("10", "first", "second")
	read("11", "second")
}

// Every call has a place in REST and in its description, but for those of nodes.
func TestRESTHasEveryCall(t *testing.T) {
	var description struct {
		Paths map[string]map[string]struct {
			OperationID string `json:"operationId"`
		}
	}
	if err := json.Unmarshal(rest.Description, &description); err != nil {
		t.Fatal(err)
	}
	var described []string
	for _, path := range description.Paths {
		for _, call := range path {
			described = append(described, call.OperationID)
		}
	}
	services := v1.File_twinsan_proto.Imports()
	for i := range services.Len() {
		for s := range services.Get(i).Services().Len() {
			service := services.Get(i).Services().Get(s)
			for m := range service.Methods().Len() {
				name := string(service.Name()) + "_" + string(service.Methods().Get(m).Name())
				if service.Name() != "Peers" && service.Name() != "Copies" && !slices.Contains(described, name) {
					t.Errorf("api/v1/rest.yaml has no place for %s", name)
				}
			}
		}
	}
	ca := newAuthority(t)
	if code, v := ca.browse(t, ca.serve(t, apitest.New(), 1), "").ask("GET", "/api/openapi.json", ""); code != 200 ||
		v["swagger"] != "2.0" {
		t.Errorf("the description: %d %v", code, v)
	}
}

// A program gets in with its access token, may do what its role may, and is out when the token is withdrawn.
func TestAccessToken(t *testing.T) {
	ca, b := newAuthority(t), apitest.New()
	address := ca.serve(t, b, 1)
	alice, backup := ca.browse(t, address, "twinsan://uuid/admin/alice"), ca.browse(t, address, "")
	code, made := alice.ask("POST", "/api/v1/access-tokens", `{"name":"backup","role":"ACCOUNT_ROLE_OPERATOR"}`)
	if code != 200 {
		t.Fatalf("create: %d %v", code, made)
	}
	backup.header.Set("Authorization", "Bearer "+made["token"].(string))
	for _, test := range []struct {
		method, path, body string
		code               int
	}{
		{"GET", "/api/v1/volumes", "", 200},
		{"POST", "/api/v1/snapshots", `{"name":"s1","volumes":["csv1"]}`, 200},
		{"POST", "/api/v1/users", `{"name":"mallory","role":"ACCOUNT_ROLE_ADMINISTRATOR"}`, 403},
		{"DELETE", "/api/v1/nodes/b", "", 403},
	} {
		if code, v := backup.ask(test.method, test.path, test.body); code != test.code {
			t.Errorf("%s %s: %d %v", test.method, test.path, code, v)
		}
	}
	if code, v := alice.ask("DELETE", "/api/v1/access-tokens/backup", ""); code != 200 {
		t.Fatalf("withdraw: %d %v", code, v)
	}
	if code, v := backup.ask("GET", "/api/v1/volumes", ""); code != 401 || v["kind"] != "UNAUTHENTICATED" {
		t.Errorf("with a withdrawn token: %d %v", code, v)
	}
}

// A node that is cut off says so in a header, with the node to ask instead.
func TestRESTSaysThatAnAnswerIsOld(t *testing.T) {
	ca, b := newAuthority(t), apitest.New()
	b.Old = "node a hears of no leader\n  ask on node b"
	alice := ca.browse(t, ca.serve(t, b, 1), "twinsan://uuid/admin/alice")
	r, err := alice.Get(alice.base + "/api/v1/volumes")
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	if got := r.Header.Get("Twinsan-Dated"); got != "node a hears of no leader; ask on node b" {
		t.Errorf("the header is %q", got)
	}
}
