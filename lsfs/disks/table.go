package disks

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/prefetch"
)

// Segments holds the segments of all disks, numbered consecutively. Removed disks leave holes.
//
// It has no lock of its own: the live bytes of a segment have to agree with the identities and pages that name it, so
// the store passes the lock that guards all of these. The caller of a method holds that lock, for writing if the method
// changes anything, unless the method takes it itself or reads only atomic fields, as its comment says.
type Segments struct {
	Bytes  uint32 // size of a segment; never changes
	mu     *sync.RWMutex
	layout atomic.Pointer[layout]
	arena  []Segment // address space for all, and for segments to come: a segment never moves
	mem    []byte    // of the arena
	used   int       // bytes of mem that may be touched
	all    []Segment
	free   []uint64 // bitmap of free ones on disks that are in use
	turn   [classes]int
	ledger ledger

	graveyard graveyard

	visited []bool // while opening: the log went through these segments

	numbers atomic.Uint32         // len(all)
	present atomic.Int32          // segments of all disks that are there
	active  atomic.Int32          // of them, on disks in use
	nFree   atomic.Int32          // free ones on disks in use
	idle    atomic.Int32          // free ones on disks that are drained
	freeOf  [classes]atomic.Int32 // nFree by class
	countOf [classes]atomic.Int32 // active by class
	live    atomic.Int64          // sum of live and pages
	data    atomic.Int64          // sum of live
	missing atomic.Int64          // of data, on disks that were given up
	astray  atomic.Bool           // some segments are of another class than was wanted

	// Of the goroutine that discards (discard.go).
	owing bool     // some segment may owe a discard
	due   []uint32 // segments to discard, unless they were used again
}

// segmentsSpare is the number of segments that can be added, with new disks, while a store is open. For more the store
// must be opened anew. It costs address space only: 256 TiB in segments of 16 MiB.
const segmentsSpare = 16 << 20

// SegmentRAM is the RAM that the table takes for each segment.
const SegmentRAM = int64(unsafe.Sizeof(Segment{}))

// held is the number of segments visited before the lock is free for a moment: a pool of 64 TiB has four million.
const held = 8 << 10

// New makes the table for the disks of a pool, with so many numbers of segments. mu is the store's lock. The caller
// closes the table, and with it the disks. After an error New has closed them.
func New(mu *sync.RWMutex, disks []*Disk, numbers, bytes uint32) (*Segments, error) {
	t := &Segments{mu: mu, Bytes: bytes}
	t.layout.Store(&layout{})
	var err error
	t.mem, err = unix.Mmap(-1, 0, (int(numbers)+segmentsSpare)*int(SegmentRAM), unix.PROT_NONE,
		unix.MAP_ANON|unix.MAP_PRIVATE)
	if err == nil {
		_ = unix.Madvise(t.mem, unix.MADV_HUGEPAGE) // a hint: it spares the start of a large pool many page faults
		t.arena = unsafe.Slice((*Segment)(unsafe.Pointer(unsafe.SliceData(t.mem))), int(numbers)+segmentsSpare)
		err = t.grow(numbers)
	}
	if err != nil {
		t.layout.Store(&layout{disks})
		_ = t.Close()
		return nil, err
	}
	for _, d := range disks {
		t.join(d)
		d.open = d.state == format.MemberActive
	}
	t.recount()
	return t, nil
}

// Close closes all disks, and frees the table. Nobody else uses it any more.
func (t *Segments) Close() (err error) {
	for _, d := range t.Disks() {
		if failed := d.Close(); failed != nil {
			err = errors.Join(err, fmt.Errorf("close %s: %w", d.Path(), failed))
		}
	}
	t.graveyard.close()
	if t.mem != nil {
		_ = unix.Munmap(t.mem)
		t.mem, t.arena, t.all = nil, nil, nil
	}
	return err
}

