package main

import (
	"bytes"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twinsan/twinsan/backup/backuptest"
	"github.com/twinsan/twinsan/tests/lab"
)

// bucket is a server with a bucket, and the flags that reach it.
func bucket(t *testing.T, file func(string) string) (s *backuptest.S3, flags []string) {
	s = backuptest.New()
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	if err := os.WriteFile(file("secret"), []byte(backuptest.SecretKey+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return s, []string{"--endpoint", server.URL, "--access-key", backuptest.AccessKey, "--secret-key-file",
		file("secret")}
}

// A volume that is exported to a bucket comes back from there, whole and from differences.
func TestBucketExportImport(t *testing.T) {
	c, _, now, file := exports(t)
	s, flags := bucket(t, file)
	name := c.backend.State.Volumes[0].Name
	run := func(code int, args ...string) string {
		t.Helper()
		return c.must(t, code, slices.Concat([]string{"volume"}, args, flags)...)
	}
	text := run(exitDone, "export", name+"@old", "s3://backups/exports/old/")
	if !strings.Contains(strings.ReplaceAll(text, "'", ""),
		"next: twinsan volume import NEWNAME s3://backups/exports/old/ "+strings.Join(flags, " ")) {
		t.Error(text)
	}
	run(exitDone, "export", name+"@now", "--since", "old", "s3://backups/exports/now")
	run(exitDone, "import", "chain", "s3://backups/exports/old", "s3://backups/exports/now")
	if !bytes.Equal(c.backend.Content["chain"], now) {
		t.Error("another content")
	}
	for _, x := range []struct {
		code int
		want string
		args []string
	}{
		{exitRefused, "is complete", []string{"export", name + "@old", "s3://backups/exports/old"}},
		{exitUsage, "only the format tws", []string{"export", name + "@old", "s3://backups/old.qcow2"}},
		{exitUsage, "names no place", []string{"export", name + "@old", "s3://backups/"}},
		{exitFailed, "does not exist: make it first", []string{"export", name + "@old", "s3://other/old"}},
		{exitFailed, "there is nothing at s3://backups/none", []string{"import", "x", "s3://backups/none"}},
		{exitUsage, "download the image", []string{"import", "x", "--format", "raw", "s3://backups/exports/old"}},
		{exitUsage, "leave one out", []string{"import", "x", "https://127.0.0.1:1/backups/exports/old"}},
	} {
		if text := run(x.code, x.args...); !strings.Contains(text, x.want) {
			t.Errorf("%v: %s", x.args, text)
		}
	}
	run(exitDone, "export", name, "--force", "s3://backups/exports/old")
	if n := len(s.Objects()); n != 2 {
		t.Errorf("%d objects", n)
	}

	// An object that another tool has copied there; an URL with the server.
	s.Set("copied.tws", s.Objects()["exports/now/00000001"])
	s.Set("letter.txt", []byte("dear friend"))
	if text := run(exitRefused, "export", name+"@old", "--force", "s3://backups/letter.txt"); !strings.Contains(text,
		"a single object") {
		t.Error(text)
	}
	if text := run(exitUsage, "import", "x", "s3://backups/letter.txt"); !strings.Contains(text, "is no export") {
		t.Error(text)
	}
	place := flags[1] + "/backups/copied.tws"
	flags = flags[2:]
	if text := run(exitUsage, "import", "x", place); !strings.Contains(text, "only the differences") {
		t.Error(text)
	}
}

// Only credentials that are named are used, and no server is asked without them.
func TestBucketCredentials(t *testing.T) {
	c, _, _, file := exports(t)
	s, flags := bucket(t, file)
	t.Setenv("AWS_ACCESS_KEY_ID", backuptest.AccessKey)
	t.Setenv("AWS_SECRET_ACCESS_KEY", backuptest.SecretKey)
	t.Setenv("AWS_ENDPOINT_URL", flags[1])
	var asked atomic.Int64
	s.Fail(func(http.ResponseWriter, *http.Request) bool { asked.Add(1); return false })
	name := c.backend.State.Volumes[0].Name
	for want, more := range map[string][]string{"--endpoint": nil, "--access-key": flags[:2],
		"--secret-key-file": flags[:4]} {
		for _, args := range [][]string{{"export", name + "@old"}, {"import", "x"}} {
			text := c.must(t, exitUsage, slices.Concat([]string{"volume"}, args, []string{"s3://backups/x"}, more)...)
			if !strings.Contains(text, want) {
				t.Error(text)
			}
		}
	}
	if n := asked.Load(); n > 0 {
		t.Errorf("%d requests", n)
	}
}

// An export whose bucket fails in the middle goes on there, and is not imported before it is whole. An import goes on
// without reading everything again.
func TestBucketGoesOn(t *testing.T) {
	c, _, _, file := exports(t)
	s, flags := bucket(t, file)
	v := &c.backend.State.Volumes[0]
	v.Size = 40 << 20
	content := make([]byte, v.Size)
	lab.Fill(rand.New(rand.NewPCG(2, 2)), content)
	c.backend.Content[v.Name+"@now"] = content
	run := func(code int, args ...string) string {
		t.Helper()
		return c.must(t, code, slices.Concat([]string{"volume"}, args, flags)...)
	}
	s.Fail(func(w http.ResponseWriter, r *http.Request) bool {
		full := r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "/00000003")
		if full {
			w.WriteHeader(http.StatusInsufficientStorage)
		}
		return full
	})
	export := []string{"export", v.Name + "@now", "s3://backups/now"}
	if text := run(exitFailed, export...); !strings.Contains(text, "repeat the command to go on") ||
		strings.Count(text, "is full") != 1 {
		t.Error(text)
	}
	if text := run(exitRefused, "import", "x", "s3://backups/now"); !strings.Contains(text, "was interrupted") {
		t.Error(text)
	}
	s.Fail(nil)
	c.backend.Calls = nil
	run(exitDone, export...)
	if calls := strings.Join(c.backend.Calls, "\n"); strings.Contains(calls, "Offset:0 ") {
		t.Errorf("it began anew: %s", calls)
	}
	run(exitDone, "import", "x", "s3://backups/now")
	if !bytes.Equal(c.backend.Content["x"], content) {
		t.Error("another content")
	}
}
