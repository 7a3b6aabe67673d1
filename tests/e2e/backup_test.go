//go:build e2e

package e2e

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// bytesBelow returns the size of all files in a folder.
func bytesBelow(folder string) (n int64) {
	_ = filepath.WalkDir(folder, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			if info, err := e.Info(); err == nil { // a file may just have gone
				n += info.Size()
			}
		}
		return nil
	})
	return n
}

// TestBackup saves a volume while the node that does it dies, then what has changed, and restores both backups.
func TestBackup(t *testing.T) {
	t.Parallel()
	scenario(t)
	const size = 256
	r := up(t, lab.Options{DeviceSize: "4G", Volumes: []string{"other:64M"}})
	content := make([]byte, size*mib)
	lab.Fill(r.rand, content[:len(content)*3/4]) // the rest is zeros
	file := filepath.Join(r.dir, "first.img")
	r.must(os.WriteFile(file, content, 0o600), "write the image")
	r.cli("volume", "import", "data", file)
	place := filepath.Join(r.dir, "backups")
	r.must(os.Mkdir(place, 0o700), "make the target")
	r.cli("backup", "target", "add", "nas", place)

	type list struct {
		Volumes []struct {
			Running *struct {
				Operation uint64 `json:"operation"`
				Node      string `json:"node"`
			} `json:"running"`
		} `json:"volumes"`
		Backups []struct {
			ID   string `json:"id"`
			Sent int64  `json:"sent_bytes"`
		} `json:"backups"`
	}
	state := func() (l list) {
		t.Helper()
		r.must(r.c.JSON(r.ctx, &l, "backup", "list", "data"), "backup list")
		return l
	}
	r.cli("backup", "run", "data", "--detach")
	dead, operation := "", uint64(0)
	for until := time.Now().Add(time.Minute); dead == ""; time.Sleep(10 * time.Millisecond) {
		if bytesBelow(place) < 32*mib && time.Now().Before(until) {
			continue
		}
		l := state()
		if len(l.Backups) > 0 || time.Now().After(until) {
			t.Fatalf("nobody was seen at work: %+v", l)
		}
		if x := l.Volumes[0].Running; x != nil {
			dead, operation = x.Node, x.Operation
		}
	}
	r.demo("kill", dead)
	r.must(r.c.Reload(), "reload")
	start := time.Now()
	r.cli("op", "watch", fmt.Sprint(operation))
	r.Logf("node %s died at work; the other one was done %.0f s later", dead, time.Since(start).Seconds())
	r.demo("start", dead)
	r.must(r.c.WaitHealthy(r.ctx, 2*time.Minute), "healthy")

	// A host changes a little.
	changed := bytes.Clone(content)
	for _, at := range []int64{1, size / 5, size * 4 / 5, size - 1} {
		copy(changed[at*mib:], fmt.Sprintf("changed at %d", at))
	}
	second := filepath.Join(r.dir, "second.img")
	r.must(os.WriteFile(second, changed, 0o600), "write the changed image")
	qemu, err := lab.Tool("qemu-img")
	r.must(err, "tools")
	r.cli("volume", "hosts", "data", "--any-host")
	_, err = lab.Run(r.ctx, qemu, "convert", "-n", "-f", "raw", "-O", "raw", second, r.c.URL("b", r.volume("data").LUN))
	r.must(err, "convert")
	r.cli("backup", "run", "data")
	l := state()
	if len(l.Backups) != 2 || l.Backups[1].Sent > l.Backups[0].Sent/20 {
		t.Fatalf("after a small change: %+v", l.Backups)
	}

	r.cli("volume", "delete", "data", "--now", "--yes")
	for i, want := range [][]byte{content, changed} {
		name := fmt.Sprintf("restored%d", i)
		r.cli("backup", "restore", l.Backups[i].ID, "--as", name)
		out := filepath.Join(r.dir, name+".img")
		r.cli("volume", "export", name, out)
		got, err := os.ReadFile(out)
		if r.must(err, "read"); !bytes.Equal(got, want) {
			t.Errorf("backup %d has another content", i)
		}
	}
}
