package lsfs

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/cache"
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

const (
	// smallReads and largeReads bound the reads that are at the devices at once; further ones wait. Flash needs many
	// small reads at once; a large one consists of many I/Os itself.
	smallReads = 128
	largeReads = 16
	// copyReads of the large reads may be for other nodes. They can take seconds (seeker), and hosts need the rest.
	copyReads = largeReads * 3 / 4
	// readBlocks is the number of blocks that one step of a read resolves: 1 MiB.
	readBlocks = 256
	// fewBlocks is the same for a small read context: 64 KiB that begin anywhere.
	fewBlocks = 17
	// readGap is the largest gap between two blocks that are still read in one I/O: up to 16 KiB, reading the gap
	// costs less than another I/O.
	readGap = 16 << 10
	// directBlocks is how many uncompressed neighbours are worth a read of their own, straight into their
	// destination, when the next blocks cannot be read there.
	directBlocks = 4
)

// fetcher leads from identities to bytes: it reads stored blocks from the second cache and from the devices, verifies
// them, and puts them into the first cache. It knows neither maps nor volumes.
type fetcher struct {
	segs    *disks.Segments
	l1      *cache.Cache
	key     dedup.Key
	stats   *counters
	damages *damages
	reads   *device.ReadPool
	flash   flashReads
	seeker  seeker
	// second serves blocks from a second cache and returns the rest; nil: there is no second cache.
	second       func(rc *readContext, blocks []located) []located
	smallReaders *readers
	largeReaders *readers
	copying      chan struct{} // see copyReads
	flights      *flights
	heat         heat
	waitingReads atomic.Int32 // reads at the devices that a caller waits for
}

func (f *fetcher) init() {
	f.smallReaders, f.largeReaders = newReaders(smallReads), newReaders(largeReads)
	f.copying, f.flights = make(chan struct{}, copyReads), newFlights()
	f.flash = newFlashReads(f.reads)
	f.heat.init()
}

func (f *fetcher) close() {
	f.seeker.close()
	if f.largeReaders != nil {
		f.smallReaders.close()
		f.largeReaders.close()
	}
}

// origin is where the blocks of a read stand in a volume, for reports of damage. The zero value names no volume.
type origin struct {
	volume vol.ID
	first  uint64 // block with index 0 in the request
}

// readContext is the memory that a read needs beside its destination. It is leased, so that a read allocates nothing.
type readContext struct {
	from    *fetcher
	large   bool
	buf     []byte // aligned
	blocks  []located
	missing []uint32 // pages to read before the blocks can be located
	runs    []device.Read
	batch   []*device.Read
	block   [dedup.BlockSize]byte
	to      target
	ahead   bool   // nobody waits for it yet
	copies  bool   // the read is for another node, or a backup
	ended   uint64 // flights.ended, before the cache was asked
	// hosts is odd while a host waits for the read, and rises with each such read. looked is its value at the last look
	// (readers.stuck).
	hosts  atomic.Uint64
	looked uint64
	// passing: the read is part of a long scan (see Volume.miss).
	passing bool
	// reducer hashes blocks that come from the second level of the cache, and encodes those that go to other nodes.
	// It and its buffer are made at first use.
	reducer *dedup.Reducer
	encoded []byte
	opened  opened // the group whose members are handed out

	// Methods as values, made once.
	cached func(i int, bid BID) bool
	give   func(l *located, stored []byte) error
}

// lacks notes a missing page.
func (rc *readContext) lacks(page uint32) {
	if n := len(rc.missing); n == 0 || rc.missing[n-1] != page {
		rc.missing = append(rc.missing, page)
	}
}

// located is a stored block whose segment is held against reuse.
type located struct {
	index  int // in the request
	bid    BID
	e      format.Entry
	at     int  // offset of the stored bytes in the buffer
	direct bool // at is an offset in the destination instead
	claim  claim
	// passing: the read is part of a long scan, and no snapshot, clone or other place leads to the block.
	passing bool
}

// pages returns where the device pages with the stored bytes begin and end in the segment.
func (l *located) pages() (from, to int64) {
	at := int64(l.e.Addr.Offset())
	return at &^ (format.PageSize - 1), roundUp(at + int64(l.e.Len))
}

// readers lends read contexts. The one that came back last is lent first, because its memory is warm.
type readers struct {
	turn chan struct{}
	mu   sync.Mutex
	free []*readContext
	made []*readContext // all of them
}

