package lsfs

import (
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

var (
	// ErrNoSpace: the pool has no room for new data. Nothing of the operation was stored. Reads, unmaps, deletes, and
	// writes that free as much as they take still work.
	ErrNoSpace = errors.New("no space left in the pool for new data")
	// ErrPoisoned: a write or flush of a device failed, so the content of the device is uncertain. Every later
	// operation and read fails with this error until the store is opened anew.
	ErrPoisoned = errors.New("the store is stopped: a device write or flush failed")
	// ErrGap: the operation's sequence number is not the next one of its volume
	// (W3). It was not stored.
	ErrGap = errors.New("operation is out of sequence")
	// ErrNoVolume: the volume does not exist here, or is being deleted.
	ErrNoVolume = errors.New("no such volume in this store")
	// ErrExists: a volume of that id exists already.
	ErrExists = errors.New("the volume exists already")
	// ErrRange: the range reaches beyond the end of the volume.
	ErrRange = errors.New("range is outside of the volume")
	// ErrInvalidOp: an operation that contradicts itself: wrong lengths, a missing
	// pin, more data than OpBytesMax. It was not stored.
	ErrInvalidOp = errors.New("invalid operation")
	// ErrReferences: a block of the range has as many references as a block can have.
	// The clone was not stored; the range can still be read and written.
	ErrReferences = errors.New("a block has no room for another reference")
	// ErrSnapshots: the pool has as many snapshots as it can have (SnapshotsMax).
	ErrSnapshots = errors.New("the pool has no room for another snapshot")
	// ErrOutage: a disk has just begun to refuse all reads, or some at random. Its blocks may be intact.
	ErrOutage = errors.New("a disk refuses reads everywhere, which may pass")
	// ErrClosed: the store is closed or closing.
	ErrClosed = errors.New("the store is closed")
	// ErrNotFound: no stored block has the fingerprint.
	ErrNotFound = errors.New("no block with that fingerprint")
)

// CorruptError says which bytes on a device are damaged. The store reports it as an event when it finds the damage. If
// the bytes belong to a block, the caller repairs them from another replica (Volume.Repair).
type CorruptError struct {
	Device      string // path
	Segment     uint32
	Offset      uint32 // bytes in the segment
	BID         BID    // zero when the bytes are not a block
	Volume      vol.ID
	Block       vol.BlockNo
	Fingerprint dedup.Fingerprint
	Expected    uint32 // CRC32C
	Found       uint32
	What        string // "block", "page", "commit", "root"
	Err         error  // the error of the device or decoder that showed it, if any
}

func (e *CorruptError) Error() string {
	s := "corrupt " + e.What
	if e.Device != noDevice {
		s += fmt.Sprintf(" on %s segment %d offset %d", e.Device, e.Segment, e.Offset)
	}
	if e.Found != e.Expected && !e.Refused() {
		s += fmt.Sprintf(": checksum %08x, expected %08x", e.Found, e.Expected)
	}
	if e.BID == unknownBlock {
		return s + fmt.Sprintf(" (volume %d block %d): the block's metadata was lost", e.Volume, e.Block)
	}
	if e.BID != 0 {
		s += fmt.Sprintf(" (bid %d, volume %d block %d)", e.BID, e.Volume, e.Block)
	}
	if e.Err != nil {
		s += ": " + e.Err.Error()
	}
	return s
}

func (e *CorruptError) Unwrap() error { return e.Err }

// Refused reports whether the device has failed the read, instead of returning wrong bytes.
func (e *CorruptError) Refused() bool { return errors.As(e.Err, new(*device.Error)) }

// corruptAt describes damaged bytes on a device. The caller reports the error.
func corruptAt(t *disks.Segments, what string, addr format.Addr, expected, found uint32, err error) *CorruptError {
	return &CorruptError{
		Device: t.Path(addr.Segment()), Segment: addr.Segment(), Offset: addr.Offset(),
		Expected: expected, Found: found, What: what, Err: err,
	}
}

// corruptBlockOf describes the damage of a stored block, by its identity.
func corruptBlockOf(t *disks.Segments, bid BID, e *format.Entry, found uint32, err error) *CorruptError {
	ce := corruptAt(t, "block", e.Addr, e.Sum, found, err)
	ce.BID, ce.Fingerprint = bid, e.Fingerprint
	return ce
}

// errNoRoom ends the emptying of a segment, or other work in the background: the rest is done another time.
var errNoRoom = errors.New("too few free segments for work in the background")

// errLost: of a lost block only the fingerprint is left.
var errLost = errors.New("its content is lost: no node had it")

// errAhead: a block that was read ahead is damaged. The read that needs it will report this.
var errAhead = errors.New("damaged block read ahead")

// unreadable reports whether an error concerns only a page, and not its whole device.
func unreadable(err error) bool {
	var damage *CorruptError
	return errors.As(err, &damage) && !errors.Is(err, disks.ErrLost)
}

// errNoDevices: the configuration names neither devices nor a way to search for them.
var errNoDevices = errors.New("config: no devices, and nowhere to search for them")