// grow adds segments for all numbers below n. Their state is gone.
func (t *Segments) grow(n uint32) error {
	if len(t.arena) < int(n) {
		return unix.ENOMEM
	}
	page := unix.Getpagesize()
	want := (int(n)*int(SegmentRAM) + page - 1) / page * page
	if t.used < want {
		if err := unix.Mprotect(t.mem[:min(want, len(t.mem))], unix.PROT_READ|unix.PROT_WRITE); err != nil {
			return err
		}
		t.used = want
	}
	for i := t.numbers.Load(); i < n; i++ {
		t.arena[i].state = SegmentGone
	}
	t.all = t.arena[:n]
	for len(t.free) < int(n+63)/64 {
		t.free = append(t.free, 0)
	}
	t.numbers.Store(n)
	return nil
}

// join adds the segments of a disk. They are neither free nor used yet.
func (t *Segments) join(d *Disk) {
	l := &layout{append(slices.Clip(t.Disks()), d)}
	d.low = d.First
	for n := d.First; n < d.End(); n++ {
		t.all[n].state = SegmentSealed
	}
	t.layout.Store(l)
}

// part removes the segments of a disk, which must be empty.
func (t *Segments) part(d *Disk) {
	l := &layout{}
	for _, x := range t.Disks() {
		if x != d {
			l.disks = append(l.disks, x)
		}
	}
	for n := d.First; n < d.End(); n++ {
		if s := &t.all[n]; s.state != SegmentFree || s.Used() != 0 || s.readers.Load() != 0 {
			format.Invariant("LIVE", "segment %d in state %d leaves with its device", n, s.state)
		}
		t.all[n].state = SegmentGone
	}
	t.layout.Store(l)
}

// recount brings the sums, the ledger and the bitmap of free segments in line with the states of disks and segments.
func (t *Segments) recount() {
	var present, active, free, idle int32
	var freeOf, countOf [classes]int32
	var missing int64
	clear(t.free)
	t.ledger.markAll(len(t.all))
	for _, d := range t.Disks() {
		d.low, d.census = d.First, t.takeCensus(d)
		if d.Lost() {
			missing += d.census.Live
			continue
		}
		present += int32(d.Count)
		n := d.census.States[SegmentFree]
		if !d.open {
			idle += n
			continue
		}
		active, free = active+int32(d.Count), free+n
		countOf[d.Class] += int32(d.Count)
		freeOf[d.Class] += n
		for i := d.First; i < d.End() && n > 0; i++ {
			if t.all[i].state == SegmentFree {
				t.free[i/64] |= 1 << (i % 64)
			}
		}
	}
	t.present.Store(present)
	t.active.Store(active)
	t.nFree.Store(free)
	t.idle.Store(idle)
	t.missing.Store(missing)
	for c := range classes {
		t.freeOf[c].Store(freeOf[c])
		t.countOf[c].Store(countOf[c])
	}
}

// Disks lists the disks in the order of their segments. It takes no lock. The caller must not change the list.
func (t *Segments) Disks() []*Disk { return t.layout.Load().disks }

// DiskOf returns the disk of a segment, or nil if no disk has it. It takes no lock.
func (t *Segments) DiskOf(seg uint32) *Disk { return t.layout.Load().find(seg) }

// Exists reports whether the pool has a disk for a segment number. It takes no lock.
func (t *Segments) Exists(seg uint32) bool { return t.DiskOf(seg) != nil }

// ClassOf returns the class of the disk that holds a segment. It takes no lock.
func (t *Segments) ClassOf(seg uint32) Class { return t.DiskOf(seg).Class }

// Path returns the path of the disk that holds a segment. It takes no lock.
func (t *Segments) Path(seg uint32) string {
	if d := t.DiskOf(seg); d != nil {
		return d.Path()
	}
	return "?"
}

