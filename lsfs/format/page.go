package format

import (
	"encoding/binary"

	"github.com/twinsan/twinsan/dedup"
)

// Word pages: 512 words of 8 bytes. In the leaf of a volume map a word is a
// block identity, in the leaf of a version tree the sequence of the last change
// of a chunk, in an inner page the id of a page. Zero is nothing.
//
// Identity pages: 64 entries of 64 bytes, the entries of 64 consecutive block identities:
//
//	 0  fingerprint [32]
//	32  address      u64   0: the identity is dead
//	40  sum          u32   CRC32C of the stored bytes
//	44  references   u32   words of maps that name the identity and count (docs/disk-format.md)
//	48  length       u16   stored bytes, 1..4096; of a group 8..28672
//	50  encoding     u8
//	51  index        u8    in a group; 0 of a block by itself; since root version 5
//	52  generation   u16  of the identity, or of the last one that stood here
//	54  flags        u8   1: damaged, and no intact copy was found
//	55  reserved [9] zero
const (
	WordsPerPage   = PageSize / 8
	EntriesPerPage = PageSize / EntrySize
	EntrySize      = 64
)

// PageKind is the form of a page.
type PageKind uint8

const (
	// WordPage holds 512 words.
	WordPage PageKind = 1
	// EntryPage holds 64 identity entries.
	EntryPage PageKind = 2
)

// Word reads word i of a word page.
func Word(page []byte, i int) uint64 { return binary.LittleEndian.Uint64(page[i*8:]) }

// PutWord sets word i of a word page.
func PutWord(page []byte, i int, v uint64) { binary.LittleEndian.PutUint64(page[i*8:], v) }

// Entry is the decoded form of an identity entry.
type Entry struct {
	Fingerprint dedup.Fingerprint
	Addr        Addr
	Sum         uint32
	Refs        uint32
	Len         uint16
	Encoding    dedup.Encoding
	Index       uint8
	Generation  uint16
	Damaged     bool // and no intact copy was found
}

// entryDamaged is the flag of Entry.Damaged.
const entryDamaged = 1

// Share is the part of the stored bytes that counts as this identity's.
func (e *Entry) Share() uint32 { return share(e.Len, e.Encoding, e.Index) }

// share is one block's part of n stored bytes: all of them, or, in a group, an equal part. The
// first n mod PackedBlocks members have one byte more, so that the parts add up to n.
func share(n uint16, enc dedup.Encoding, index uint8) uint32 {
	if enc != dedup.ZstdGroup {
		return uint32(n)
	}
	part := uint32(n) / dedup.PackedBlocks
	if uint32(index) < uint32(n)%dedup.PackedBlocks {
		part++
	}
	return part
}

// EntryAt is the bytes of entry i of an identity page.
func EntryAt(page []byte, i int) []byte { return page[i*EntrySize : (i+1)*EntrySize : (i+1)*EntrySize] }

// ParseEntry decodes an entry in place.
func ParseEntry(b []byte, e *Entry) {
	_ = b[EntrySize-1]
	e.Fingerprint = dedup.Fingerprint(b[:32])
	e.Addr = Addr(binary.LittleEndian.Uint64(b[32:]))
	e.Sum = binary.LittleEndian.Uint32(b[40:])
	e.Refs = binary.LittleEndian.Uint32(b[44:])
	e.Len = binary.LittleEndian.Uint16(b[48:])
	e.Encoding, e.Index = dedup.Encoding(b[50]), b[51]
	e.Generation = EntryGeneration(b)
	e.Damaged = b[54]&entryDamaged != 0
}

// PutEntry encodes an entry.
func PutEntry(b []byte, e *Entry) {
	_ = b[EntrySize-1]
	copy(b, e.Fingerprint[:])
	binary.LittleEndian.PutUint64(b[32:], uint64(e.Addr))
	binary.LittleEndian.PutUint32(b[40:], e.Sum)
	binary.LittleEndian.PutUint32(b[44:], e.Refs)
	binary.LittleEndian.PutUint16(b[48:], e.Len)
	b[50], b[51] = byte(e.Encoding), e.Index
	clear(b[52:EntrySize])
	binary.LittleEndian.PutUint16(b[52:], e.Generation)
	if e.Damaged {
		b[54] = entryDamaged
	}
}

// KillEntry makes an entry dead. It keeps the generation, which the next identity in
// its place has to exceed.
func KillEntry(b []byte) {
	_ = b[EntrySize-1]
	clear(b[:52])
	b[54] = 0
}

// Lost reports whether no intact copy was found when the content was last needed: nothing new may
// refer to the identity.
func (e *Entry) Lost() bool { return e.Damaged || dedup.IsLost(e.Encoding, int(e.Len)) }

// EntryLost is Lost of an entry in place.
func EntryLost(b []byte) bool {
	return b[54]&entryDamaged != 0 || dedup.IsLost(EntryEncoding(b), int(EntryLen(b)))
}

