package lsfs

import (
	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// batch is the commit under construction. It belongs to the committing role.
//
// The staging buffer is filled in this order: first the records, without addresses, and the uncompressed blocks; then,
// with the log's turn, addresses and the other blocks; then the header.
type batch struct {
	buf     []byte // aligned staging: header, records, payload
	end     int    // end of the records
	n       int    // records
	ops     []*Op
	claims  []volumePair // of ops, see Op.claims
	fresh   []fresh      // identities made by this batch, in order
	slots   freshTable
	begun   map[uint32]uint64  // by leaf: next slot on the identity page begun for it
	known   map[uint32]scanned // see state.scanRange
	roomy   map[leafAt]bool    // shared leaves whose blocks all take another reference
	pinned  []BID              // identities that probe has pinned
	relaxed bool               // all operations are
	bytes   int64              // stored bytes of fresh
	wholes  int                // blocks of fresh that are not compressed
	wholeAt int                // where in buf these are staged; 0: nowhere
	copies  int64              // pages that clones and copies of shared pages add
	reached int64              // sum of reachOf for the slices of an unmap or clone
	before  format.Position
	plain   [dedup.BlockSize]byte // content of a block on its way to the cache

	striped struct{ blocks, bytes int } // at the end of fresh: they are in stripes, and not in the commit
}

// leafAt is a leaf of the map of a volume, by its first block.
type leafAt struct {
	volume vol.ID
	first  uint64
}

type fresh struct {
	bid  BID
	addr format.Addr
	warm bool // it will enter the cache
	// Where a short write of a host puts the block; volume is nil for other operations.
	volume *Volume
	place  vol.BlockNo
	*dedup.Block
}

// mark is how many new blocks a batch has before an operation.
type mark struct {
	fresh    int
	wholes   int
	bytes    int64
	allotted allotment
}

func (b *batch) mark(a allotment) mark { return mark{len(b.fresh), b.wholes, b.bytes, a} }

// several says whether the batch has more than one block. One alone has no misses that could overlap.
func (b *batch) several() bool { return len(b.ops) > 1 || b.ops[0].Count > 1 }

// plan chooses the place of the uncompressed blocks: the first page behind the records of all operations.
func (b *batch) plan() {
	end := b.end
	for _, op := range b.ops {
		end += int(op.recordBytes)
	}
	b.wholeAt = roundUp(end)
}

// bring copies an uncompressed block to the next free place for one, and returns the copy. Other blocks it returns as
// they are. Without a call of plan it copies none. A block has left the processor's caches while it waited: checking
// the copy fetches it from RAM only once.
func (b *batch) bring(data []byte) []byte {
	at := b.wholeAt + b.wholes*dedup.BlockSize
	if len(data) != dedup.BlockSize || b.wholeAt == 0 || len(b.buf) < at+len(data) {
		return data
	}
	return append(b.buf[at:at], data...)
}

// add records a new block. bring must have been called for it last.
func (b *batch) add(f fresh) {
	b.slots.put(f.bid.slot(), len(b.fresh))
	b.fresh = append(b.fresh, f)
	b.bytes += int64(len(f.Data))
	if len(f.Data) == dedup.BlockSize {
		b.wholes++
	}
}

// logged lists the new blocks that are the payload of the commit, and loggedBytes is their size.
func (b *batch) logged() []fresh  { return b.fresh[:len(b.fresh)-b.striped.blocks] }
func (b *batch) loggedBytes() int { return int(b.bytes) - b.striped.bytes }

// cutRun takes blocks of about so many bytes from the end of the payload, for a write to a stripe that fits room.
func (b *batch) cutRun(bytes, room int) []fresh {
	list := b.logged()
	first, taken := len(list), 0
	for ; first > 0 && taken < bytes; first-- {
		n := len(list[first-1].Data)
		if room < roundUp(movesAt(len(list)-first+1))+taken+n {
			break
		}
		taken += n
	}
	b.striped.blocks += len(list) - first
	b.striped.bytes += taken
	return list[first:]
}

// payloadOff is where the stored bytes begin in the commit. Uncompressed blocks come first, each on a page of the
// device of its own, so that reading one later takes one page and not two.
func (b *batch) payloadOff() int {
	if page := roundUp(b.end); b.wholes > 0 && roundUp(page+b.loggedBytes()) <= len(b.buf) {
		return page
	}
	return b.end
}

// putPayload completes the payload of a commit at base.
func (b *batch) putPayload(base format.Addr) {
	off := b.payloadOff()
	clear(b.buf[b.end:off])
	staged := off == b.wholeAt // not if operations have failed or were put back, and the records are a page shorter
	placeBlocks(b.logged(), b.buf, off, base, staged)
}

// placeBlocks copies blocks to buf from off on, and gives them their addresses in a write of buf at base. Compressed
// blocks follow the others, packed to the byte. With staged, the others are at their places already.
func placeBlocks(list []fresh, buf []byte, off int, base format.Addr, staged bool) (end int) {
	for _, whole := range [...]bool{true, false} {
		for i := range list {
			f := &list[i]
			if (len(f.Data) == dedup.BlockSize) != whole {
				continue
			}
			if !whole || !staged {
				copy(buf[off:], f.Data)
			}
			f.addr = base + format.Addr(off)
			off += len(f.Data)
		}
	}
	return off
}

// putAddresses enters the addresses of the new blocks into the records.
func (b *batch) putAddresses() {
	for at := format.CommitHeaderSize; at < b.end; {
		r, rest, err := format.NextRecord(b.buf[at:b.end])
		if err != nil {
			format.Invariant("CHECKED", "staged record: %v", err)
		}
		if r.Kind == format.RecordWrite || r.Kind == format.RecordCopy {
			var e format.BlockEntry
			for i := range int(r.Op().Count) {
				k, ok := b.find(BID(r.BlockBID(i)).slot())
				if !ok || b.fresh[k].bid != BID(r.BlockBID(i)) {
					continue
				}
				f := &b.fresh[k]
				r.Block(i, &e)
				if !e.Ref {
					e.Addr, e.Striped = f.addr, k >= len(b.logged())
					e.Ref = e.Striped
				} else {
					// The first block of that identity is in this batch, before this one.
					e.Addr, e.Sum, e.Len, e.Encoding = f.addr, f.Sum, uint16(len(f.Data)), f.Encoding
				}
				r.PutBlock(i, &e)
			}
		}
		at = b.end - len(rest)
	}
}

func (b *batch) reset() {
	b.end, b.n, b.bytes, b.copies, b.reached = format.CommitHeaderSize, 0, 0, 0, 0
	b.wholes, b.wholeAt, b.relaxed = 0, 0, false
	b.striped.blocks, b.striped.bytes = 0, 0
	clear(b.fresh)
	b.slots.reset()
	clear(b.begun)
	clear(b.roomy)
	b.fresh, b.pinned = b.fresh[:0], b.pinned[:0]
}

// find returns the index in fresh of the block with this slot.
func (b *batch) find(slot uint64) (int, bool) {
	for h := freshHash(slot); ; h = (h + freshStep) % freshSlots {
		i := int(b.slots.at[h]) - 1
		if i < 0 {
			return 0, false
		}
		if b.fresh[i].bid.slot() == slot {
			return i, true
		}
	}
}

// freshTable finds the new blocks of a batch by their slots. It is a hash table of fixed size, so it allocates
// nothing.
type freshTable struct {
	at   [freshSlots]uint16 // 1 + index in batch.fresh, 0: empty
	used []uint16
}

// freshSlots is four times what a batch can store, so that a search is short.
const freshSlots = 4 * batchBlocks

// A long write gets slots that follow each other, so a run of them shares a cache line of the table. A search goes on
// in the next line, because a run may fill its line. An odd step reaches all places.
const (
	freshRun  = 32
	freshStep = freshRun + 1
)

func freshHash(slot uint64) uint64 {
	return (slot/freshRun*0x9e3779b97f4a7c15>>40*freshRun + slot%freshRun) % freshSlots
}

func (t *freshTable) reset() {
	for _, h := range t.used {
		t.at[h] = 0
	}
	t.used = t.used[:0]
}

// put records that block i of the batch has this slot. Blocks are removed in reverse order only.
func (t *freshTable) put(slot uint64, i int) {
	h := freshHash(slot)
	for t.at[h] != 0 {
		h = (h + freshStep) % freshSlots
	}
	t.at[h] = uint16(i + 1)
	t.used = append(t.used, uint16(h))
}

// dropFrom removes block n and all later ones.
func (t *freshTable) dropFrom(n int) {
	for _, h := range t.used[n:] {
		t.at[h] = 0
	}
	t.used = t.used[:n]
}
