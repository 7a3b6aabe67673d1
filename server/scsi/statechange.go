package scsi

import (
	"errors"
	"sync"

	"github.com/twinsan/twinsan/server/scsi/cdb"
)

// refusal is an edit's error that has a sense of its own.
type refusal struct{ sense cdb.Sense }

func (*refusal) Error() string { return "the command is refused" }

// stateChange is a running change of the ordered state: computed from the newest value, submitted,
// and computed again when another change came first.
type stateChange struct {
	s     *Server
	lu    *logicalUnit
	edit  func(now *luState) (*luState, error)
	done  func(after *luState, err error)
	req   Request
	after *luState
	tries int
}

// changeTries bounds how often other changes may come first before the change is BUSY.
const changeTries = 100

// changeState changes the ordered state of a unit. edit gets the newest value and returns the next
// one (made with edited), nil when there is nothing to change, or an error that ends the change; it
// may be called several times and must not block. done is called once, on the sequencer's
// goroutine, with the value in force: from then on every node uses the new value. Do not call
// changeState from a request's Done: go through the sequencer there.
func (s *Server) changeState(lu *logicalUnit, edit func(now *luState) (*luState, error),
	done func(after *luState, err error)) {
	c := &stateChange{s: s, lu: lu, edit: edit, done: done}
	if lu.changes.enter(c) {
		c.begin()
	}
}

func (c *stateChange) begin() {
	c.read()
	c.s.backend.Kick() // task management does not call it
}

// end reports the outcome, and lets the unit's next change begin.
func (c *stateChange) end(after *luState, err error) {
	next := c.lu.changes.leave()
	c.done(after, err)
	if next != nil {
		next.begin()
	}
}

// changeQueue runs the changes of one unit on this node one after the other, so that only changes
// of other nodes can come first. Running commands and functions bound it.
type changeQueue struct {
	mu      sync.Mutex
	busy    bool
	waiting []*stateChange
}

// enter reports whether c may begin; otherwise c waits.
func (q *changeQueue) enter(c *stateChange) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.busy {
		q.waiting = append(q.waiting, c)
		return false
	}
	q.busy = true
	return true
}

// leave ends the turn of a change and returns the next one, or nil.
func (q *changeQueue) leave() *stateChange {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		q.busy, q.waiting = false, nil
		return nil
	}
	c := q.waiting[0]
	q.waiting = q.waiting[1:]
	return c
}

func (c *stateChange) submit(op RequestOp, data []byte) {
	c.req = Request{Op: op, Data: data, State: c.req.State, Done: func(*Request) { c.wake() }}
	c.lu.config.Load().Volume.Submit(&c.req)
}

// wake has the sequencer take the next step; when the sequencer is closed the change ends, and so
// do the waiting changes of the unit.
func (c *stateChange) wake() {
	if c.s.sequencer.later(c.step) {
		return
	}
	for c != nil {
		next := c.lu.changes.leave()
		c.done(nil, ErrBusy)
		c = next
	}
}

func (c *stateChange) read() {
	c.after = nil
	c.submit(OpReadState, nil)
}

// step continues after a request has ended.
func (c *stateChange) step() {
	err := c.req.Err
	switch {
	case errors.Is(err, ErrStateMoved) && c.tries < changeTries:
		c.tries++
		c.read()
		return
	case errors.Is(err, ErrStateMoved):
		c.end(nil, ErrBusy)
		return
	case err != nil:
		c.end(nil, err)
		return
	case c.after != nil:
		c.after.id = c.req.State
		c.end(c.after, nil)
		return
	}
	now, err := decodeState(c.req.State, c.req.Value)
	if err != nil {
		c.s.log.Error("state of a logical unit cannot be read", "volume", c.lu.config.Load().Name, "err", err)
		c.end(nil, ErrBusy)
		return
	}
	next, err := c.edit(now)
	if err != nil || next == nil {
		c.end(now, err)
		return
	}
	data := next.encode(nil)
	if len(data) > stateBytesMax {
		c.end(now, &refusal{senseResources})
		return
	}
	c.after = next
	c.submit(OpState, data)
}

// changeState runs a change for a command and completes the command with its result.
func (t *Task) changeState(s *Server, edit func(now *luState) (*luState, error)) {
	s.changeState(t.state.itl.lu, t.checkedEdit(edit), func(_ *luState, err error) { s.concludeChange(t, err) })
}

// checkedEdit is an edit for a command: it first repeats the checks of Begin that depend on the
// ordered state, as recheck does for a request.
func (t *Task) checkedEdit(edit func(now *luState) (*luState, error)) func(now *luState) (*luState, error) {
	return func(now *luState) (*luState, error) {
		switch {
		case t.Aborted.Load(), now.aborts != t.state.aborts:
			return nil, ErrBusy // the status comes from the abort, which may still be on its way
		case now.grantTo(t.Nexus.id()).denies(t.state.cmd.access):
			return nil, ErrReserved
		}
		return edit(now)
	}
}

func (s *Server) concludeChange(t *Task, err error) {
	if r, ok := errors.AsType[*refusal](err); ok {
		t.check(&r.sense)
		s.finish(t)
		return
	}
	s.conclude(t, err)
}

// readState gets the newest state for a command whose reply needs it.
func (t *Task) readState() {
	t.state.step = stepState
	t.Req.Recheck = nil
	t.Req.FUA, t.Req.Borrowed = false, false // a task's memory is used again and again
	t.submit(OpReadState, 0, 0, nil)
}

func stepState(s *Server, t *Task) {
	err := t.Req.Err
	if err == nil && !t.Aborted.Load() {
		if t.state.ordered, err = decodeState(t.Req.State, t.Req.Value); err != nil {
			err = ErrBusy
		}
	}
	t.Req.Value = nil
	if err != nil || t.Aborted.Load() {
		s.conclude(t, err)
		return
	}
	s.answer(t)
	s.finish(t)
}
