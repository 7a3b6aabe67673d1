package web_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"io"
	"math/big"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/twinsan/twinsan/api"
	"github.com/twinsan/twinsan/api/apitest"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/web"
)

// browser keeps cookies and follows redirects, as people's do.
type browser struct {
	t testing.TB
	http.Client
	base string
}

// open serves the console of a node with a user of each role, whose passwords are their names.
func open(t testing.TB) (*apitest.Backend, string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	b := apitest.New()
	for _, role := range []server.AccountRole{server.RoleViewer, server.RoleOperator, server.RoleAdministrator} {
		if _, err := b.SetUser(t.Context(), string(role), string(role), role, false); err != nil {
			t.Fatal(err)
		}
	}
	s, err := api.Serve(api.Config{Backend: b, Address: "127.0.0.1:0",
		TLS: &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}},
		Web: func(conn grpc.ClientConnInterface) http.Handler { return web.New(conn, b) }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return b, "https://" + s.Addr().String()
}

func browse(t testing.TB, base string) *browser {
	t.Helper()
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	return &browser{t, http.Client{Jar: jar, Transport: transport}, base}
}

func (b *browser) read(r *http.Response, err error) (int, string) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	return r.StatusCode, string(text)
}

func (b *browser) get(path string) (int, string) {
	b.t.Helper()
	return b.read(b.Get(b.base + path))
}

// send fills in a form: names and values in turn.
func (b *browser) send(path string, fields ...string) (int, string) {
	b.t.Helper()
	form := url.Values{}
	for i := 0; i < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	return b.read(b.PostForm(b.base+path, form))
}

func (b *browser) signIn(role server.AccountRole) {
	b.t.Helper()
	if code, text := b.send("/sign-in", "name", string(role), "password", string(role), "to", "/volumes"); code != 200 ||
		!strings.Contains(text, "<h1>Volumes</h1>") {
		b.t.Fatalf("%s signs in: %d %s", role, code, text)
	}
}

func wants(t *testing.T, what string, code int, text string, wantCode int, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%s: nothing says %q in\n%s", what, part, text)
		}
	}
	if code != wantCode {
		t.Errorf("%s: status %d, want %d", what, code, wantCode)
	}
}

// Every screen shows what the cluster says, to every role, and only to those who have signed in.
func TestScreens(t *testing.T) {
	b, base := open(t)
	b.State.Problems = []status.Problem{{Severity: status.Degraded, Code: "x", Cause: "node b is away", Risk: "no copy",
		Remedy: "twinsan node show b"}}
	viewer := browse(t, base)
	for _, path := range []string{"/", "/volumes/csv1", "/settings"} {
		code, text := viewer.get(path)
		wants(t, "a stranger at "+path, code, text, 200, "Sign in")
	}
	code, text := viewer.send("/sign-in", "name", "viewer", "password", "wrong")
	wants(t, "a wrong password", code, text, 401, "the name or the password is wrong", `value="viewer"`)
	viewer.signIn(server.RoleViewer)
	for path, parts := range map[string][]string{
		"/":             {"node b is away", "Risk: no copy", "twinsan node show b", "Savings", "node b does not answer"},
		"/volumes":      {"csv1", "2 TiB"},
		"/volumes/csv1": {"Copies", "in sync", "Snapshots"},
		"/hosts":        {"hv1", "sessions"},
		"/nodes":        {"witness", "Disks"},
		"/replication":  {"Operations"},
		"/snapshots":    {"Schedules"},
		"/backups":      {"No volume is saved", "Targets"},
		"/trash":        {"No deleted volume"},
		"/second-site":  {"No volume has a copy", "Other clusters"},
		"/events":       {"node b joined"},
		"/settings":     {"administrator", "Access tokens"},
	} {
		code, text := viewer.get(path)
		wants(t, path, code, text, 200, parts...)
		if strings.Contains(strings.ReplaceAll(text, "/do/own-password", ""), "/do/") {
			t.Errorf("%s offers a viewer changes", path)
		}
	}
	code, text = viewer.get("/nothing")
	wants(t, "no page", code, text, 404, "there is nothing at /nothing")
	code, text = viewer.get("/volumes/none")
	wants(t, "no volume", code, text, 404, "none")
	code, text = viewer.send("/do/volume-create", "name", "x1", "size", "1G")
	wants(t, "a viewer's change", code, text, 403, "user viewer may only look")
}