// Locate finds the disk and the byte offset of an address, which must be Valid. It takes no lock.
func (t *Segments) Locate(a format.Addr) (device.Device, int64) {
	d := t.DiskOf(a.Segment())
	if d == nil {
		format.Invariant("LIVE", "no device has segment %d", a.Segment())
	}
	return d, d.offset(t.Bytes, a)
}

// Valid says whether n bytes at a lie inside one segment of the pool. It takes no lock.
func (t *Segments) Valid(a format.Addr, n uint32) bool {
	return a != 0 && uint64(a.Offset())+uint64(n) <= uint64(t.Bytes) && t.Exists(a.Segment())
}

// There reports whether the disk of an address is present.
func (t *Segments) There(a format.Addr) bool {
	d := t.DiskOf(a.Segment())
	return d != nil && !d.Lost()
}

// Read reads len(p) bytes of a segment that is held. p is aligned. It takes no lock.
func (t *Segments) Read(p []byte, a format.Addr) error {
	d, off := t.Locate(a)
	return d.ReadAt(p, off)
}

// At returns a segment. Finding it takes no lock, using it does.
func (t *Segments) At(n uint32) *Segment { return &t.arena[:t.numbers.Load()][n] }

// Hold keeps the segment of an address from being reused until LetGo. The caller has the store's lock, at least for
// reading.
func (t *Segments) Hold(a format.Addr) { t.At(a.Segment()).readers.Add(1) }

// LetGo ends Hold. It takes no lock.
func (t *Segments) LetGo(a format.Addr) { t.At(a.Segment()).readers.Add(-1) }

// Inspect runs f with the store's lock, for reading.
func (t *Segments) Inspect(f func()) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	f()
}

// Change runs f with the store's lock.
func (t *Segments) Change(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
}

// Scan visits all segments in the order of their numbers. It takes the lock for reading, and releases it from time to
// time.
func (t *Segments) Scan() iter.Seq2[uint32, *Segment] { return t.scan(0, format.NoSegment) }

// ScanDisk is Scan for the segments of one disk.
func (t *Segments) ScanDisk(d *Disk) iter.Seq2[uint32, *Segment] { return t.scan(d.First, d.End()) }

// ScanRound is ScanDisk, but the segments before from come last.
func (t *Segments) ScanRound(d *Disk, from uint32) iter.Seq2[uint32, *Segment] {
	return func(yield func(uint32, *Segment) bool) {
		for n, seg := range t.scan(max(from, d.First), d.End()) {
			if !yield(n, seg) {
				return
			}
		}
		t.scan(d.First, min(from, d.End()))(yield)
	}
}

func (t *Segments) scan(low, end uint32) iter.Seq2[uint32, *Segment] {
	return func(yield func(uint32, *Segment) bool) {
		for n, more := low, true; more; {
			t.mu.RLock()
			last := min(end, uint32(len(t.all)))
			for stop := min(n+held, last); n < stop && more; n++ {
				more = yield(n, &t.all[n])
			}
			more = more && n < last
			t.mu.RUnlock()
		}
	}
}

// All visits all segments in the order of their numbers.
func (t *Segments) All() iter.Seq2[uint32, *Segment] {
	return func(yield func(uint32, *Segment) bool) {
		for n := range t.all {
			if !yield(uint32(n), &t.all[n]) {
				return
			}
		}
	}
}

// Count is the number of segment numbers given out, including those of removed disks. This and the following levels
// are atomic.
func (t *Segments) Count() uint32 { return t.numbers.Load() }

// Size is the number of bytes of all segments on disks that are present.
func (t *Segments) Size() int64 { return int64(t.present.Load()) * int64(t.Bytes) }

// Active is the number of segments of the disks in use.
func (t *Segments) Active() int32 { return t.active.Load() }

// ActiveOf is Active for one class.
func (t *Segments) ActiveOf(c Class) int32 { return t.countOf[c].Load() }

// Free is the number of free segments of the disks in use.
func (t *Segments) Free() int32 { return t.nFree.Load() }

