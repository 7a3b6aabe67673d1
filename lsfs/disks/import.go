package disks

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// candidate is a device that may belong to the pool.
type candidate struct {
	path string
	dev  device.Device
	sb   *format.Superblock
	why  string // why it is not used; empty: no reason is known
	used bool
}

// Search says where the disks of a pool may be, and which ones are accepted.
type Search struct {
	// Paths are looked at first.
	Paths []string
	// More returns further paths. It is called when a disk of the pool is at none of Paths. It may be nil.
	More func() []string
	// Open opens a disk.
	Open func(path string) (device.Device, error)
	// Pool is the pool to which the disks must belong; the zero value accepts any.
	Pool [16]byte
	// Key is the cluster's key; a pool that was made with another one is refused.
	Key dedup.Key
	// Generation is the oldest generation of the list of disks that is accepted.
	Generation uint64
	// Forget lists disks that failed for good: the pool is opened without them.
	Forget []ID
	// Known describes the disks as they were last seen, see Below.
	Known map[ID]Known
	News  News
}

// finder looks for the disks of one pool.
type finder struct {
	c     *Search
	pool  [16]byte
	all   []*candidate
	paths map[string]bool
	best  *format.Superblock
}

// Import opens the disks of a pool, wherever they are plugged in. It returns them in the pool's order, with the newest
// superblock. Other disks, former members included, are closed unchanged. The log names each of them with the reason;
// so does the error when a disk of the pool is missing.
func (c *Search) Import() (disks []*Disk, sb *format.Superblock, err error) {
	f := &finder{c: c, pool: c.Pool, paths: map[string]bool{}}
	defer func() { f.close(err != nil) }()
	for _, path := range c.Paths {
		f.look(path, false)
	}
	disks, missing := f.assemble()
	if (f.best == nil || len(missing) > 0) && c.More != nil {
		f.search()
		disks, missing = f.assemble()
	}
	if f.best == nil {
		return nil, nil, fmt.Errorf("open pool: none of its devices is here%s", f.reasons())
	}
	if more := len(missing) - missingNamed; more > 0 {
		missing = append(missing[:missingNamed], fmt.Sprintf("%d more", more))
	}
	if len(missing) > 0 {
		return nil, nil, fmt.Errorf("open pool: %s of pool %x is missing%s\n  plug it in, or repair what is wrong "+
			"with it; without it the data of this node is incomplete.\n  If it failed for good: twinsan store "+
			"forget DEVICE", strings.Join(missing, " and "), f.best.Pool, f.reasons())
	}
	sb = f.best
	if sb.Generation < c.Generation {
		return nil, nil, fmt.Errorf("open pool: these devices are an older state of pool %x: their list of devices "+
			"is number %d, this node has known number %d; devices that were removed or replaced were plugged in "+
			"again%s", sb.Pool, sb.Generation, c.Generation, f.reasons())
	}
	if sb.KeyCheck != keyCheck(c.Key) {
		return nil, nil, fmt.Errorf("open pool: pool %x was made with the key of another cluster", sb.Pool)
	}
	for _, x := range f.all {
		if !x.used && x.why != "" {
			c.News.Warn("device is not used", "device", x.path, "why", x.why)
			c.News.Event("device-refused", fmt.Sprintf("device %s is not used: it %s", x.path, x.why))
		}
	}
	return disks, sb, nil
}

// Remains opens the disks of a pool that are present, however old their state is: it is for a salvage, which trusts
// blocks for their checksums. sb is the newest superblock.
func (c *Search) Remains() (disks []*Disk, sb *format.Superblock, err error) {
	f := &finder{c: c, pool: c.Pool, paths: map[string]bool{}}
	defer func() { f.close(err != nil) }()
	for _, path := range c.Paths {
		f.look(path, false)
	}
	if c.More != nil {
		f.search()
	}
	if f.best == nil {
		return nil, nil, fmt.Errorf("salvage: none of the pool's devices is here%s", f.reasons())
	}
	if f.best.KeyCheck != keyCheck(c.Key) {
		return nil, nil, fmt.Errorf("salvage: pool %x was made with the key of another cluster", f.best.Pool)
	}
	for i := range f.best.Members {
		m := &f.best.Members[i]
		if m.State == format.MemberLost {
			continue
		}
		for _, x := range f.all {
			if x.sb == nil || x.used || x.sb.Pool != f.pool || x.sb.Device != m.Device ||
				x.dev.Size() < sizeOf(m, f.best) {
				continue
			}
			x.used = true
			disks = append(disks, newDisk(x.dev, m, joined(m.State)))
			break
		}
	}
	return disks, f.best, nil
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

// missingNamed is how many missing devices an error names one by one.
const missingNamed = 4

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
		case holdsNothing(m.State):
			f.c.News.Warn("an empty device is missing from the pool", "device", ID(m.Device).String())
		default:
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
