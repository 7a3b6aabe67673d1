package replication

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/vol"
)

// The annex is a second range of byte addresses of every volume, beyond the end of any volume. Content
// cloned into it belongs to the volume (it is replicated, resynchronised and deleted with it), but
// initiators cannot address it. It keeps point in time copies (ROD tokens). Only OpRead, OpUnmap and
// OpClone accept it.
const (
	AnnexOff   = uint64(lsfs.AnnexStart) * blockSize
	AnnexBytes = uint64(lsfs.AnnexBlocks) * blockSize
)

// RequestOp is the kind of a Request.
type RequestOp uint8

const (
	// OpRead fills Data from Off.
	OpRead RequestOp = iota + 1
	// OpWrite stores Data at Off.
	OpWrite
	// OpUnmap makes [Off, Off+Len) read as zeros and drops the mappings of whole 4 KiB blocks.
	OpUnmap
	// OpWriteSame stores Data, one logical block, over all of [Off, Off+Len).
	OpWriteSame
	// OpCompareAndWrite compares the first half of Data with the medium at Off and,
	// when equal, stores the second half, atomically against everything on that range.
	OpCompareAndWrite
	// OpFlush makes every acknowledged write stable on every in-sync replica.
	OpFlush
	// OpOrWrite stores the bitwise OR of Data and the medium at Off, atomically
	// against everything on that range.
	OpOrWrite
	// OpState replaces the ordered state by Data when State names the value in force; otherwise
	// ErrStateMoved. It is ordered with all operations: earlier ones have committed, later ones are
	// checked against the new value (Request.Recheck). Off and Len are 0.
	OpState
	// OpReadState sets State and Value to the ordered state in force (linearizable).
	// Value is not modified afterwards. Off and Len are 0.
	OpReadState
	// OpExtents fills Extents, up to its capacity, with the mapped and unmapped runs of [Off, Off+Len),
	// from Off on. It may stop early, but returns at least one extent. An unreadable map is an error, and never counts
	// as mapped: an interrupted restore goes on behind the last mapped blocks.
	OpExtents
	// OpClone makes [Off, Off+Len) read as [SourceOff, SourceOff+Len) of volume Source does, by
	// reference; all are multiples of 4096, Len is at most CloneBytesMax. Ranges of one volume may
	// overlap: the result is as if read first. ErrNoClone: the range cannot be cloned by reference now;
	// nothing happened, copy the data instead.
	OpClone
)

// overlaps returns true if a clone into volume v writes to a part of its own source.
func (r *Request) overlaps(v vol.ID) bool {
	return r.Source == v && r.Off < r.SourceOff+r.Len && r.SourceOff < r.Off+r.Len
}

// AtomicBytesMax bounds a request with Atomic.
const AtomicBytesMax = 1 << 20

// CloneBytesMax bounds one OpClone.
const CloneBytesMax = 64 << 20

// Extent is a run of bytes of a volume. Its length is a multiple of 4096, except at the ends of a
// request.
type Extent struct {
	Bytes  uint64
	Mapped bool // false: it reads as zeros and takes no room
}