// EntryGeneration reads the generation of an entry, a dead one too.
func EntryGeneration(b []byte) uint16 { return binary.LittleEndian.Uint16(b[52:]) }

// PutEntryGeneration sets the generation of an entry.
func PutEntryGeneration(b []byte, n uint16) { binary.LittleEndian.PutUint16(b[52:], n) }

// EntryAddr, EntryRefs and EntryLen read one field of an entry.
func EntryAddr(b []byte) Addr   { return Addr(binary.LittleEndian.Uint64(b[32:])) }
func EntryRefs(b []byte) uint32 { return binary.LittleEndian.Uint32(b[44:]) }
func EntryLen(b []byte) uint16  { return binary.LittleEndian.Uint16(b[48:]) }

// EntryEncoding returns the encoding of an entry.
func EntryEncoding(b []byte) dedup.Encoding { return dedup.Encoding(b[50]) }

// EntryShare is Share of an entry in place.
func EntryShare(b []byte) uint32 { return share(EntryLen(b), EntryEncoding(b), b[51]) }

// PutEntryRefs sets the reference count of an entry.
func PutEntryRefs(b []byte, n uint32) { binary.LittleEndian.PutUint32(b[44:], n) }

// DirEntry says where the newest checkpointed form of a page stands. The page
// directory is the array of these by page id, stored in pages of 256.
//
//	0  address u64   0: never checkpointed, or the id is free
//	8  sum     u32   CRC32C of the page
//	12 refs    u16   low bits of the parents that name the page
//	14 kind    u8
//	15 of a word page: refs u8, high bits; of an identity page: live entries u8, 0: not known
type DirEntry struct {
	Addr Addr
	Sum  uint32
	Refs uint16 // see Parents
	Kind PageKind
	High uint8 // see Parents and Count
}

// Parents is the number of places that lead to the page, at most ParentsMax.
func (e *DirEntry) Parents() uint32 {
	if e.Kind == EntryPage {
		return uint32(e.Refs)
	}
	return uint32(e.Refs) | uint32(e.High)<<16
}

// SetParents sets the number of places that lead to the page.
func (e *DirEntry) SetParents(n uint32) {
	e.Refs = uint16(n)
	if e.Kind != EntryPage {
		e.High = uint8(n >> 16)
	}
}

// Count is the number of live entries of an identity page, 0 if it is not known.
func (e *DirEntry) Count() uint8 {
	if e.Kind != EntryPage {
		return 0
	}
	return e.High
}

// SetCount sets the number of live entries of an identity page.
func (e *DirEntry) SetCount(n uint16) { e.High = uint8(n) }

// ParentsMax is the greatest number of parents that a directory entry can hold.
const ParentsMax = 1<<24 - 1

const (
	dirEntrySize = 16
	// DirEntriesPerPage is the number of directory entries in one page.
	DirEntriesPerPage = PageSize / dirEntrySize
)

// A page of elders belongs to the directory, since root version 6. It has a u32 for each of 1024 consecutive page ids:
// the id of the elder sibling of that page, or 0.
const (
	// EldersPerPage is the number of pages that one page of elders describes.
	EldersPerPage = PageSize / 4
	// FirstElders is the number of the first page of elders among the pages of the directory. Part of the format.
	FirstElders = 1 << 30
)

// PutElders encodes a page of elders.
func PutElders(page []byte, elders *[EldersPerPage]uint32) {
	for i, id := range elders {
		binary.LittleEndian.PutUint32(page[i*4:], id)
	}
}

// ParseElders decodes a page of elders.
func ParseElders(page []byte, elders *[EldersPerPage]uint32) {
	for i := range elders {
		elders[i] = binary.LittleEndian.Uint32(page[i*4:])
	}
}

func (e *DirEntry) put(b []byte) {
	binary.LittleEndian.PutUint64(b, uint64(e.Addr))
	binary.LittleEndian.PutUint32(b[8:], e.Sum)
	binary.LittleEndian.PutUint16(b[12:], e.Refs)
	b[14], b[15] = byte(e.Kind), e.High
}

func parseDirEntry(b []byte) DirEntry {
	return DirEntry{
		Addr: Addr(binary.LittleEndian.Uint64(b)),
		Sum:  binary.LittleEndian.Uint32(b[8:]),
		Refs: binary.LittleEndian.Uint16(b[12:]),
		Kind: PageKind(b[14]), High: b[15],
	}
}

// PutDirPage encodes 256 entries into a page.
func PutDirPage(page []byte, entries []DirEntry) {
	clear(page[:PageSize])
	for i := range entries {
		entries[i].put(page[i*dirEntrySize:])
	}
}

// ParseDirPage decodes a page into up to 256 entries.
func ParseDirPage(page []byte, entries []DirEntry) {
	for i := range entries {
		entries[i] = parseDirEntry(page[i*dirEntrySize:])
	}
}
