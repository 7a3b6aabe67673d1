package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/vol"
)

func (m *Machine) disks(ctx context.Context) []Finding {
	switch {
	case m.Node:
		return m.checkNode(ctx)
	case m.Witness:
		return []Finding{found(OK, "", "", "a witness needs none")}
	}
	paths := m.Config.Store.Paths()
	if len(paths) == 0 {
		return m.freeDisks()
	}
	var list []Finding
	for _, p := range paths {
		list = append(list, judgeDisk(p, m.Config.Store.DeviceSize > 0))
	}
	return list
}

// judgeDisk says whether "init" would take a device.
func judgeDisk(path string, mayMake bool) Finding {
	size, err := usable(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && mayMake:
		return found(OK, path, "", "a file that is made")
	case errors.Is(err, fs.ErrNotExist):
		return found(Wrong, path, "lsblk lists the disks; a file needs --device-size", "there is no such device")
	case errors.Is(err, fs.ErrPermission):
		return found(Unknown, path, "run it as root", "it may not be read")
	case errors.Is(err, device.ErrInUse):
		return found(Wrong, path, "lsblk "+path+" shows by what; choose another disk", "it is in use")
	case errors.Is(err, cluster.ErrRefused):
		text, _, _ := strings.Cut(strings.TrimPrefix(err.Error(), cluster.ErrRefused.Error()+": "), "\n")
		return found(Wrong, path, "look what it is: wipefs "+path+"; to give it up: --wipe with init or join", "%s",
			text)
	case err != nil:
		return found(Wrong, path, "choose another disk", "%v", err)
	}
	return found(OK, path, "", "free, %s", size)
}

// usable returns the size of a device that is blank and not in use.
func usable(path string) (vol.Size, error) {
	d, err := device.Open(path, device.Options{ReadOnly: true})
	if err != nil {
		return 0, err
	}
	size := vol.Size(d.Size())
	if err := d.Close(); err != nil {
		return 0, err
	}
	return size, pool.RefuseData(path, false, false)
}

// smallest is the size below which a disk is not proposed.
const smallest = 8 << 30

// freeDisks looks for disks that "init" could take.
func (m *Machine) freeDisks() []Finding {
	dir := filepath.Join("/", m.Root, "sys/block")
	all, err := os.ReadDir(dir)
	if err != nil {
		return []Finding{found(Unknown, "", "name your disks: --devices", "%v", err)}
	}
	var free, taken []string
	for _, d := range all {
		name := d.Name()
		if slices.ContainsFunc([]string{"loop", "ram", "zram", "sr", "fd", "dm-", "md", "nbd"}, func(p string) bool {
			return strings.HasPrefix(name, p)
		}) {
			continue
		}
		sectors, err := m.read(filepath.Join("sys/block", name, "size"))
		n, _ := strconv.ParseUint(sectors, 10, 54)
		if err != nil || n*512 < smallest {
			continue
		}
		switch f := judgeDisk("/dev/"+name, false); f.Verdict {
		case OK:
			free = append(free, fmt.Sprintf("%s (%s)", f.Subject, vol.Size(n*512)))
		case Unknown:
			return []Finding{f}
		default:
			taken = append(taken, f.Subject+": "+f.Found)
		}
	}
	if len(free) > 0 {
		return []Finding{found(OK, "", "", "free: %s", strings.Join(free, ", "))}
	}
	text := "no disk is free"
	if len(taken) > 0 {
		text += " (" + strings.Join(taken, "; ") + ")"
	}
	return []Finding{found(Wrong, "",
		"add a disk, or name one to check: --devices DISK; a witness needs none: --witness", "%s", text)}
}

// poolSize adds the sizes of devices. Devices that are missing or cannot be read count as size.
func poolSize(paths []string, size vol.Size) vol.Size {
	var all vol.Size
	for _, p := range paths {
		if f, err := os.Open(p); err == nil {
			if n, err := f.Seek(0, 2); err == nil {
				all += vol.Size(n)
			}
			f.Close()
		} else {
			all += size
		}
	}
	return all
}

// smartMax is how long a disk may take to tell its health. A failing disk may take minutes.
const smartMax = 10 * time.Second

// wear asks smartctl for the health of the disks.
func (m *Machine) wear(ctx context.Context) []Finding {
	var list []Finding
	for _, p := range m.poolDisks() {
		if info, err := os.Stat(p); err != nil || info.Mode()&fs.ModeDevice == 0 {
			continue // a file, or judged as a disk
		}
		tool, err := exec.LookPath("smartctl")
		if err != nil {
			return []Finding{found(Unknown, "", "apt install smartmontools", "smartctl is not installed")}
		}
		// Its exit code has bits for old errors: the output says more.
		once, cancel := context.WithTimeout(ctx, smartMax)
		text, err := exec.CommandContext(once, tool, "--json", "--health", "--attributes", p).Output()
		if once.Err() != nil {
			err = fmt.Errorf("no answer within %s", smartMax)
		}
		cancel()
		replace := "choose another disk"
		if m.Node {
			replace = fmt.Sprintf("twinsan device replace %s %s NEW", m.Config.Name, p)
		}
		list = append(list, judgeWear(p, replace, text, err))
	}
	return list
}

// poolDisks returns the disks of the node, or those that it is to get.
func (m *Machine) poolDisks() []string {
	if record, err := pool.Read(m.Config.DataDir); m.Node && err == nil {
		return pool.Paths(record.Devices)
	}
	return m.Config.Store.Paths()
}

// smart is the part of smartctl's answer that wear needs.
type smart struct {
	Status *struct {
		Passed bool `json:"passed"`
	} `json:"smart_status"`
	NVMe *struct {
		Used  int `json:"percentage_used"`
		Spare int `json:"available_spare"`
	} `json:"nvme_smart_health_information_log"`
	Endurance *struct {
		Used int `json:"current_percent"`
	} `json:"endurance_used"`
	Control struct {
		Messages []struct {
			Text string `json:"string"`
		} `json:"messages"`
	} `json:"smartctl"`
}

// worn is the share of its endurance, in percent, from which on a disk should be replaced soon.
const worn = 90

func judgeWear(path, replace string, text []byte, failure error) Finding {
	var s smart
	if err := json.Unmarshal(text, &s); err != nil || s.Status == nil {
		why := "it has no SMART data"
		if len(s.Control.Messages) > 0 {
			why = s.Control.Messages[0].Text
		} else if failure != nil {
			why = failure.Error()
		}
		return found(Unknown, path, "", "smartctl does not know: %s", why)
	}
	used := -1
	switch {
	case s.NVMe != nil:
		used = s.NVMe.Used
	case s.Endurance != nil:
		used = s.Endurance.Used
	}
	switch {
	case !s.Status.Passed:
		return found(Wrong, path, replace, "the disk says that it is failing")
	case used >= worn:
		return found(Advice, path, replace, "%d %% of its endurance is used", used)
	case used >= 0:
		return found(OK, path, "", "healthy, %d %% of its endurance is used", used)
	}
	return found(OK, path, "", "healthy")
}
