package durable_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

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

// mount mounts the ext4 in an image until the test ends. Its journal is written only when a program asks for that.
func mount(t *testing.T, image string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if err := unix.Mount(devicetest.LoopOf(t, image), dir, "ext4", 0, "commit=600"); err != nil {
		t.Skip("it needs root and ext4: ", err)
	}
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

// TestPowerCut copies the disk below a real file system as soon as WriteFile has returned. It needs root.
func TestPowerCut(t *testing.T) {
	image, after := filepath.Join(t.TempDir(), "disk"), filepath.Join(t.TempDir(), "disk")
	if out, err := exec.Command("/sbin/mke2fs", "-q", "-t", "ext4", image, "8M").CombinedOutput(); err != nil {
		t.Skipf("it needs mke2fs: %v: %s", err, out)
	}
	path := filepath.Join(mount(t, image), "file")
	must(t, durable.WriteFile(path, []byte("old"), 0o600))
	must(t, durable.WriteFile(path, []byte("new"), 0o600))
	content, err := os.ReadFile(image)
	must(t, err)
	must(t, os.WriteFile(after, content, 0o600))
	mustHold(t, filepath.Join(mount(t, after), "file"), "new")
}
