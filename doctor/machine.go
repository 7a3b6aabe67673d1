package doctor

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/setup"
	"github.com/twinsan/twinsan/vol"
)

// Machine is the machine on which the program runs, and the node that it is or shall become.
type Machine struct {
	// Config has the settings of the node. Before "init" it may lack addresses and devices: a missing setting is not
	// checked, and without devices the free disks are listed.
	Config *config.Config
	// Witness: the machine needs no disks.
	Witness bool
	// Node: the machine is a node already.
	Node bool
	// Running: the node runs, so its ports are taken.
	Running bool
	// Others are addresses of other nodes, as host or host:port.
	Others []string

	// Root is where /proc and /sys are; empty: "/".
	Root string
}

// Examine makes all checks of the machine.
func (m *Machine) Examine(ctx context.Context) []Finding {
	return examine(ctx, m, []check[*Machine]{
		{"clock", (*Machine).clock},
		{"memory", (*Machine).memory},
		{"kernel", (*Machine).kernel},
		{"disks", (*Machine).disks},
		{"wear", (*Machine).wear},
		{"data-dir", (*Machine).dataDir},
		{"addresses", (*Machine).addresses},
		{"ports", (*Machine).ports},
		{"link", (*Machine).link},
		{"reach", (*Machine).reach},
	})
}

func (m *Machine) clock(context.Context) []Finding {
	state, err := unix.Adjtimex(&unix.Timex{}) // modes 0: it only reads
	return []Finding{judgeClock(state, err)}
}

func judgeClock(state int, err error) Finding {
	const unsynchronised = 5 // TIME_ERROR
	switch {
	case err != nil:
		return found(Unknown, "", "", "the kernel does not tell: %v", err)
	case state == unsynchronised:
		return found(Advice, "", "apt install chrony, or: timedatectl set-ntp true",
			"no time service has set this clock: events and schedules may have a wrong time")
	}
	return found(OK, "", "", "set by a time service")
}

// openFiles is LimitNOFILE of the systemd unit.
const openFiles = 65536

func (m *Machine) kernel(context.Context) []Finding {
	var list []Finding
	release, _ := m.read("proc/sys/kernel/osrelease")
	if value, err := m.read("proc/sys/kernel/io_uring_disabled"); err == nil && value != "0" {
		list = append(list, found(Advice, "", "sysctl kernel.io_uring_disabled=0, and the same in /etc/sysctl.d",
			"Linux %s, with io_uring switched off: reads from disk take more processor time", release))
	}
	var files unix.Rlimit
	if _, err := os.Stat("/run/systemd/system"); err != nil && unix.Getrlimit(unix.RLIMIT_NOFILE, &files) == nil &&
		files.Max < openFiles {
		list = append(list, found(Advice, "", "ulimit -n "+strconv.Itoa(openFiles)+" before: twinsan serve",
			"a process may open %d files: this limits the sessions of hosts", files.Max))
	}
	if len(list) == 0 {
		list = append(list, found(OK, "", "", "Linux %s", release))
	}
	return list
}

func (m *Machine) dataDir(context.Context) []Finding {
	dir := m.Config.DataDir
	var s unix.Statfs_t
	at := dir
	for {
		err := unix.Statfs(at, &s)
		if err == nil {
			break
		}
		if !errors.Is(err, fs.ErrNotExist) || at == filepath.Dir(at) {
			return []Finding{found(Unknown, dir, "run it as root", "%v", err)}
		}
		at = filepath.Dir(at)
	}
	free := vol.Size(s.Bavail * uint64(s.Bsize))
	if free < 256<<20 {
		return []Finding{found(Wrong, dir, "make room on that file system, or choose another data-dir",
			"%s is free: decisions of the cluster are kept there", free)}
	}
	if m.Witness || m.Config.Store.MergeMinutes == 0 {
		return []Finding{found(OK, dir, "", "%s is free", free)}
	}
	if wants := poolSize(m.Config.Store.Paths(), m.Config.Store.DeviceSize) / 1024 * 10; wants > free && !m.Node {
		return []Finding{found(Advice, dir, "a larger disk for data-dir, or merge-minutes = 0 in the node's file",
			"%s is free: the catalogue that finds duplicates may grow to %s when the pool is full", free, wants)}
	}
	return []Finding{found(OK, dir, "", "%s is free", free)}
}

// checkNode judges the settings of an existing node as "serve --check" does.
func (m *Machine) checkNode(ctx context.Context) []Finding {
	checked, err := setup.Check(ctx, m.Config, false)
	if errors.Is(err, fs.ErrPermission) {
		return []Finding{found(Unknown, "", "run it as root", "%v", err)}
	}
	if err != nil {
		return []Finding{found(Wrong, "", "twinsan serve --check", "%v", err)}
	}
	if len(checked.Devices) == 0 {
		return []Finding{found(OK, "", "", "a witness has none")}
	}
	return []Finding{found(OK, "", "", "the pool is on %s", strings.Join(checked.Devices, ", "))}
}