// Request is one operation on a volume. The device server owns it; from Submit until Done it belongs to
// the volume. It is part of a Task, so a request costs no allocation.
type Request struct {
	Op   RequestOp
	FUA  bool   // the data is on stable storage of every in-sync replica before Done
	Off  uint64 // bytes, a multiple of 512
	Len  uint64 // bytes, a multiple of 512; for OpRead and OpWrite equal to len(Data)
	Data []byte // stays valid until Done, unless Borrowed
	// Atomic: the write takes effect as a whole or not at all, for readers and after a loss of power or
	// a failover. Only for OpWrite of whole logical blocks, at most AtomicBytesMax.
	Atomic bool
	// Borrowed: Data is valid only until Submit returns (it lies in a receive
	// buffer). The volume consumes it inside Submit or copies it; after a copy Data is nil at Done. Only OpWrite.
	Borrowed bool

	Source    vol.ID // OpClone
	SourceOff uint64 // OpClone: bytes

	// State names the ordered state under which the request was accepted. For OpState it names the
	// value that Data was made from.
	State StateID
	// Recheck is called if another state is in force when the request is sequenced or read. It checks
	// the request against the newest state that Watch has reported. If that allows the request, Recheck
	// sets State to its name and returns nil. Else it returns the error with which the request
	// completes without effect. It must not block, is called with locks held, and may be called more
	// than once. Nil: the request does not depend on the state.
	Recheck func(*Request) error

	// Abandoned is set, at any time and from any goroutine, when the issuer has given up the request.
	// If the request has no number by then, it completes with ErrBusy and has no effect. Its initiator
	// may repeat it through another node before it completes here (Z1). Nil: the request is never given
	// up.
	Abandoned *atomic.Bool

	// Value is the result of OpReadState.
	Value []byte
	// Extents is the result of OpExtents; the caller gives the capacity.
	Extents []Extent

	// Err is nil or one of the errors below (errors.Is), set before Done.
	Err error
	// Miscompare is the byte offset in the first half of Data of the first
	// difference, with Err == ErrMiscompare.
	Miscompare uint64

	// Bad is the byte offset of the first 4 KiB block that cannot be read, with Err == ErrMedium.
	Bad uint64

	// Done is called exactly once, on any goroutine, possibly before Submit returns. It must not block.
	// After a batch of Done calls the caller calls the flush hook once (see Volume).
	Done func(*Request)

	// elsewhere takes the request if this node turns out not to be the owner, before anything took effect.
	elsewhere func(*Request)
	expires   Instant       // from then on it waits for no owner (Z5); 0: it was neither held nor forwarded yet
	queued    time.Duration // at owners, in earlier attempts; expires includes it (Z3)

	kept *[]byte // the buffer of Data, if that is a copy of borrowed data

	refusal error // error of Recheck: no other part of the request is sequenced
	begun   bool  // an earlier attempt has written a part: the request must not be refused any more

	drops  uint64     // sessions.dropped when the request came in
	served bool       // it came from another node
	by     *link.Link // served: the link that it came by
	term   uint64     // served: Volume.term when it came
	until  Instant    // served: if it does not wait for its range by then, it is refused (Z3)
}

type volumeError string

func (e volumeError) Error() string { return string(e) }

// Errors of a Request. The device server translates them to sense data.
const (
	// ErrMiscompare: COMPARE AND WRITE found other data; nothing was written.
	ErrMiscompare = volumeError("compare and write: miscompare")
	// ErrNoSpace: the pool has no room for new data; nothing of the request was written.
	ErrNoSpace = volumeError("no space left in the pool for new data")
	// ErrMedium: unrecoverable read error: no in-sync replica has the block intact.
	ErrMedium = volumeError("unrecovered read error: no replica holds an intact copy")
	// ErrBusy: the volume has no owner just now or ownership is moving; the command took no effect and may be repeated.
	ErrBusy = volumeError("volume is busy: ownership is moving")
	// ErrUnavailable: this node cannot reach an owner. The session must be dropped so that the initiator takes another
	// path.
	ErrUnavailable = volumeError("volume cannot be served through this node")
	// ErrReserved is RESERVATION CONFLICT, returned by Recheck.
	ErrReserved = volumeError("another initiator has reserved the volume")
	// ErrStateMoved: OpState was made from another value than the one in force.
	ErrStateMoved = volumeError("the ordered state has changed meanwhile")
	// ErrNoClone: the range cannot be cloned by reference here and now.
	ErrNoClone = volumeError("the range cannot be cloned by reference now")
	// ErrReadOnly: the volume is write protected.
	ErrReadOnly = volumeError("volume is read only")
	// errMoved: a forwarded request was accepted under another ordered state than the one in force. It
	// had no effect; the node that forwarded it checks it again.
	errMoved = volumeError("the request was accepted under another ordered state")
	// ErrNotOwner: another node owns the volume; ask there.
	ErrNotOwner = volumeError("another node owns the volume")
	// ErrDeleted: the volume was deleted.
	ErrDeleted = volumeError("volume was deleted")
)

