//go:build e2e

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/tests/lab"
)

// fileSystem is the system disk of one member, on a loop device.
type fileSystem struct{ device, dir string }

// newFileSystem makes and mounts a file system that lives as long as the test. It needs root.
func newFileSystem(t *testing.T) *fileSystem {
	t.Helper()
	f := &fileSystem{devicetest.Loop(t, 32*gib), t.TempDir()}
	mkfs, err := lab.Tool("mkfs." + *fsType)
	if err == nil {
		_, err = lab.Run(t.Context(), mkfs, "-q", f.device)
	}
	if err == nil {
		err = f.mount()
	}
	if errors.Is(err, unix.EPERM) {
		t.Skip("it may not mount: ", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(f.dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return f
}

func (f *fileSystem) mount() error { return unix.Mount(f.device, f.dir, *fsType, 0, "") }

// cut makes the file system drop all that it has not written yet, of its journal too.
func (f *fileSystem) cut() error {
	const goingDown, noLogFlush = 0x8004587d, 2 // XFS_IOC_GOINGDOWN, which ext4 has as EXT4_IOC_SHUTDOWN
	return f.ioctl(goingDown, noLogFlush)
}

// freeze makes all writes hang until thaw is called.
func (f *fileSystem) freeze() (thaw func() error, err error) {
	const fiFreeze, fiThaw = 0xc0045877, 0xc0045878
	return sync.OnceValue(func() error { return f.ioctl(fiThaw, 0) }), f.ioctl(fiFreeze, 0)
}

func (f *fileSystem) ioctl(request uint, value int) error {
	dir, err := os.Open(f.dir)
	if err != nil {
		return err
	}
	return errors.Join(unix.IoctlSetPointerInt(int(dir.Fd()), request, value), dir.Close())
}

// upOnFileSystems is up, with all files of each member on a file system of its own. It skips the test without root.
func upOnFileSystems(t *testing.T, o lab.Options) *rig {
	t.Helper()
	systems := map[string]*fileSystem{}
	o.Homes = map[string]string{}
	for _, name := range append([]string{"w"}, []string{"a", "b", "c"}[:max(2, o.DataNodes)]...) {
		systems[name] = newFileSystem(t)
		o.Homes[name] = filepath.Join(systems[name].dir, "node")
	}
	r := up(t, o)
	r.systems = systems
	return r
}
