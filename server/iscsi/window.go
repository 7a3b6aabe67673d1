package iscsi

import (
	"cmp"

	"github.com/twinsan/twinsan/server/iscsi/pdu"
)

// window is the command window of a session (RFC 7143 section 4.2.2.1): which
// command number comes next, which are taken, which have come already. All
// comparisons are serial.
//
//	    exp            max
//	-----|--------------|-----> CmdSN
//	 old  taken or held   dropped
//
// max - exp + 1 is the size less the commands under way; it grows only when one
// of them ends, so max never goes back. The connection's mutex guards it.
//
// The size shrinks after a write was refused, and slowly grows again. So the queue
// of an overloaded node stands at its hosts, and few writes are sent in vain.
type window struct {
	exp  uint32
	max  uint32
	came []bool // by CmdSN modulo its length: received ahead of exp
	held int    // how many are set

	size  int // places, free or taken
	goal  int // size follows it, by one with each command that ends
	full  int // the greatest size
	ended int // commands since goal has changed
}

// windowMin is the size below which refusals do not shrink a window.
const windowMin = 4

// newWindow returns a window of size commands that expects the number first.
func newWindow(first uint32, size int) window {
	length := 1
	for length < size {
		length *= 2
	}
	return window{exp: first, max: first + uint32(size) - 1, came: make([]bool, length),
		size: size, goal: size, full: size}
}

// arrival is what to do with a numbered PDU.
type arrival uint8

const (
	arrivalDrop  arrival = iota // outside the window, or come before
	arrivalNext                 // the one that is expected
	arrivalAhead                // others have to come first
)

func (w *window) slot(sn uint32) *bool { return &w.came[sn&uint32(len(w.came)-1)] }

// inside reports whether exp <= sn <= max.
func (w *window) inside(sn uint32) bool {
	return !pdu.SerialLess(sn, w.exp) && !pdu.SerialLess(w.max, sn)
}

// classify returns the treatment of a PDU with this number. It changes nothing.
func (w *window) classify(sn uint32) arrival {
	switch {
	case !w.inside(sn) || *w.slot(sn):
		return arrivalDrop
	case sn == w.exp:
		return arrivalNext
	}
	return arrivalAhead
}

// mark notes that a number inside the window, ahead of exp, has come.
func (w *window) mark(sn uint32) {
	if s := w.slot(sn); !*s {
		*s = true
		w.held++
	}
}

// skip notes that the numbers before first will not come any more: the connection that carried them
// is gone, and the initiator continues with the next ones.
func (w *window) skip(first uint32) {
	for sn := w.exp; pdu.SerialLess(sn, first) && w.inside(sn); sn++ {
		w.mark(sn)
	}
}

// advance takes the expected number. The command holds its place in the window
// until release.
func (w *window) advance() {
	if s := w.slot(w.exp); *s {
		*s = false
		w.held--
	}
	w.exp++
}

// due returns the places that the next release gives back: none, one or two.
func (w *window) due() int { return 1 + cmp.Compare(w.goal, w.size) }

// release notes that a command has ended. The goal grows by one for each window of commands.
func (w *window) release() {
	places := w.due()
	w.max += uint32(places)
	w.size += places - 1
	if w.ended++; w.ended >= w.goal {
		w.goal, w.ended = min(w.goal+1, w.full), 0
	}
}

// shrink notes that a write is refused beside so many other commands. Leaving a quarter of these to other sessions
// lets their windows become alike.
func (w *window) shrink(others int) {
	w.goal, w.ended = min(w.goal, max(others*3/4, windowMin)), 0
}

// nextCame reports whether the expected number has come ahead.
func (w *window) nextCame() bool { return w.held > 0 && *w.slot(w.exp) }

// closed reports whether the initiator may send no command.
func (w *window) closed() bool { return w.max+1 == w.exp }

// forget drops numbers that came ahead of a gap: the connection that carried them is gone.
func (w *window) forget() {
	clear(w.came)
	w.held = 0
}
