package disks

import (
	"fmt"
	"strings"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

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

// AllGone is the remedy for a pool without any disk.
const AllGone = "plug them in, or repair what is wrong with them.\n  If they failed for good, make a new pool, which " +
	"the other node fills: twinsan store rebuild --devices DISK"

// missingNamed is how many missing devices an error names one by one.
const missingNamed = 4

// Import opens the disks of a pool, wherever they are plugged in. It returns them in the pool's order, with the newest
// superblock. Other disks, former members included, are closed unchanged. An event names each unused disk that has a
// superblock, with the reason. If a disk of the pool is missing, the events or the error name all unused paths.
func (c *Search) Import() (disks []*Disk, sb *format.Superblock, err error) {
	f := c.lookAtPaths()
	defer func() { f.close(err != nil) }()
	disks, missing := f.gather()
	if f.best == nil {
		return nil, nil, fmt.Errorf("open pool: none of its devices is here%s\n  %s", f.reasons(), AllGone)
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
	for _, m := range sb.Members {
		if holdsNothing(m.State) && !f.has(m.Device) {
			c.News.Warn("an empty device is missing from the pool", "device", ID(m.Device).String())
		}
	}
	// A path without any pool matters only if a disk is lacking: the node's file keeps the paths of replaced disks.
	lacking := len(f.absent()) > 0
	for _, x := range f.all {
		if !x.used && x.why != "" && (x.sb != nil || lacking) {
			c.News.Warn("device is not used", "device", x.path, "why", x.why)
			c.News.Event("device-refused", fmt.Sprintf("device %s is not used: it %s", x.path, x.why))
		}
	}
	return disks, sb, nil
}

// Attendance returns the paths of the disks that a start would use, and the disks that it needs and would not find
// usable. It leaves all of them closed.
func (c *Search) Attendance() (usable map[ID]string, absent []ID) {
	f := c.lookAtPaths()
	defer f.close(true)
	f.gather()
	usable = map[ID]string{}
	for _, x := range f.all {
		if x.used {
			usable[x.sb.Device] = x.path
		}
	}
	return usable, f.absent()
}

// Remains opens the disks of a pool that are present, however old their state is: it is for a salvage, which trusts
// blocks for their checksums. sb is the newest superblock.
func (c *Search) Remains() (disks []*Disk, sb *format.Superblock, err error) {
	f := c.lookAtPaths()
	defer func() { f.close(err != nil) }()
	if c.More != nil {
		f.search()
	}
	if f.best == nil {
		return nil, nil, fmt.Errorf("salvage: none of the pool's devices is here%s\n  %s", f.reasons(), AllGone)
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
