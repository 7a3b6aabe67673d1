package lsfs

import (
	"cmp"
	"errors"
	"log/slog"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

var (
	errChecksum    = errors.New("wrong checksum")
	errFingerprint = errors.New("the content does not match its fingerprint")
)

// suspect is a stored block to be verified, as its identity describes it.
type suspect struct {
	bid     BID
	e       format.Entry
	nowhere bool // the identity names no place of the pool
	wrong   bool // it was read and is damaged
}

// prover reads stored blocks from the devices, past all caches, and compares them with
// checksum and fingerprint. It is for one goroutine.
type prover struct {
	segs   *disks.Segments
	pool   *device.ReadPool
	logger *slog.Logger

	buf   []byte // aligned
	alone []byte // for one block, or a group
	red   *dedup.Reducer
	runs  []proverRun
	reads [proverReads]device.Read
	batch [proverReads]*device.Read
	plain [dedup.BlockSize]byte
	// The group that was decoded last. Its stored bytes are in buf or in alone.
	opened opened
	within format.Entry // one of its members; no address: there is none
}

// proverRun is one read: blocks [from, to) of the list, from off to end of their segment.
type proverRun struct {
	from, to          int
	segment, off, end uint32
}

const (
	// proverBytes bounds one read, and so the time that a host's read of the same device waits for it.
	proverBytes = 512 << 10
	// proverGap is the largest gap between two blocks that one read spans.
	proverGap = 32 << 10
	// proverReads are at flash disks at once. After random writes each block takes a read of its own.
	proverReads = 16
)

func newProver(segs *disks.Segments, pool *device.ReadPool, key dedup.Key, logger *slog.Logger) *prover {
	p := &prover{segs: segs, pool: pool, logger: logger, red: dedup.NewReducer(key),
		buf: device.AlignedBuffer(proverBytes + (2+groupPages)*format.PageSize)}
	p.alone = p.buf[proverBytes+2*format.PageSize:]
	return p
}

func (p *prover) close() { device.FreeAligned(p.buf) }

// prove verifies the blocks of a list, and returns how many bytes it has read. It calls bad for each block that is
// wrong, with the checksum of the bytes found there. It sorts the list by address, so that a group is decoded once for
// all its members. The caller keeps the segments from being reused.
func (p *prover) prove(list []suspect, bad func(l *suspect, found uint32, why error)) (total int) {
	slices.SortFunc(list, func(a, b suspect) int { return cmp.Compare(a.e.Addr, b.e.Addr) })
	p.plan(list, bad)
	var reads []*device.Read
	for k, r := range p.runs {
		if len(reads) == 0 {
			reads = p.readRuns(p.runs[k:])
		}
		read := reads[0]
		reads, p.within = reads[1:], format.Entry{}
		total += len(read.P)
		for i := r.from; i < r.to; i++ {
			l := &list[i]
			if read.Err == nil && p.right(&l.e, read.P[l.e.Addr.Offset()-r.off:][:l.e.Len]) == nil {
				continue
			}
			// Read the block again, alone: the transfer may have been at fault, and not the device.
			stored, why := p.read(l)
			if why == nil {
				p.logger.Warn("a block was wrong once and right when read again", "bid", l.bid, "device",
					read.Device.Path())
				continue
			}
			bad(l, dedup.Sum(stored), why)
		}
	}
	return total
}

// plan divides a sorted list into runs. It calls bad for the blocks whose identities make no sense.
func (p *prover) plan(list []suspect, bad func(l *suspect, found uint32, why error)) {
	p.runs = p.runs[:0]
	for i := range list {
		l := &list[i]
		if l.nowhere || !storedOK(&l.e) {
			bad(l, 0, format.ErrInvalid)
			continue
		}
		off := l.e.Addr.Offset() &^ (format.PageSize - 1)
		end := roundUp(l.e.Addr.Offset() + uint32(l.e.Len))
		if n := len(p.runs); n > 0 {
			r := &p.runs[n-1]
			if r.segment == l.e.Addr.Segment() && r.to == i && off <= r.end+proverGap && end-r.off <= proverBytes {
				r.to, r.end = i+1, max(r.end, end)
				continue
			}
		}
		p.runs = append(p.runs, proverRun{i, i + 1, l.e.Addr.Segment(), off, end})
	}
}

// readRuns reads the first of some runs into buf, and on flash further ones beside it.
func (p *prover) readRuns(runs []proverRun) []*device.Read {
	batch, room := p.batch[:0], p.buf[:proverBytes]
	for i, r := range runs[:min(len(runs), proverReads)] {
		read, n := &p.reads[i], int(r.end-r.off)
		read.Device, read.Off = p.segs.Locate(format.MakeAddr(r.segment, r.off))
		if i > 0 && (len(room) < n || seeks(read) || seeks(batch[0])) {
			break
		}
		read.P, room, batch = room[:n], room[n:], append(batch, read)
	}
	if first := batch[0]; len(batch) == 1 { // no seek may hold up the pool
		first.Err = first.Device.ReadAt(first.P, first.Off)
	} else {
		_ = p.pool.ReadBatch(batch) // each read has its own error
	}
	return batch
}

// read reads and verifies one block by itself. stored is valid until the next call.
func (p *prover) read(l *suspect) (stored []byte, err error) {
	if !storedOK(&l.e) {
		return nil, format.ErrInvalid
	}
	from := l.e.Addr.Offset() &^ (format.PageSize - 1)
	buf := p.alone[:roundUp(l.e.Addr.Offset()+uint32(l.e.Len))-from]
	d, at := p.segs.Locate(format.MakeAddr(l.e.Addr.Segment(), from))
	if err := d.ReadAt(buf, at); err != nil {
		return nil, err
	}
	stored = buf[l.e.Addr.Offset()-from:][:l.e.Len]
	p.within = format.Entry{}
	defer func() { p.within = format.Entry{} }()
	return stored, p.right(&l.e, stored)
}

// right compares stored bytes with checksum and fingerprint. If they are right, the content is in p.plain.
func (p *prover) right(e *format.Entry, stored []byte) error {
	switch {
	case e.Encoding == dedup.ZstdGroup:
		content, err := p.member(e, stored)
		if err != nil {
			return err
		}
		return decodeProven(p.plain[:], dedup.Raw, content, &e.Fingerprint, p.red)
	case dedup.Sum(stored) != e.Sum:
		return errChecksum
	case dedup.IsLost(e.Encoding, int(e.Len)):
		return errLost
	}
	return decodeProven(p.plain[:], e.Encoding, stored, &e.Fingerprint, p.red)
}

// member returns the content of a member of a group. It is valid until the next call.
func (p *prover) member(e *format.Entry, stored []byte) ([]byte, error) {
	if p.within.Addr == 0 || !sameGroup(&p.within, e) {
		p.within = format.Entry{}
		if dedup.Sum(stored) != e.Sum {
			return nil, errChecksum
		}
		if err := p.opened.open(stored); err != nil {
			return nil, err
		}
		p.within = *e
	}
	return p.opened.block(e.Index)
}

// proveMarked compares a block that is marked as damaged with its fingerprint, and passes any other. A right checksum
// does not outweigh a mark: it may have been computed from wrong bytes. data is the stored bytes, or the content of a
// member of a group.
func proveMarked(key *dedup.Key, e *format.Entry, data []byte) error {
	if !e.Damaged {
		return nil
	}
	enc := e.Encoding
	if enc == dedup.ZstdGroup {
		enc = dedup.Raw
	}
	return decodeProven(make([]byte, dedup.BlockSize), enc, data, &e.Fingerprint, dedup.NewReducer(*key))
}

// decodeProven decodes a block into plain, and checks that this content has the fingerprint.
func decodeProven(plain []byte, enc dedup.Encoding, stored []byte, fp *dedup.Fingerprint, red *dedup.Reducer) error {
	if err := dedup.Decode(plain, enc, stored); err != nil {
		return err
	}
	if red.Fingerprint(plain) != *fp {
		return errFingerprint
	}
	return nil
}
