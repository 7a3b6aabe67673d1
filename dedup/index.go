package dedup

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/prefetch"
)

// Ways is the number of places that a fingerprint may have, and so the greatest number of
// candidates of a lookup.
const Ways = 12

const (
	setBytes   = 128
	refBits    = 48
	indexLocks = 1024 // power of two; at 64 bytes each, 64 KiB
)

// set is one associative set of the index:
//
//	 0  marks    1 bit per slot: found by a lookup since the hand last passed
//	 4  hand     next slot that an insert into a full set looks at
//	 8  tags     12 x 4 bytes of the fingerprint, 0 is an empty slot
//	56  low      12 x 4 bytes, references, bits 0..31
//	104 high     12 x 2 bytes, references, bits 32..47
//
// The first cache line holds everything that a miss has to look at; the second
// is touched by hits and inserts only. Two buckets of 6 in a line each, with an
// overflow from one to the other, hold as much and touch two lines per miss.
// The table lives in memory only: this is no disk format.
type set struct {
	marks uint32
	hand  uint32
	tags  [Ways]uint32
	low   [Ways]uint32
	high  [Ways]uint16
}

// A set must be two cache lines exactly.
var _ [setBytes]byte = [unsafe.Sizeof(set{})]byte{}

type indexLock struct {
	sync.Mutex
	entries   int64  // in the sets of this lock
	forgotten uint64 // entries overwritten by another fingerprint
	_         [64 - 24]byte
}

// Index remembers, for fingerprints of stored blocks, a reference (a block identity) of up to 48
// bits. It is a table of fixed size outside the Go heap, 10.7 bytes a slot. It holds 32 bits of
// each fingerprint, so that an answer is a candidate which the caller verifies. An insert into a
// full set replaces an entry, if possible one that no lookup has found lately. Filled to four
// fifths, the index has lost 4 % of its entries. A lost entry costs savings, never data. All
// methods except Extend and Close are safe for concurrent use.
type Index struct {
	mem   []byte
	sets  []set
	locks []indexLock // BOUNDED: lock i guards the sets whose number is i modulo indexLocks

	usable  atomic.Uint64 // sets; the others take no entries yet
	closing atomic.Bool
	coming  sync.WaitGroup // bringIn
}

// IndexAtOnce bounds the memory of an index whose page faults callers may meet. Fingerprints are spread evenly, so the
// first few thousand would wait for all of it: for seconds, if it has some GiB.
const IndexAtOnce = 256 << 20

// NewIndex makes an index of at most the given bytes (at least one set, 128 bytes). Up to IndexAtOnce
// bytes are usable at once, and a goroutine brings their memory in. The rest needs Extend.
func NewIndex(bytes int64) (*Index, error) {
	n := bytes / setBytes
	if n < 1 || n > 1<<40 {
		return nil, fmt.Errorf("fingerprint index of %d bytes: must be 128 bytes to 128 TiB", bytes)
	}
	mem, err := unix.Mmap(-1, 0, int(n*setBytes), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return nil, fmt.Errorf("map %d bytes for the fingerprint index: %w", n*setBytes, err)
	}
	_ = unix.Madvise(mem, unix.MADV_HUGEPAGE) // a hint, and before the faults: they bring in pages of this size
	x := &Index{
		mem:   mem,
		sets:  unsafe.Slice((*set)(unsafe.Pointer(unsafe.SliceData(mem))), n),
		locks: make([]indexLock, min(indexLocks, n)),
	}
	first := int(min(n, IndexAtOnce/setBytes))
	x.usable.Store(uint64(first))
	x.coming.Go(func() { x.bringIn(0, first) })
	return x, nil
}

// hugeSets is how many sets a huge page of 2 MiB holds.
const hugeSets = 2 << 20 / setBytes

// Extend makes one more huge page of the index usable, and says whether there are further ones. One goroutine calls it,
// beside the other methods.
func (x *Index) Extend() (more bool) {
	first := int(x.usable.Load())
	end := min(first+hugeSets, len(x.sets))
	x.bringIn(first, end)
	x.usable.Store(uint64(end))
	return end < len(x.sets)
}

// bringIn has the kernel back some sets with memory: it writes to each page, and changes nothing. MADV_POPULATE_WRITE
// would do that with fewer faults, but the process can map no other memory meanwhile, which holds up a start.
func (x *Index) bringIn(first, end int) {
	for i := first; i < end && !x.closing.Load(); i += os.Getpagesize() / setBytes {
		l := &x.locks[i%len(x.locks)]
		l.Lock()
		atomic.OrUint32(&x.sets[i].hand, 0) // the compiler keeps an atomic write
		l.Unlock()
		if i%hugeSets == 0 {
			runtime.Gosched() // a goroutine keeps its processor during a fault
		}
	}
}