// FreeOf is Free for one class.
func (t *Segments) FreeOf(c Class) int32 { return t.freeOf[c].Load() }

// Idle is the number of free segments on disks that are drained.
func (t *Segments) Idle() int32 { return t.idle.Load() }

// Live is the number of bytes in use: of blocks and of pages.
func (t *Segments) Live() int64 { return t.live.Load() }

// Data is the number of bytes of blocks that are in use.
func (t *Segments) Data() int64 { return t.data.Load() }

// Missing is the part of Data that was on disks that are given up.
func (t *Segments) Missing() int64 { return t.missing.Load() }

// Tiered says whether the pool has disks of both classes in use.
func (t *Segments) Tiered() bool { return t.ActiveOf(Flash) > 0 && t.ActiveOf(Capacity) > 0 }

// LogClass is the class of the disks that hold the log.
func (t *Segments) LogClass() Class {
	if t.ActiveOf(Flash) > 0 {
		return Flash
	}
	return Capacity
}

// Strayed returns whether segments were taken from another class than was wanted since the last call.
func (t *Segments) Strayed() bool { return t.astray.Swap(false) }

// Stray makes the next call of Strayed return true.
func (t *Segments) Stray() { t.astray.Store(true) }

// AddLive changes the number of bytes of blocks that are in use in the segment of an address.
func (t *Segments) AddLive(a format.Addr, n int32) {
	seg := &t.all[a.Segment()]
	if n < 0 && seg.live < uint32(-n) {
		format.Invariant("LIVE", "segment %d has %d live bytes, %d go", a.Segment(), seg.live, -n)
	}
	t.update(a.Segment(), func() { seg.live += uint32(n) })
	t.live.Add(int64(n))
	t.data.Add(int64(n))
}

// Prefetch asks for the memory that AddLive will need soon.
func (t *Segments) Prefetch(a format.Addr) {
	if int(a.Segment()) < len(t.all) {
		prefetch.Line(&t.all[a.Segment()])
	}
}

// AddPages changes the number of bytes of pages that are in use in a segment.
func (t *Segments) AddPages(seg uint32, n int32) {
	s := &t.all[seg]
	if n < 0 && s.pages < uint32(-n) {
		format.Invariant("LIVE", "segment %d has %d page bytes, %d go", seg, s.pages, -n)
	}
	t.update(seg, func() { s.pages += uint32(n) })
	t.live.Add(int64(n))
}

// ReleasePages counts n bytes of pages at an address as dead, and gives each page a grave.
func (t *Segments) ReleasePages(a format.Addr, n uint32) {
	for off := uint32(0); off < n; off += format.PageSize {
		t.Bury(a+format.Addr(off), format.PageSize)
	}
	t.AddPages(a.Segment(), -int32(n))
}

// Correct adds the difference between two counts of live bytes, because operations may have changed the counter since
// they were taken. It does nothing, and returns false, if the result were negative.
func (t *Segments) Correct(seg, have, want uint32) bool {
	s, delta := &t.all[seg], int64(want)-int64(have)
	if int64(s.live)+delta < 0 {
		return false
	}
	t.update(seg, func() { s.live = uint32(int64(s.live) + delta) })
	t.live.Add(delta)
	t.data.Add(delta)
	return true
}

// CountRead notes a read from the disk, in a segment that is held. It takes no lock.
func (t *Segments) CountRead(seg uint32) { t.At(seg).heat.Add(1) }

// Cool halves the heat of all segments, so that old reads count less than new ones. It takes the lock itself.
func (t *Segments) Cool() {
	for _, seg := range t.Scan() {
		if h := seg.heat.Load(); h > 0 {
			seg.heat.Store(h / 2)
		}
	}
}

// CountDamage notes a wrong checksum in a segment. It takes no lock.
func (t *Segments) CountDamage(seg uint32) {
	if d := t.DiskOf(seg); d != nil {
		d.damaged.Add(1)
	}
}
