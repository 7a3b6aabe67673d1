package devicetest

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

// Ext4 mounts a new file system until the test ends. Its journal is written only when a program asks for that. cut
// mounts a copy of its disk: that holds what a power cut would leave. The test is skipped without root.
func Ext4(t testing.TB) (dir string, cut func() (dir string)) {
	t.Helper()
	image := filepath.Join(t.TempDir(), "disk")
	if out, err := exec.Command("/sbin/mke2fs", "-q", "-t", "ext4", image, "8M").CombinedOutput(); err != nil {
		t.Skipf("it needs mke2fs: %v: %s", err, out)
	}
	return mount(t, image), func() string {
		t.Helper()
		after := filepath.Join(t.TempDir(), "disk")
		content, err := os.ReadFile(image)
		if err == nil {
			err = os.WriteFile(after, content, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		return mount(t, after)
	}
}

func mount(t testing.TB, image string) (dir string) {
	t.Helper()
	dir = t.TempDir()
	if err := unix.Mount(LoopOf(t, image), dir, "ext4", 0, "commit=600"); err != nil {
		t.Skip("it needs root and ext4: ", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}
