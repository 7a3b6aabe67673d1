package pool

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"uuid"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// searchMax bounds the files of one directory that Search looks at.
const searchMax = 1024

// Search looks for devices of a pool that have moved: among the block devices of this machine, and in the directories
// of devices that are files. It only reads the head of each, and does not disturb a process that has one open.
func Search(pool [16]byte, known []string) (found []string) {
	dirs := []string{}
	for _, p := range known {
		if dir := filepath.Dir(p); dir != "/dev" && filepath.Dir(dir) != "/dev/disk" && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}
	look := func(path string) {
		same := func(other string) bool { return Same(path, other) }
		if SequenceAt(path, pool) != 0 && !slices.ContainsFunc(known, same) && !slices.ContainsFunc(found, same) {
			found = append(found, path)
		}
	}
	if list, err := os.ReadDir("/sys/class/block"); err == nil {
		for _, e := range list {
			look(filepath.Join("/dev", e.Name()))
		}
	}
	for _, dir := range dirs {
		list, err := os.ReadDir(dir)
		if err != nil {
			continue
		}
		for i, e := range list {
			if i == searchMax {
				break
			}
			if e.Type().IsRegular() {
				look(filepath.Join(dir, e.Name()))
			}
		}
	}
	return found
}

// Same says whether two paths name one disk, as a link in /dev/disk and its target do.
func Same(a, b string) bool {
	x, errA := os.Stat(a)
	y, errB := os.Stat(b)
	return a == b || errA == nil && errB == nil && os.SameFile(x, y)
}

// elsewhere is Search without devices that are only a part of a device of the pool.
func (r *Record) elsewhere(paths []string) []string {
	known := r.known()
	return slices.DeleteFunc(Search(r.Pool, paths), func(path string) bool {
		sb := SuperblockOf(path, r.Pool)
		d, err := device.Open(path, device.Options{ReadOnly: true})
		if sb == nil || err != nil {
			return false // opening it later reports the error
		}
		defer d.Close()
		var as *disks.Known
		if k, ok := known[sb.Device]; ok {
			as = &k
		}
		return disks.Below(d, as) != ""
	})
}

// SequenceAt returns the sequence number of the pool's first readable superblock at path; 0: there is none.
func SequenceAt(path string, pool [16]byte) uint64 {
	if sb := SuperblockOf(path, pool); sb != nil {
		return sb.Sequence
	}
	return 0
}

// SuperblockOf returns the pool's first readable superblock at path, or nil.
func SuperblockOf(path string, pool [16]byte) *format.Superblock {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	page := make([]byte, format.PageSize)
	for _, off := range format.SuperblockOffsets {
		if _, err := f.ReadAt(page, off); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			continue
		}
		if sb, err := format.ParseSuperblock(page); err == nil && bytes.Equal(sb.Pool[:], pool[:]) {
			return sb
		}
	}
	return nil
}

// ClassOf returns the class of a device for which none is given.
func ClassOf(path string) disks.Class {
	if device.Rotational(path) {
		return disks.Capacity
	}
	return disks.Flash
}

// Identify records the UUID of each device that stands at its path.
func (r *Record) Identify() {
	for i := range r.Devices {
		r.Devices[i].UUID = r.uuidAt(r.Devices[i].Path)
	}
}

// Locate returns a path for each device of the pool that is there, and the devices that are missing and not given up.
// As at a start, a missing device is searched at the further paths, and where disks may have gone. Locate writes
// nothing, and the node may be running.
func (r *Record) Locate(further []string) (present []string, missing []Device) {
	seen := map[string]bool{} // by UUID: a disk may have several names
	look := func(paths []string) {
		for _, p := range paths {
			if id := r.uuidAt(p); id != "" && !seen[id] {
				seen[id], present = true, append(present, p)
			}
		}
	}
	known := Paths(r.Devices)
	if look(known); len(present) < len(known) {
		look(append(slices.Clone(further), r.elsewhere(slices.Concat(further, known))...))
	}
	for _, d := range r.Devices {
		there := seen[d.UUID]
		if d.UUID == "" { // older versions record it at the first start
			there = len(present) >= len(known) || r.uuidAt(d.Path) != ""
		}
		if !there && !slices.Contains(r.Forget, d.UUID) {
			missing = append(missing, d)
		}
	}
	return present, missing
}

// uuidAt returns the UUID of the pool's device at path, or "".
func (r *Record) uuidAt(path string) string {
	if sb := SuperblockOf(path, r.Pool); sb != nil {
		return uuid.UUID(sb.Device).String()
	}
	return ""
}

// IsCapacity says whether the device at path is recorded with class capacity. It goes by the UUID where there is one:
// the names of disks change when one of them dies.
func (r *Record) IsCapacity(path string) bool {
	id := r.uuidAt(path)
	return slices.ContainsFunc(r.Devices, func(d Device) bool {
		return d.Class == disks.Capacity.String() && (d.UUID == id || d.UUID == "" && d.Path == path)
	})
}
