package durable_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mustHold(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s holds %q, want %q: %v", path, got, want, err)
	}
}

// TestPrepare: the next content waits beside the file, and changes neither content nor permissions by itself.
func TestPrepare(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	mustHave := func(files int) {
		t.Helper()
		if list, err := os.ReadDir(dir); err != nil || len(list) != files {
			t.Errorf("the directory has %v, want %d files: %v", list, files, err)
		}
	}
	must(t, durable.WriteFile(path, []byte("first"), 0o600))
	f, err := durable.Prepare(path, []byte("second"), 0o644)
	must(t, err)
	mustHave(2)
	f.Discard()
	mustHave(1)
	mustHold(t, path, "first")
	must(t, durable.WriteFile(path, []byte("third"), 0o644))
	mustHold(t, path, "third")
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("%v: %v", info, err)
	}
}

// TestPowerCut cuts the power of a real file system as soon as WriteFile has returned. It needs root.
func TestPowerCut(t *testing.T) {
	dir, cut := devicetest.Ext4(t)
	path := filepath.Join(dir, "file")
	must(t, durable.WriteFile(path, []byte("old"), 0o600))
	must(t, durable.WriteFile(path, []byte("new"), 0o600))
	mustHold(t, filepath.Join(cut(), "file"), "new")
}