// errElsewhere means that this node is not the owner, or not any more, and that nothing took effect.
var errElsewhere = errors.New("not the owner")

// span returns the number of bytes on the medium that r covers. For COMPARE AND WRITE that is half of
// its data, whatever Len says.
func (r *Request) span() uint64 {
	if r.Op == OpCompareAndWrite {
		return uint64(len(r.Data) / 2)
	}
	return r.Len
}

// blocks returns the range of blocks that r touches, half open.
func (r *Request) blocks() (first, last vol.BlockNo) { return blockRange(r.Off, r.span()) }

// blockBytes returns the length of these blocks.
func (r *Request) blockBytes() int {
	first, last := r.blocks()
	return int(last-first) * blockSize
}

// badBlock is ErrMedium with the number of the block.
type badBlock struct{ block vol.BlockNo }

func (b *badBlock) Error() string { return ErrMedium.Error() }

func (b *badBlock) Unwrap() error { return ErrMedium }

// translate keeps the errors of a Request and of its Recheck, and turns any other error into ErrMedium.
// If the store has stopped (W6) it returns ErrUnavailable, because another path may have the data.
func translate(err error) error {
	if err == nil {
		return nil // before the targets of errors.As are allocated
	}
	var known volumeError
	var refused verdict
	switch {
	case errors.As(err, &refused):
		return refused.error
	case errors.As(err, &known):
		return known
	case errors.Is(err, context.Canceled), errors.Is(err, lsfs.ErrClosed), errors.Is(err, lsfs.ErrPoisoned):
		return ErrUnavailable
	default:
		return ErrMedium
	}
}

// endRequest completes a request.
func endRequest(r *Request, err error) {
	dropData(r)
	r.Err = err
	r.Done(r)
}

// verdict wraps an error of Recheck, which the device server gets back unchanged.
type verdict struct{ error }

func (v verdict) Unwrap() error { return v.error }

// inside returns true if [off, off+n) lies in a volume of the given size or, for operations that accept
// it, in the annex. Both numbers must be multiples of a sector.
func inside(size uint64, op RequestOp, off, n uint64) bool {
	if off%sectorSize != 0 || n%sectorSize != 0 {
		return false
	}
	if off <= size && n <= size-off {
		return true
	}
	return (op == OpRead || op == OpUnmap || op == OpClone) &&
		off >= AnnexOff && off-AnnexOff <= AnnexBytes && n <= AnnexBytes-(off-AnnexOff)
}

// valid returns true if r is a correct Request for a volume of the given size.
func (r *Request) valid(size uint64) bool {
	if !inside(size, r.Op, r.Off, r.Len) {
		return false
	}
	n := uint64(len(r.Data))
	switch r.Op {
	case OpRead:
		return n == r.Len
	case OpWrite:
		return n == r.Len && (!r.Atomic || n <= AtomicBytesMax)
	case OpOrWrite:
		return n == r.Len
	case OpCompareAndWrite:
		return n%(2*sectorSize) == 0 && inside(size, r.Op, r.Off, n/2)
	case OpWriteSame:
		return n == sectorSize || n == blockSize
	case OpUnmap, OpFlush:
		return true
	case OpState:
		return r.Off == 0 && r.Len == 0 && n <= StateBytesMax
	case OpReadState:
		return r.Off == 0 && r.Len == 0
	case OpExtents:
		return r.Len > 0 && cap(r.Extents) > 0
	case OpClone:
		return (r.Off|r.Len|r.SourceOff)%blockSize == 0 && r.Len <= CloneBytesMax
	}
	return false
}

// tooOld returns true if r came from another node and was under way, or being reduced, for too long
// (Z3). Its issuer may have given it up and sent newer requests. Once r waits for its range, newer ones
// wait behind it.
func (r *Request) tooOld(now func() Instant) bool {
	return r != nil && r.served && r.until <= now()
}

// orElsewhere turns ErrNoVolume into errElsewhere: the copy was removed from this node during the read,
// so another node has the volume.
func orElsewhere(err error) error {
	if errors.Is(err, lsfs.ErrNoVolume) {
		return errElsewhere
	}
	return err
}
