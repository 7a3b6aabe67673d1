package disks

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// finder looks for the disks of one pool.
type finder struct {
	c     *Search
	pool  [16]byte
	all   []*candidate
	paths map[string]bool
	best  *format.Superblock
}

// candidate is a device that may belong to the pool.
type candidate struct {
	path string
	dev  device.Device
	sb   *format.Superblock
	why  string // why it is not used; empty: no reason is known
	used bool
}

// lookAtPaths returns a finder that has opened the known paths. The caller closes it.
func (c *Search) lookAtPaths() *finder {
	f := &finder{c: c, pool: c.Pool, paths: map[string]bool{}}
	for _, path := range c.Paths {
		f.look(path, false)
	}
	return f
}

// gather calls assemble, and searches if a member is absent. It also searches for a forgotten disk: if that disk was
// plugged in again, it probably has another name.
func (f *finder) gather() (disks []*Disk, missing []string) {
	disks, missing = f.assemble()
	if (f.best == nil || len(f.absent()) > 0) && f.c.More != nil {
		f.search()
		disks, missing = f.assemble()
	}
	return disks, missing
}

// absent lists the members that have no device after assemble. Empty members and lost members do not count.
func (f *finder) absent() (ids []ID) {
	if f.best == nil {
		return nil
	}
	for _, m := range f.best.Members {
		if !f.has(m.Device) && m.State != format.MemberLost && !holdsNothing(m.State) {
			ids = append(ids, m.Device)
		}
	}
	return ids
}

func (f *finder) has(id ID) bool {
	return slices.ContainsFunc(f.all, func(x *candidate) bool { return x.used && x.sb.Device == id })
}

// search looks at the other places where disks of the pool may be.
func (f *finder) search() {
	for _, path := range f.c.More() {
		f.look(path, true)
	}
}

// look opens a device and reads its superblock. A device that was searched for does not count if it is a part of
// another device, such as one disk of a mirror (Below).
func (f *finder) look(path string, searched bool) {
	if f.paths[path] {
		return
	}
	f.paths[path] = true
	x := &candidate{path: path}
	f.all = append(f.all, x)
	var err error
	if x.dev, err = f.c.Open(path); err != nil {
		x.why = fmt.Sprintf("cannot be opened: %v", err)
		return
	}
	if x.sb, err = readSuperblock(x.dev); err != nil {
		x.why = fmt.Sprintf("holds no pool: %v", err)
		return
	}
	if f.pool == [16]byte{} {
		f.pool = x.sb.Pool
	}
	if x.sb.Pool != f.pool {
		x.why = fmt.Sprintf("belongs to pool %x, this node's pool is %x: were devices swapped between nodes?",
			x.sb.Pool, f.pool)
		return
	}
	if searched {
		var known *Known
		if k, ok := f.c.Known[x.sb.Device]; ok {
			known = &k
		}
		if x.why = Below(x.dev, known); x.why != "" {
			x.sb = nil
			return
		}
	}
	if f.best == nil || f.best.Sequence < x.sb.Sequence {
		f.best = x.sb
	}
}

// assemble finds a device for each member on the newest list. missing names the members for which there is none.
func (f *finder) assemble() (disks []*Disk, missing []string) {
	if f.best == nil {
		return nil, nil
	}
	for i, m := range f.best.Members {
		var found *candidate
		for _, x := range f.all {
			if x.sb == nil || x.sb.Pool != f.pool || x.sb.Device != m.Device {
				continue
			}
			if m.State == format.MemberLost {
				x.why = "was given up, and the pool went on without it. To use it again: twinsan device add, " +
					"with --wipe"
				continue
			}
			want := sizeOf(&m, f.best)
			switch {
			case found != nil:
				x.why = fmt.Sprintf("is the same member of the pool as %s: one is a copy", found.path)
				missing = append(missing, "the one true device "+ID(m.Device).String())
			case x.sb.Sequence+1 < f.best.Sequence:
				x.why = fmt.Sprintf("is stale: its state %d is older than the pool's %d; it was away while the pool "+
					"went on", x.sb.Sequence, f.best.Sequence)
			case x.dev.Size() < want:
				x.why = fmt.Sprintf("has %d bytes, was formatted with %d or more: it was cut off", x.dev.Size(), want)
			default:
				found = x
			}
		}
		switch {
		case found != nil:
			found.used = true
			disks = append(disks, newDisk(found.dev, &m, joined(m.State)))
		case f.c.givenUp(&m):
			disks = append(disks, newDisk(lostDevice{m.Device}, &m, format.MemberLost))
		case !holdsNothing(m.State):
			missing = append(missing, fmt.Sprintf("device %d of %d (%s)", i+1, len(f.best.Members), ID(m.Device)))
		}
	}
	for _, x := range f.all {
		if x.sb != nil && x.sb.Pool == f.pool && !x.used && x.why == "" {
			x.why = fmt.Sprintf("is device %s, which is not a member of the pool any more: it was removed or "+
				"replaced. To use it again: twinsan device add, with --wipe", ID(x.sb.Device))
		}
	}
	return disks, missing
}

// reasons returns a line for each device that is not used, with the reason.
func (f *finder) reasons() string {
	var b strings.Builder
	for _, x := range f.all {
		if !x.used && x.why != "" {
			fmt.Fprintf(&b, "\n  %s %s", x.path, x.why)
		}
	}
	return b.String()
}

// close closes the disks that are not used, or all of them.
func (f *finder) close(all bool) {
	for _, x := range f.all {
		if x.dev != nil && (all || !x.used) {
			_ = x.dev.Close()
		}
	}
}

// sizeOf is the least size of a disk with all segments of its entry in the list.
func sizeOf(m *format.Member, sb *format.Superblock) int64 {
	return format.SuperblockArea + int64(m.Segments)*int64(sb.SegmentBytes)
}

// joined is the state in which a disk is opened. A disk that was joining has joined: its superblocks are written.
func joined(s format.MemberState) format.MemberState {
	if s == format.MemberJoining {
		return format.MemberActive
	}
	return s
}

// givenUp says whether a missing disk was given up, by this start's configuration or earlier.
func (c *Search) givenUp(m *format.Member) bool {
	return m.State == format.MemberLost || slices.Contains(c.Forget, ID(m.Device))
}
