//go:build e2e

package e2e

import (
	"bytes"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/backup/backuptest"
	"github.com/twinsan/twinsan/tests/lab"
)

// TestBucket saves a volume in a bucket that fills up, refuses, is slow, and comes back. Its backups can be verified,
// restored and pruned; an export goes there and comes back too.
func TestBucket(t *testing.T) {
	t.Parallel()
	scenario(t)
	r := up(t, lab.Options{DeviceSize: "4G", Volumes: []string{"other:64M"}, Env: []string{"TWINSAN_SETTLE=2s"}})
	s3 := backuptest.New()
	server := httptest.NewTLSServer(s3)
	defer server.Close()
	write := func(name string, b []byte) string {
		path := filepath.Join(r.dir, name)
		r.must(os.WriteFile(path, b, 0o600), "write %s", name)
		return path
	}
	content := make([]byte, 64*mib)
	lab.Fill(r.rand, content[:40*mib])
	r.cli("volume", "import", "data", write("data.img", content))
	access := []string{"--access-key", backuptest.AccessKey, "--secret-key-file",
		write("secret", []byte(backuptest.SecretKey)), "--ca",
		write("ca", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))}
	place := server.URL + "/" + backuptest.BucketName
	r.cli(append([]string{"backup", "target", "add", "cloud", place + "/lab"}, access...)...)

	type list struct {
		Volumes []struct {
			Running *struct {
				Trouble string `json:"trouble"`
			} `json:"running"`
		} `json:"volumes"`
		Backups []struct {
			ID string `json:"id"`
		} `json:"backups"`
	}
	await := func(what string, ready func(l list) bool) (l list) {
		t.Helper()
		for until := time.Now().Add(5 * time.Minute); ; time.Sleep(200 * time.Millisecond) {
			l = list{}
			r.must(r.c.JSON(r.ctx, &l, "backup", "list", "data"), "backup list")
			if ready(l) {
				return l
			}
			if time.Now().After(until) {
				t.Fatalf("%s: %+v", what, l)
			}
		}
	}
	s3.Fail(func(w http.ResponseWriter, q *http.Request) bool {
		if q.Method == http.MethodPut {
			w.WriteHeader(http.StatusInsufficientStorage)
		}
		return q.Method == http.MethodPut
	})
	r.cli("backup", "schedule", "data", "--every", "24h")
	await("a full bucket is named", func(l list) bool {
		return len(l.Volumes) == 1 && l.Volumes[0].Running != nil && strings.Contains(l.Volumes[0].Running.Trouble, "is full")
	})
	s3.Fail(func(http.ResponseWriter, *http.Request) bool { time.Sleep(50 * time.Millisecond); return false })
	if _, err := r.c.CLI(r.ctx, "backup", "run", "data"); err != nil && !strings.Contains(err.Error(), "already exists") {
		t.Error(err)
	}
	l := await("it is saved when the bucket is back", func(l list) bool { return len(l.Backups) == 1 })
	r.cli("backup", "verify", "data")
	r.cli("backup", "restore", "data", "--as", "restored")
	r.cli("backup", "prune", "--yes", l.Backups[0].ID)
	await("it is pruned", func(l list) bool { return len(l.Backups) == 0 })

	r.cli(append([]string{"volume", "export", "restored", place + "/exports/restored"}, access...)...)
	r.cli(append([]string{"volume", "import", "again", place + "/exports/restored"}, access...)...)
	out := filepath.Join(r.dir, "again.img")
	r.cli("volume", "export", "again", out)
	got, err := os.ReadFile(out)
	if r.must(err, "read"); !bytes.Equal(got, content) {
		t.Error("another content came back")
	}
}
