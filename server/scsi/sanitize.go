package scsi

import (
	"encoding/binary"

	"github.com/twinsan/twinsan/server/scsi/cdb"
)

// Bits of byte 1 of SANITIZE.
const (
	sanitizeImmediate    = 0x80
	sanitizeUnrestricted = 0x20
)

// beginSanitize is begin of SANITIZE, all service actions.
func beginSanitize(_ *Server, t *Task) Verdict {
	const lengthField = 7
	want := uint32(binary.BigEndian.Uint16(t.CDB[lengthField:]))
	fits := want == 0
	if t.state.cmd.action == cdb.ActionSanitizeOverwrite {
		fits = want > 4 && want <= 4+t.state.unit.LogicalBlock
	}
	if !fits {
		sense := invalidField(lengthField)
		return t.refuse(&sense)
	}
	if !t.writable() {
		return Finished
	}
	if want == 0 {
		return Ready
	}
	if t.outExpected() < want {
		return t.refuse(&senseListLen)
	}
	t.Transfer, t.OutLen = want, want
	return WantData
}

// parseOverwrite reads the parameter list of the OVERWRITE service action, of 5 to 4 plus block
// bytes:
//
//	0  bit 7 INVERT, bits 6-5 TEST, bits 4-0 OVERWRITE COUNT
//	1  reserved
//	2  u16 INITIALIZATION PATTERN LENGTH
//	4  INITIALIZATION PATTERN
//
// When ok is false, field is the byte in error.
func parseOverwrite(b []byte, block uint32) (r sanitizeRecord, field uint16, ok bool) {
	n := int(binary.BigEndian.Uint16(b[2:]))
	switch {
	case b[0]&0x60 != 0 || b[0]&0x1f == 0:
		return r, 0, false
	case b[1] != 0:
		return r, 1, false
	case n == 0 || n > int(block) || n > len(b)-4:
		return r, 2, false
	}
	r.invert, r.passes = b[0]&0x80 != 0, b[0]&0x1f
	r.pattern = append([]byte(nil), b[4:4+n]...)
	return r, 0, true
}

// runSanitize makes the operation part of the ordered state; from then on it continues without this
// task, its session and this node. Without IMMED the task waits for the end.
func runSanitize(s *Server, t *Task) {
	st := &t.state
	lu, unit, itl := st.itl.lu, st.unit, st.itl
	next := sanitizeRecord{passes: 1}
	if t.OutLen > 0 {
		r, field, ok := parseOverwrite(st.data, unit.LogicalBlock)
		if !ok {
			t.rejectParameter(s, field)
			return
		}
		next = r
	}
	next.unrestricted = t.CDB[1]&sanitizeUnrestricted != 0
	immediate := t.CDB[1]&sanitizeImmediate != 0
	exit := st.cmd.action == cdb.ActionSanitizeExit
	var birth StateID
	var tokens []uint64 // tokens that end with the operation
	s.changeState(lu, func(now *luState) (*luState, error) {
		g := now.grantTo(itl.nexus.id())
		old := now.sanitize
		switch {
		case t.Aborted.Load():
			return nil, ErrBusy // the status comes from the abort
		case g.denies(AccessWrite):
			return nil, ErrReserved
		case g.protected:
			return nil, ErrReadOnly
		case old != nil && !old.failed:
			return nil, &refusal{old.sense(unit)}
		case exit && old == nil:
			return nil, nil
		case old != nil && !old.unrestricted && (exit || next.unrestricted):
			// Only a sanitize operation that succeeds ends the failure of a restricted one.
			return nil, &refusal{invalidField(1)}
		}
		changed := now.edited(eventOther, portID{})
		changed.sanitize = nil
		tokens = nil
		if !exit {
			made := next
			made.birth = now.id
			birth = now.id
			changed.sanitize = &made
			changed.tokens, tokens = now.evictTokens()
		}
		return changed, nil
	}, func(_ *luState, err error) {
		if err == nil {
			for _, id := range tokens {
				s.removeToken(lu, id, tokenEvicted, nil)
			}
		}
		if err != nil || exit || immediate {
			s.concludeChange(t, err)
			return
		}
		s.awaitSanitized(t, birth)
	})
}

// sanitizeWait is a SANITIZE command that waits for the end of its operation.
type sanitizeWait struct {
	task  *parking
	birth StateID
}

// awaitSanitized completes the task when the operation that birth names has ended.
func (s *Server) awaitSanitized(t *Task, birth StateID) {
	if p := t.park(s); p != nil {
		s.waitSanitized(t.state.itl.lu, sanitizeWait{p, birth})
	}
}

func (s *Server) waitSanitized(lu *logicalUnit, w sanitizeWait) {
	lu.mu.Lock()
	lu.waiting = append(lu.waiting, w)
	lu.mu.Unlock()
	s.tendSanitize(lu) // the operation may have ended before
}