// Forms change what they say, show the equal command, and ask before something is lost.
func TestChanges(t *testing.T) {
	b, base := open(t)
	operator := browse(t, base)
	operator.signIn(server.RoleOperator)
	code, text := operator.send("/do/volume-create", "name", "web1", "size", "1G", "back", "/volumes")
	wants(t, "create", code, text, 200, "Volume web1 is there", `href="/volumes/web1"`)
	code, text = operator.send("/do/volume-create", "name", "web2", "size", "lots", "back", "/volumes")
	wants(t, "a size that is none", code, text, 400, "is not a size")
	code, text = operator.send("/do/volume-create", "name", "<script>", "size", "1G", "back", "/volumes")
	wants(t, "markup", code, text, 400, "&lt;script&gt;")
	if strings.Contains(text, "<script>") {
		t.Error("a name became markup")
	}
	code, text = operator.send("/do/volume-delete", "volume", "web1", "back", "/volumes")
	wants(t, "delete", code, text, 200, "it can be restored for 24h", "twinsan volume delete web1", `name="sure"`)
	if v, err := b.Status(t.Context()); err != nil || v.Volume("web1") == nil {
		t.Fatal("the volume is gone before anybody was sure")
	}
	if strings.Count(text, `name="sure"`) != 1 || strings.Contains(text, "data-page") {
		t.Errorf("the question cannot be answered, or looks for news:\n%s", text)
	}
	code, text = operator.send("/do/volume-delete", "volume", "web1", "back", "/volumes", "sure", "yes")
	wants(t, "delete for sure", code, text, 200, "Volume web1 is deleted")
	if strings.Contains(text, `href="/volumes/web1"`) {
		t.Error("the deleted volume is still there")
	}
	code, text = operator.send("/do/host-add", "name", "hv9", "back", "/hosts", "initiators",
		"InitiatorName=iqn.1993-08.org.debian:01:9") // as the file of open-iscsi has it
	wants(t, "a host", code, text, 200, "Host hv9 is known", ">iqn.1993-08.org.debian:01:9<")
	code, text = operator.send("/do/user-add", "name", "mallory", "role", "administrator", "password", "long enough")
	wants(t, "an operator's user", code, text, 403, "it takes the role administrator")
	b.Mu.Lock()
	b.Fail = server.ErrNoQuorum
	b.Mu.Unlock()
	code, text = operator.send("/do/volume-create", "name", "web3", "size", "1G", "request", "r1", "back", "/volumes")
	wants(t, "without a leader", code, text, 503, "Try again", "it is one change", `name="request" value="r1"`)
	code, text = operator.send("/do/volume-rollback", "volume", "csv1", "snapshot", "s1", "back", "/", "sure", "yes")
	wants(t, "a roll back without an answer", code, text, 503, "Try again", "may have been made")
	if strings.Contains(text, `name="sure"`) {
		t.Error("a second roll back, which loses what was written since the first, asks nobody")
	}
}

