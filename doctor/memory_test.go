package doctor

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/twinsan/twinsan/vol"
)

func TestMetadataRAM(t *testing.T) {
	for _, test := range []struct {
		name       string
		disk, free vol.Size
		container  string
		want       vol.Size
	}{
		{"a small disk", 10 << 30, 256 << 30, "", 1 << 30},
		{"all metadata fits", 200 << 30, 256 << 30, "", 6400 << 20},
		{"an eighth of the free RAM", 4 << 40, 100 << 30, "", 12800 << 20},
		{"in whole steps", 4 << 40, 23 << 30, "", 2816 << 20},
		{"a small machine", 4 << 40, 4 << 30, "", 1 << 30},
		{"a container", 4 << 40, 256 << 30, "17179869184\n", 2 << 30},
		{"a container without a limit", 4 << 40, 256 << 30, "max\n", 32 << 30},
	} {
		m := planned(t)
		m.Config.Store.Devices, m.Config.Store.DeviceSize = []string{filepath.Join(m.Root, "disk")}, test.disk
		write(t, filepath.Join(m.Root, "proc/meminfo"),
			fmt.Sprintf("MemTotal: %d kB\nMemAvailable: %d kB\n", 512<<20, test.free>>10))
		if test.container != "" {
			write(t, filepath.Join(m.Root, "sys/fs/cgroup/memory.max"), test.container)
		}
		if got := m.MetadataRAM(); got != test.want {
			t.Errorf("%s: %s, want %s", test.name, got, test.want)
		}
	}
}