func newReaders(n int) *readers {
	r := &readers{turn: make(chan struct{}, n)}
	for range n {
		r.turn <- struct{}{}
		r.free = append(r.free, nil) // made at first use
	}
	return r
}

func (r *readers) close() {
	for _, rc := range r.made {
		rc.free()
	}
}

// stuck says whether a host waits for a read that it waited for at the last call already.
func (r *readers) stuck() (yes bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, rc := range r.made {
		n := rc.hosts.Load()
		yes = yes || n%2 == 1 && n == rc.looked
		rc.looked = n
	}
	return yes
}

// lease lends a context for any read.
func (f *fetcher) lease(ctx context.Context) (*readContext, error) {
	return f.leaseFor(ctx, readBlocks)
}

// leaseFor lends a context for a read of that many blocks.
func (f *fetcher) leaseFor(ctx context.Context, blocks int) (*readContext, error) {
	r, n := f.largeReaders, readBlocks
	if blocks <= fewBlocks {
		r, n = f.smallReaders, fewBlocks
	}
	select {
	case <-r.turn: // the usual case, without the lock of ctx.Done, which readers may share
	default:
		select {
		case <-r.turn:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	r.mu.Lock()
	rc := r.free[len(r.free)-1]
	r.free = r.free[:len(r.free)-1]
	r.mu.Unlock()
	if rc == nil {
		rc = newContext(f, n)
		rc.large = r == f.largeReaders
		r.mu.Lock()
		r.made = append(r.made, rc)
		r.mu.Unlock()
	}
	return rc, nil
}

func (f *fetcher) giveBack(rc *readContext) {
	r := f.smallReaders
	if rc.large {
		r = f.largeReaders
	}
	r.mu.Lock()
	r.free = append(r.free, rc)
	r.mu.Unlock()
	r.turn <- struct{}{}
}

// letGo releases the segments of the listed blocks.
func (f *fetcher) letGo(rc *readContext) {
	f.letGoOf(rc.blocks)
	rc.blocks = rc.blocks[:0]
}

func (f *fetcher) letGoOf(blocks []located) {
	for i := range blocks {
		f.segs.LetGo(blocks[i].e.Addr)
	}
}

// fromCache puts a block into the target if that needs no I/O, and says whether it did.
func (rc *readContext) fromCache(i int, bid BID) bool {
	if rc.ahead {
		return bid == 0 || rc.from.l1.Contains(uint64(bid))
	}
	to, in := rc.to.part(i)
	if bid == 0 {
		clear(to)
		return true
	}
	return rc.from.l1.Get(uint64(bid), to, in)
}

// deliver copies a block that was read to its destination, and into the cache. For the member of a group, stored is
// the content.
func (rc *readContext) deliver(l *located, stored []byte) error {
	rc.from.heat.note(rc, l, stored)
	if l.e.Encoding == dedup.Raw || l.e.Encoding == dedup.ZstdGroup {
		rc.deliverPlain(l, stored)
		return nil
	}
	block := rc.block[:]
	if !rc.ahead {
		if to, _ := rc.to.part(l.index); len(to) == dedup.BlockSize {
			block = to
		}
	}
	if err := dedup.Decode(block, l.e.Encoding, stored); err != nil {
		return err
	}
	rc.deliverPlain(l, block)
	return nil
}

// deliverPlain is deliver for the content of a block, which may already be at its destination.
func (rc *readContext) deliverPlain(l *located, block []byte) {
	if rc.ahead {
		rc.from.l1.PutUnread(uint64(l.bid), block)
		return
	}
	to, in := rc.to.part(l.index)
	if &to[0] != &block[0] {
		copy(to, block[in:])
	}
	if l.passing {
		rc.from.l1.Pass(uint64(l.bid), block)
		return
	}
	rc.from.l1.Put(uint64(l.bid), block)
}

func (rc *readContext) stored(l *located) []byte {
	if l.direct {
		return rc.to.whole[l.at : l.at+dedup.BlockSize]
	}
	return rc.buf[l.at : l.at+int(l.e.Len)]
}

// straight is the number of blocks, from the first on, that are neighbours both on the device and in the target, and
// can be read straight into the target.
func (rc *readContext) straight(blocks []located) (n int) {
	for n < len(blocks) {
		l := &blocks[n]
		if rc.to.whole == nil || rc.ahead || l.e.Encoding != dedup.Raw || l.e.Addr.Offset()%format.PageSize != 0 ||
			n > 0 && (l.e.Addr != blocks[n-1].e.Addr+format.PageSize || l.index != blocks[n-1].index+1) {
			break
		}
		n++
	}
	return n
}

// plan sorts blocks by their places and makes the reads for them.
func (rc *readContext) plan(blocks []located) {
	byPlace := func(a, b located) int {
		if a.e.Addr < b.e.Addr {
			return -1
		}
		return 1
	}
	for i := 1; i < len(blocks); i++ {
		if blocks[i].e.Addr < blocks[i-1].e.Addr {
			slices.SortFunc(blocks, byPlace)
			break
		}
	}
	rc.batch = rc.batch[:0]
	end := 0                    // of the buffer in use
	spare := int64(len(rc.buf)) // for gaps
	for i := range blocks {
		from, to := blocks[i].pages()
		spare -= to - from
	}
	var run *device.Read // into the buffer; nil: a new one has to begin
	var runSeg uint32
	var runOff, runEnd int64 // in the segment, aligned
	base := 0
	start := func(l *located, from int64) *device.Read {
		r := &rc.runs[len(rc.batch)]
		rc.batch = append(rc.batch, r)
		r.Device, r.Off = rc.from.segs.Locate(format.MakeAddr(l.e.Addr.Segment(), uint32(from)))
		return r
	}
	for i := 0; i < len(blocks); {
		if n := rc.straight(blocks[i:]); n >= directBlocks || n > 0 && n == len(blocks) {
			to := blocks[i].index * dedup.BlockSize
			start(&blocks[i], int64(blocks[i].e.Addr.Offset())).P = rc.to.whole[to : to+n*dedup.BlockSize]
			for ; n > 0; n-- {
				blocks[i].direct, blocks[i].at = true, to
				to += dedup.BlockSize
				i++
			}
			run = nil
			continue
		}
		l := &blocks[i]
		i++
		from, to := l.pages()
		gap := from - runEnd
		if run == nil || runSeg != l.e.Addr.Segment() || gap > readGap || gap > spare {
			run = start(l, from)
			runSeg, runOff, runEnd, base = l.e.Addr.Segment(), from, from, end
		} else if gap > 0 {
			spare -= gap
		}
		runEnd = max(runEnd, to)
		end = base + int(runEnd-runOff)
		run.P = rc.buf[base:end]
		l.direct, l.at = false, base+int(int64(l.e.Addr.Offset())-runOff)
	}
}

func (f *fetcher) corruptBlock(l *located, of origin, sum uint32, err error) *CorruptError {
	e := corruptBlockOf(f.segs, l.bid, &l.e, sum, err)
	if of.volume != 0 {
		e.Volume, e.Block = of.volume, vol.BlockNo(of.first+uint64(l.index))
	}
	return e
}

// newContext makes a read context for n blocks.
func newContext(f *fetcher, n int) *readContext {
	rc := &readContext{
		from:   f,
		buf:    device.AlignedBuffer(n * 2 * format.PageSize), // every block alone: at most two pages each
		blocks: make([]located, 0, n),
		runs:   make([]device.Read, n),
		batch:  make([]*device.Read, 0, n),
	}
	rc.cached, rc.give = rc.fromCache, rc.deliver
	return rc
}

func (rc *readContext) free() { device.FreeAligned(rc.buf) }

// portable returns a block in an encoding that nodes of all versions can read: raw or S2. It copies the stored bytes,
// at most 4096, into buf. stored is what fetch passes to use.
func (rc *readContext) portable(l *located, stored, buf []byte) (dedup.Block, error) {
	b := dedup.Block{Fingerprint: l.e.Fingerprint, Sum: l.e.Sum, Encoding: l.e.Encoding}
	if b.Encoding != dedup.Raw && b.Encoding != dedup.S2 {
		plain := stored // fetch has decoded the member of a group already
		if b.Encoding != dedup.ZstdGroup {
			plain = rc.block[:]
			if err := dedup.Decode(plain, l.e.Encoding, stored); err != nil {
				return b, err
			}
		}
		if rc.reducer == nil {
			rc.reducer = dedup.NewReducer(rc.from.key)
		}
		if rc.encoded == nil {
			rc.encoded = make([]byte, 0, dedup.EncodeRoom)
		}
		b.Encoding, stored = rc.reducer.Encode(rc.encoded, plain, true)
		b.Sum = dedup.Sum(stored)
	}
	b.Data = buf[:len(stored):len(stored)]
	copy(b.Data, stored)
	return b, nil
}
