package scsi

import (
	"github.com/twinsan/twinsan/server/scsi/cdb"
)

// submit hands the task's request to the volume. The caller has set the other fields of the
// operation.
func (t *Task) submit(op RequestOp, off, length uint64, data []byte) {
	r := &t.Req
	r.Op = op
	r.Off, r.Len, r.Data = off, length, data
	r.Err = nil
	r.Miscompare = 0
	r.Bad = 0
	r.Atomic = t.state.cmd.atomic
	r.Done = requestDone
	t.state.unit.Volume.Submit(r)
}

// requestDone is every request's Done.
func requestDone(r *Request) {
	t := taskOf(r)
	s := t.Nexus.server
	if t.state.step != nil {
		s.sequencer.add(s, t)
		return
	}
	s.conclude(t, r.Err)
}

// conclude completes a started task with the result of its last request.
func (s *Server) conclude(t *Task, err error) {
	if err == nil {
		t.Status = cdb.Good
	} else {
		s.fail(t, err)
	}
	s.finish(t)
}

// finish completes a task that Execute took: it leaves its logical unit, Complete is called, and
// task management that waits for it continues.
func (s *Server) finish(t *Task) {
	st := &t.state
	if st.scratch != nil {
		s.scratch.put(st.scratch)
		st.scratch = nil
	}
	if st.small != nil {
		smallBuffers.Put(st.small)
		st.small = nil
	}
	st.data, st.list = nil, nil
	waiters := st.itl.end(s, t)
	t.Complete(t)
	wake(waiters)
}