// locate returns the set and the tag of a fingerprint, from different bits of it. The fingerprint
// is a keyed hash: its bits are uniform, and no client can aim at a set. The set is nil until it is usable.
func (x *Index) locate(fp *Fingerprint) (*set, *indexLock, uint32) {
	n, _ := bits.Mul64(binary.LittleEndian.Uint64(fp[:8]), uint64(len(x.sets)))
	if x.usable.Load() <= n {
		return nil, nil, 0
	}
	tag := binary.LittleEndian.Uint32(fp[8:12])
	if tag == 0 {
		tag = 1
	}
	return &x.sets[n], &x.locks[n%uint64(len(x.locks))], tag
}

// Prefetch asks for the memory that a call with this fingerprint will need soon.
func (x *Index) Prefetch(fp *Fingerprint) {
	s, l, _ := x.locate(fp)
	if s == nil {
		return
	}
	prefetch.Line(l)
	prefetch.Line(&s.tags)
	prefetch.Line(&s.high)
}

func (s *set) ref(i int) uint64 { return uint64(s.low[i]) | uint64(s.high[i])<<32 }

func (s *set) put(i int, tag uint32, ref uint64) {
	s.tags[i] = tag
	s.low[i] = uint32(ref)
	s.high[i] = uint16(ref >> 32)
	s.marks &^= 1 << i
}

// Candidates fills dst with the references that may belong to a block with this fingerprint and
// returns their number, almost always 0 or 1. The caller verifies each by its full fingerprint.
// Candidates marks the found entries as in use.
func (x *Index) Candidates(fp *Fingerprint, dst *[Ways]uint64) int {
	s, l, tag := x.locate(fp)
	if s == nil {
		return 0
	}
	n := 0
	l.Lock()
	for i := range s.tags {
		if s.tags[i] == tag {
			dst[n] = s.ref(i)
			n++
			s.marks |= 1 << i
		}
	}
	l.Unlock()
	return n
}

// Lookup returns the first candidate that verify accepts. verify is called
// without any lock held. Where the closure would escape to the heap, use Candidates.
func (x *Index) Lookup(fp *Fingerprint, verify func(ref uint64) bool) (uint64, bool) {
	var refs [Ways]uint64
	for _, ref := range refs[:x.Candidates(fp, &refs)] {
		if verify(ref) {
			return ref, true
		}
	}
	return 0, false
}

// Insert remembers ref for fp. An entry with the same 32 bits is taken for the
// same block and replaced. A reference of more than 48 bits is not remembered.
func (x *Index) Insert(fp *Fingerprint, ref uint64) {
	s, l, tag := x.locate(fp)
	if s == nil || ref>>refBits != 0 {
		return
	}
	l.Lock()
	defer l.Unlock()
	free := -1
	for i := range s.tags {
		switch s.tags[i] {
		case tag:
			s.put(i, tag, ref)
			return
		case 0:
			if free < 0 {
				free = i
			}
		}
	}
	if free < 0 {
		// The hand clears the marks of entries that were found since its last round, and stops at
		// the first slot without one: after one round at the latest.
		free = int(s.hand) % Ways
		for s.marks&(1<<free) != 0 {
			s.marks &^= 1 << free
			free = (free + 1) % Ways
		}
		s.hand = uint32(free+1) % Ways
		l.entries--
		l.forgotten++
	}
	s.put(free, tag, ref)
	l.entries++
}

// Remove forgets fp if it still names ref. The store calls it before the block
// identity is freed.
func (x *Index) Remove(fp *Fingerprint, ref uint64) {
	s, l, tag := x.locate(fp)
	if s == nil {
		return
	}
	l.Lock()
	defer l.Unlock()
	for i := range s.tags {
		if s.tags[i] == tag && s.ref(i) == ref {
			s.put(i, 0, 0)
			l.entries--
			return
		}
	}
}

// IndexStats are an index's present size and its losses.
type IndexStats struct {
	Entries   int64  // remembered now
	Slots     int64  // room
	Forgotten uint64 // entries that were replaced since the start
	Bytes     int64  // memory of the table
}

// Capacity is the number of entries with which the index is nearly full: further ones mostly replace others.
func (x *Index) Capacity() int64 {
	slots := int64(len(x.sets)) * Ways
	return slots - slots/8
}

// Stats takes every lock in turn: for metrics, not for the data path.
func (x *Index) Stats() IndexStats {
	st := IndexStats{Slots: int64(len(x.sets)) * Ways, Bytes: int64(len(x.mem))}
	for i := range x.locks {
		l := &x.locks[i]
		l.Lock()
		st.Entries += l.entries
		st.Forgotten += l.forgotten
		l.Unlock()
	}
	return st
}

// Len is the number of entries. It costs as much as Stats.
func (x *Index) Len() int { return int(x.Stats().Entries) }

// Close frees the memory. No other call may be running or follow.
func (x *Index) Close() error {
	mem := x.mem
	if mem == nil {
		return nil
	}
	x.closing.Store(true)
	x.coming.Wait()
	x.mem, x.sets = nil, nil
	return unix.Munmap(mem)
}
