package lsfs

import (
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// mover empties segments: it stores live blocks elsewhere and makes live pages dirty, so that the next checkpoint moves
// them. Checkpoints then carry the segment through quarantine.
//
//	read      the segment, in parts, without runs of dead blocks and pages (segmentcopy.go)
//	records   say which blocks and pages were written there; identities and directory say which of them live there
//	          (moverecords.go)
//	gather    compresses cold blocks anew, in groups (recompress.go)
//	stage     collects the blocks of one write to a stream
//	log       makes the write durable, then posts the moves as tasks (DURABLE)
type mover struct {
	*moving
	helper bool // of the crew

	// turn is held while a segment is chosen, and while it is emptied, I/O included: one at a time. Its holder owns the
	// fields below.
	turn   device.IOLock
	from   segmentCopy
	out    [coldStreams + 1]outlet // the last one is on capacity
	to     *outlet                 // where the segment's blocks go
	stage  []byte                  // aligned staging of to's next write
	moves  []move                  // staged, with addresses relative to the write
	filled int                     // bytes of payload staged
	placed []move                  // written, not logged yet
	since  int64                   // turnover at the oldest move that is not logged
	ahead  lookahead               // identities of the segment's blocks
	found  format.Entry            // scratch
	flaws  flaws                   // of the segment

	head    *device.IOLock // see takeHead; nil: none
	route                  // of the segment
	packing recompressor
}

// moving is what all movers of a store share.
type moving struct {
	core  moverStore
	segs  *disks.Segments
	news  news
	pool  [16]byte
	key   dedup.Key
	tasks int // moves of a task, which operations wait for

	// posting is held while a mover posts tasks. Tasks come before operations, so many at once would starve them.
	posting device.IOLock
	heads   heads
	unread  unread
	outage  *outage
	packed  packingCounts

	moved    func(kind uint8, bytes int) // called after each write of blocks to a stream
	emptied  func()                      // called after each segment
	badFound signal                      // raised when live data cannot be moved
}

// moverStore is what emptying a segment needs of the store.
type moverStore interface {
	entry(b BID, e *format.Entry, f func()) (alive bool, err error)
	fetchEntries(list []BID)
	turnover() int64
	seeksQueued(d *disks.Disk) int
	rewritePage(id uint32, at format.Addr, stored []byte) error
	rewriteDirectory(j int, at format.Addr)
	fitsMoves(blocks, bytes int) bool
	moveBlocks(moves []move) error
	checkpoints() (cuts, done uint64)
	levels() levels
	report(e *CorruptError) error
	health
}

// purpose is why a segment is emptied.
type purpose uint8

const (
	toClean   purpose = iota // for the room
	toKeepUp                 // for the room, while hosts are busy: blocks keep their form
	toDrain                  // because its disk leaves, and may be dying: blocks keep their form
	toPack                   // to compress its blocks anew, whatever stream they come from
	toDemote                 // to move its blocks to capacity
	toMakeWay                // the same, while the log runs out of flash or beside a drain: blocks keep their form
)

// hurried says whether there is no time to compress blocks anew.
func (p purpose) hurried() bool { return p == toKeepUp || p == toDrain || p == toMakeWay }

// forRoom says whether the segment may stay if emptying it frees nothing.
func (p purpose) forRoom() bool { return p == toClean || p == toKeepUp }

// smallPool is the number of segments below which moved blocks are not kept apart by how often they were moved.
const smallPool = 128

// stageBytes is the length of a mover's longest commit, in a pool with segments of size bytes.
func stageBytes(size uint32) uint32 { return min(cleanStage, size) }

func (c *mover) free() {
	device.FreeAligned(c.from.buf)
	device.FreeAligned(c.stage)
}

// put stages stored bytes, with the moves of all identities that share them. fresh says that data lies in a buffer
// which the next packed block overwrites: then put copies it.
func (c *mover) put(moves []move, data []byte, fresh bool) error {
	if err := c.makeRoom(len(moves)); err != nil {
		return err
	}
	if !c.fits(len(moves), len(data)) {
		next := c.write
		if c.since != c.core.turnover() {
			next = c.complete // else the pages of the identities leave RAM, and are read again while operations wait
		}
		if err := next(); err != nil {
			return err
		}
	}
	if len(c.placed)+len(c.moves) == 0 {
		c.since = c.core.turnover()
	}
	if p := &c.packing; fresh {
		from := len(p.buf)
		p.buf = append(p.buf, data...)
		data = p.buf[from:len(p.buf):len(p.buf)]
	}
	for i := range moves {
		m := &moves[i]
		m.data, m.joins = data, i > 0
		c.moves = append(c.moves, *m)
	}
	c.filled += len(data)
	return nil
}

// makeRoom makes sure that the pool has room to move so many more blocks, and to open a segment for them. If room is
// short it completes the moves under way, which often change fewer pages than they might. So no block is written whose
// move is refused afterwards: that would take room and free none.
func (c *mover) makeRoom(blocks int) error {
	fits := func() bool { return c.core.fitsMoves(len(c.placed)+len(c.moves)+blocks, c.to.opening()) }
	if fits() {
		return nil
	}
	if err := c.complete(); err != nil {
		return err
	}
	if !fits() {
		return errNoRoom
	}
	return nil
}

// complete writes and logs all staged moves.
func (c *mover) complete() error {
	if err := c.write(); err != nil {
		return err
	}
	return c.log()
}

// fits says whether the staged write has room for n more bytes of so many blocks. A write is at most as long as the
// staging buffer, and the last one of a segment takes the rest of the segment.
func (c *mover) fits(blocks, n int) bool {
	room := len(c.stage)
	if left := c.to.spareBytes(); left > len(c.stage)/minTail {
		room = min(room, left)
	}
	return len(c.moves) == 0 || roundUp(movesAt(len(c.moves)+blocks))+c.filled+n <= room
}

// movesAt is the size of the header and record of a write of n moved blocks.
func movesAt(n int) int { return format.CommitHeaderSize + format.ListFixed + n*format.MoveEntrySize }

// write writes the staged blocks to their stream. It seals a segment of a stream only when all moves to it are logged:
// until then the segment has no live bytes.
func (c *mover) write() error {
	if len(c.moves) == 0 {
		return nil
	}
	payload := roundUp(movesAt(len(c.moves)))
	if c.to.spareBytes() < roundUp(payload+c.filled) {
		if err := c.log(); err != nil {
			return err
		}
		err := c.to.open()
		if err != nil && c.helper {
			return errNoRoom
		}
		if err != nil && c.to.kind == streamCapacity {
			// No room there: the blocks stay on flash.
			if c.to, err = &c.out[0], nil; c.to.spareBytes() < roundUp(payload+c.filled) {
				err = c.to.open()
			}
		}
		if err != nil {
			return err
		}
	}
	base := format.MakeAddr(c.to.segment, c.to.offset)
	rec := c.stage[format.CommitHeaderSize:]
	format.PutList(rec, format.RecordMove, len(c.moves))
	clear(c.stage[movesAt(len(c.moves)):payload])
	off := payload
	var age float64
	c.segs.Inspect(func() { age = float64(c.segs.At(c.moves[0].old.Segment()).Written()) })
	for i := range c.moves {
		m := &c.moves[i]
		m.len = uint16(len(m.data))
		if m.joins {
			m.at = c.moves[i-1].at
		} else {
			m.at = base + format.Addr(off)
			off += copy(c.stage[off:], m.data)
		}
		format.PutMove(rec, i, m.stored())
		m.data = nil
	}
	c.takeHead(c.to.segment)
	c.to.join(c.transferBytes(c.to.segment))
	if _, err := c.to.extend(c.stage, movesAt(len(c.moves))-format.CommitHeaderSize, payload,
		off-payload); err != nil {
		return err
	}
	c.labelUnpacked()
	c.to.ages += age * float64(c.filled)
	c.to.bytes += float64(c.filled)
	c.to.moved += len(c.moves)
	c.moved(c.to.kind, c.filled)
	c.placed = append(c.placed, c.moves...)
	c.moves, c.filled = c.moves[:0], 0
	c.packing.buf = c.packing.buf[:0]
	return nil
}

// labelUnpacked labels the open segment on capacity as cold if staged blocks have not been compressed anew. So they are
// packed later (cold.go).
func (c *mover) labelUnpacked() {
	if c.to.kind == streamCapacity && c.unpacked && !c.squeeze &&
		slices.ContainsFunc(c.moves, func(m move) bool { return m.enc == dedup.S2 }) {
		c.segs.Change(func() { c.segs.Label(c.to.segment, streamCold) })
	}
}

// log flushes the blocks that were written, and then posts their moves as tasks.
func (c *mover) log() error {
	if len(c.placed) == 0 {
		return nil
	}
	// DURABLE: the bytes come before the record that names them.
	if err := c.to.sync(); err != nil {
		return err
	}
	c.releaseHead()
	c.posting.Lock()
	defer c.posting.Unlock()
	for at := 0; at < len(c.placed); at += c.tasks {
		if err := c.core.moveBlocks(c.placed[at:min(at+c.tasks, len(c.placed))]); err != nil {
			return err
		}
	}
	c.placed = c.placed[:0]
	return nil
}

// streamFor returns the stream for the live blocks of a segment. A pool that is small, or short of room, has no
// segments to spare, so it uses one stream for all of them. roomForBlocks counts on that stream. So blocks go to
// capacity then only as long as the segment that is open there has room.
func (c *mover) streamFor(from uint8, capacity, short bool, why purpose) *outlet {
	switch {
	case capacity && (!short || c.helper || c.out[coldStreams].opening() == 0):
		return &c.out[coldStreams]
	case short:
		return &c.out[0]
	case why == toPack:
		return &c.out[streamPacked-streamCold]
	case from < streamCold || from == streamCapacity || c.segs.Count() < smallPool:
		return &c.out[0]
	case why.hurried() && from < streamPacked:
		return &c.out[streamPacked-1-streamCold] // they are packed when they have become cold
	}
	return &c.out[min(int(from)-streamCold+1, coldStreams-1)]
}

// leaveDevice seals the open segments of the cold streams on a device.
func (c *mover) leaveDevice(m *disks.Disk) {
	c.turn.Lock()
	defer c.turn.Unlock()
	for i := range c.out {
		c.out[i].leave(m)
	}
}
