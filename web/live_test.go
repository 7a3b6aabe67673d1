package web_test

import (
	"strings"
	"testing"

	"github.com/twinsan/twinsan/server"
)

// A user who is signed out while a form is open hears that nothing was changed, and comes back to the page.
func TestSignedOutMeanwhile(t *testing.T) {
	_, base := open(t)
	stranger := browse(t, base)
	code, text := stranger.send("/do/volume-create", "name", "web1", "size", "1G", "back", "/volumes")
	wants(t, "a form", code, text, 401, "nothing was changed", `name="to" value="/volumes"`)
	code, text = stranger.get("/live?page=/volumes")
	wants(t, "the live part", code, text, 200, "event: signed-out")
}

// An open page hears why it stays as it is, in words for people, and when the cluster answers again.
func TestLiveAfterSilence(t *testing.T) {
	b, base := open(t)
	viewer := browse(t, base)
	viewer.signIn(server.RoleViewer)
	r, err := viewer.Get(base + "/live?page=/snapshots")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	seen := make([]byte, 64<<10)
	read := func(want string) (text string) {
		t.Helper()
		for !strings.Contains(text, want) {
			n, err := r.Body.Read(seen)
			if err != nil {
				t.Fatalf("waiting for %s: %v", want, err)
			}
			text += string(seen[:n])
		}
		return text
	}
	fail := func(err error) {
		b.Mu.Lock()
		defer b.Mu.Unlock()
		b.Fail = err
	}
	read("event: part")
	fail(server.ErrNoQuorum)
	if text := read("does not answer now"); strings.Contains(text, "rpc error") {
		t.Errorf("the page says %s", text)
	}
	fail(nil)
	read("event: part")
}
