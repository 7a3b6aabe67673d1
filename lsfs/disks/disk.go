package disks

import (
	"fmt"
	"strings"
	"sync/atomic"
	"uuid"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
)

// Class says what a disk is used for.
type Class uint8

const (
	// Flash disks hold the log, and blocks that are read often.
	Flash = Class(format.MemberFlash)
	// Capacity disks hold cold blocks, which arrive in large sequential writes.
	Capacity = Class(format.MemberCapacity)

	classes = Capacity + 1
)

func (c Class) String() string {
	return [...]string{"flash", "capacity", "?"}[min(c, classes)]
}

// ParseClass reads what String writes.
func ParseClass(s string) (Class, error) {
	for c := range classes {
		if strings.EqualFold(s, c.String()) {
			return c, nil
		}
	}
	return 0, fmt.Errorf("class %q: want flash or capacity", s)
}

// ID names a disk of a pool for ever, wherever it is plugged in.
type ID [16]byte

func (d ID) String() string { return uuid.UUID(d).String() }

// Disk is one disk of the open pool. Its counters (Metered) have their own synchronisation. The exported fields never
// change while the disk is in the pool. The store's lock guards all fields from state on.
type Disk struct {
	*device.Metered
	ID           ID
	First, Count uint32 // segments [First, First+Count)
	Class        Class

	damaged atomic.Int64 // see Segments.CountDamage

	state  format.MemberState
	census Census
	open   bool   // new segments may be taken from it
	low    uint32 // no free segment below this one
	begun  int64  // live bytes on it when its drain began
	stuck  string // why its drain makes no progress
	// failed is the error of a superblock write, for a disk that holds no data. On any other disk this error stops the
	// store.
	failed error
}

// newDisk makes a disk of the pool from its entry in the list.
func newDisk(d device.Device, m *format.Member, state format.MemberState) *Disk {
	return &Disk{Metered: device.Meter(d), ID: m.Device, First: m.First, Count: m.Segments, Class: Class(m.Class),
		state: state}
}

// End is the segment behind the last one of the disk.
func (d *Disk) End() uint32 { return d.First + d.Count }

// InUse says whether new segments may be taken from the disk. The caller has the store's lock.
func (d *Disk) InUse() bool { return d.open }

// Active says whether the disk is neither drained nor lost.
func (d *Disk) Active() bool { return d.state == format.MemberActive }

// Lost says whether the disk was given up.
func (d *Disk) Lost() bool { return d.state == format.MemberLost }

// Leaving says whether the data of the disk has to move to other disks. The caller has the store's lock.
func (d *Disk) Leaving() bool { return leaves(d.state) || d.Lost() }

// Dispensable says whether the disk counts as holding no data: it is drained, or has not joined yet.
func (d *Disk) Dispensable() bool { return holdsNothing(d.state) }

// offset converts an address into an offset on the disk.
func (d *Disk) offset(segmentBytes uint32, a format.Addr) int64 {
	return format.SuperblockArea + int64(a.Segment()-d.First)*int64(segmentBytes) + int64(a.Offset())
}

// holdsNothing says whether a disk in this state holds no data, so that the pool can do without it.
func holdsNothing(s format.MemberState) bool {
	return s == format.MemberJoining || s == format.MemberDrained
}

// leaves says whether the data of a disk in this state moves to other disks.
func leaves(s format.MemberState) bool {
	return s == format.MemberDraining || s == format.MemberLeaving
}

// layout lists the disks in the order of their segments. It never changes: a new layout replaces it.
type layout struct{ disks []*Disk }

// find returns the disk of a segment, or nil if no disk has it.
func (l *layout) find(seg uint32) *Disk {
	lo, hi := 0, len(l.disks)
	for lo < hi {
		if mid := (lo + hi) / 2; l.disks[mid].End() <= seg {
			lo = mid + 1
		} else {
			hi = mid
		}
	}
	if lo < len(l.disks) && l.disks[lo].First <= seg {
		return l.disks[lo]
	}
	return nil
}
