package scsi

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/server/scsi/cdb"
)

// sanitizeRecord is a sanitize operation as part of the ordered state: every node refuses the
// commands that do not work during it, and any node can continue it. It is never modified.
//
//	absent -> running (done rises, pass after pass) -> absent
//	                                                -> failed -> absent (EXIT FAILURE MODE)
//	                                                          -> running (another SANITIZE)
//
// It erases the unit's medium and the data of its tokens. Snapshots and clones are other media and
// stay.
type sanitizeRecord struct {
	birth        StateID // the state that the operation changed first: names the operation
	unrestricted bool    // AUSE: EXIT FAILURE MODE works
	invert       bool    // every other pass writes the inverted pattern
	failed       bool
	passes, pass uint8  // passes of writing: all, and complete ones
	done         uint64 // complete bytes of the current pass
	pattern      []byte // the beginning of each logical block; none: block erase
}

const maxPattern = 4096

// Section 7 of the state; numbers are big-endian. Part of the wire and disk
// formats, do not change.
//
//	0   u64, u64  epoch and sequence of birth
//	16  u8        bits: 0 unrestricted, 1 invert, 2 failed
//	17  u8, u8    passes, pass
//	19  u64       done
//	27  ...       pattern
const sanitizeBytes = 27

func (st *luState) putSanitize(b []byte) []byte {
	r := st.sanitize
	if r == nil {
		return b
	}
	b = binary.BigEndian.AppendUint64(b, uint64(r.birth.Epoch))
	b = binary.BigEndian.AppendUint64(b, uint64(r.birth.Seq))
	var bits byte
	for i, set := range [...]bool{r.unrestricted, r.invert, r.failed} {
		if set {
			bits |= 1 << i
		}
	}
	b = append(b, bits, r.passes, r.pass)
	b = binary.BigEndian.AppendUint64(b, r.done)
	return append(b, r.pattern...)
}

func (st *luState) getSanitize(b []byte) error {
	if len(b) < sanitizeBytes || len(b) > sanitizeBytes+maxPattern || b[16] > 7 || b[18] >= b[17] {
		return fmt.Errorf("%w: sanitize operation", errState)
	}
	r := &sanitizeRecord{
		unrestricted: b[16]&1 != 0, invert: b[16]&2 != 0, failed: b[16]&4 != 0,
		passes: b[17], pass: b[18],
		done: binary.BigEndian.Uint64(b[19:]),
	}
	getNumber(&r.birth.Epoch, b)
	getNumber(&r.birth.Seq, b[8:])
	if len(b) > sanitizeBytes {
		r.pattern = slices.Clone(b[sanitizeBytes:])
	}
	st.sanitize = r
	return nil
}

// block returns the logical block that a pass writes, nil for zeros. The last pass is never
// inverted.
func (r *sanitizeRecord) block(pass uint8, size uint32) []byte {
	if len(r.pattern) == 0 {
		return nil
	}
	b := make([]byte, size)
	for n := 0; n < len(b); {
		n += copy(b[n:], r.pattern)
	}
	if r.invert && (r.passes-1-pass)%2 != 0 {
		for i := range b {
			b[i] = ^b[i]
		}
	}
	if allZero(b) {
		return nil
	}
	return b
}

// same reports whether another record is of the same operation.
func (r *sanitizeRecord) same(other *sanitizeRecord) bool {
	return other != nil && other.birth == r.birth && !other.failed
}

// admits reports whether a command works while the unit is being sanitized, or after that failed
// (SBC-4 "Commands allowed during sanitize", and the reports about paths and logs, which do not
// touch the medium).
func (r *sanitizeRecord) admits(c *command) bool {
	if c == nil {
		return false
	}
	switch c.op {
	case cdb.Inquiry, cdb.RequestSense, cdb.ReportLUNs, cdb.LogSense, cdb.ReadCapacity10:
		return true
	case cdb.ServiceActionIn16:
		return c.action == cdb.ActionReadCapacity16
	case cdb.MaintenanceIn:
		switch c.action {
		case cdb.ActionReportTargetPorts, cdb.ActionReportOpcodes, cdb.ActionReportTaskManagement:
			return true
		}
	case cdb.Sanitize:
		return r.failed
	}
	return false
}

// sense is the answer to other commands.
func (r *sanitizeRecord) sense(u *unitConfig) cdb.Sense {
	if r.failed {
		return senseNotSanitized
	}
	s := senseSanitizing
	size := float64(u.Volume.SizeBytes())
	part := (float64(r.pass) + min(float64(r.done)/size, 1)) / float64(r.passes)
	s.Progress, s.HasProgress = uint16(min(part*65536, 65535)), true
	return s
}

// errSanitizing ends a request whose turn came after a sanitize operation began.
var errSanitizing = errors.New("the medium is being sanitized")

// sanitizeBars reports whether a command that was begun before the sanitize operation must not
// start any more. SANITIZE itself checks the state when it changes it.
func (lu *logicalUnit) sanitizeBars(c *command) bool {
	wipe := lu.state.Load().sanitize
	return wipe != nil && !wipe.admits(c)
}