// Other sites cannot act in the name of whoever has signed in, and scripts cannot read the session.
func TestForeignSites(t *testing.T) {
	_, base := open(t)
	admin := browse(t, base)
	admin.signIn(server.RoleAdministrator)
	r, err := http.NewRequestWithContext(t.Context(), "POST", base+"/do/volume-delete?volume=csv1&sure=yes", nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Origin", "https://evil.example")
	r.Header.Set("Sec-Fetch-Site", "cross-site")
	if code, text := admin.read(admin.Do(r)); code != 403 {
		t.Errorf("another site gets %d %s", code, text)
	}
	var response *http.Response
	for _, to := range []string{"//evil.example", "/\t/evil.example", "/\\evil.example"} {
		response, err = browse(t, base).PostForm(base+"/sign-in", url.Values{"name": {"viewer"}, "password": {"viewer"},
			"to": {to}})
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if at := response.Request.URL; at.Host != strings.TrimPrefix(base, "https://") || at.Path != "/" {
			t.Errorf("signing in with %q leads to %s", to, at)
		}
	}
	cookie := response.Request.Response.Header.Get("Set-Cookie")
	for _, want := range []string{"__Host-", "HttpOnly", "Secure", "SameSite=Strict"} {
		if !strings.Contains(cookie, want) {
			t.Errorf("the cookie is not %s: %s", want, cookie)
		}
	}
	if policy := response.Header.Get("Content-Security-Policy"); !strings.Contains(policy, "script-src 'self'") {
		t.Errorf("the policy is %q", policy)
	}
}

// Removing a user or changing their password signs them out at once.
func TestSessionEndsWithTheAccount(t *testing.T) {
	b, base := open(t)
	viewer := browse(t, base)
	viewer.signIn(server.RoleViewer)
	if _, err := b.SetUser(t.Context(), "viewer", "another one", "", true); err != nil {
		t.Fatal(err)
	}
	code, text := viewer.get("/volumes")
	wants(t, "after another password", code, text, 200, "Sign in")
}

// Users of every role change their own password. They are signed out everywhere, and the page says so.
func TestOwnPassword(t *testing.T) {
	_, base := open(t)
	for _, role := range []server.AccountRole{server.RoleViewer, server.RoleOperator, server.RoleAdministrator} {
		user, other := browse(t, base), browse(t, base)
		user.signIn(role)
		other.signIn(role)
		code, text := user.get("/settings")
		wants(t, "settings", code, text, 200, `action="/do/own-password"`, `name="user" value="`+string(role)+`"`,
			`autocomplete="current-password"`)
		change := func(present, password, again string) (int, string) {
			return user.send("/do/own-password", "user", string(role), "present", present, "password", password, "again",
				again, "back", "/settings")
		}
		code, text = change(string(role), "battery staple", "battery stable")
		wants(t, "two new ones", code, text, 400, "the two new passwords differ", `action="/do/own-password"`)
		code, text = change("wrong", "battery staple", "battery staple")
		wants(t, "a wrong present one", code, text, 409, "present password is wrong", `action="/do/own-password"`)
		code, text = change(string(role), "battery staple", "battery staple")
		wants(t, "the right one", code, text, 200, "Your password is changed", `action="/sign-in"`)
		code, text = other.get("/volumes")
		wants(t, "another browser", code, text, 200, "Sign in")
		code, text = user.send("/sign-in", "name", string(role), "password", "battery staple", "to", "/volumes")
		wants(t, "the new password", code, text, 200, "<h1>Volumes</h1>")
	}
}

// The live part comes by itself when something has changed.
func TestLive(t *testing.T) {
	b, base := open(t)
	viewer := browse(t, base)
	viewer.signIn(server.RoleViewer)
	r, err := viewer.Get(base + "/live?page=/volumes")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	seen := make([]byte, 64<<10)
	read := func(want string) {
		t.Helper()
		for text := ""; !strings.Contains(text, want); {
			n, err := r.Body.Read(seen)
			if err != nil {
				t.Fatalf("waiting for %s: %v", want, err)
			}
			text += string(seen[:n])
		}
	}
	read("csv1")
	if _, err := b.CreateVolume(t.Context(), server.VolumeSpec{Name: "later", Size: 1 << 30}); err != nil {
		t.Fatal(err)
	}
	read("later")
}

// The overview gets the last 24 hours, and the page of a volume its own, with the histogram of its latency.
func TestCharts(t *testing.T) {
	b, base := open(t)
	b.Points = apitest.Day(time.Now())
	b.Unreachable = []status.Unreachable{{Node: "b", Error: "it has no history yet"}}
	b.State.Volumes[0].Load.Read = apitest.Flow(1234, 4096)
	b.State.Volumes[0].Counts = []status.ClassCount{{Class: "read", Commands: 40, Latency: []uint64{7: 40}},
		{Class: "caw", Commands: 7, Good: 7}}
	viewer := browse(t, base)
	viewer.signIn(server.RoleViewer)
	for page, parts := range map[string][]string{
		"/":             {"event: history", `"step":300`, `"reads":2870,"writes":100`, "node b: it has no history yet"},
		"/volumes/csv1": {"event: history", `"reads":2870`},
	} {
		r, err := viewer.Get(base + "/live?page=" + page)
		if err != nil {
			t.Fatal(err)
		}
		seen, part := "", make([]byte, 64<<10)
		for _, want := range parts {
			for !strings.Contains(seen, want) {
				n, err := r.Body.Read(part)
				if err != nil {
					t.Fatalf("%s: waiting for %s: %v", page, want, err)
				}
				seen += string(part[:n])
			}
		}
		r.Body.Close()
	}
	code, text := viewer.get("/")
	wants(t, "the overview", code, text, 200, "<dd>1234</dd>", `data-chart="reads writes"`)
	code, text = viewer.get("/volumes/csv1")
	wants(t, "the volume", code, text, 200, "1234 reads/s", "under 128µs", `<progress max="40" value="40">`, "caw",
		"ATS")
	if strings.Contains(text, "under 64µs") {
		t.Error("the histogram begins with empty classes")
	}
}
