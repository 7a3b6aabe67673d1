package scsi

import (
	"errors"
	"sync/atomic"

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

// submitAll hands several requests of the task to the volume at once. When all are done, the task goes on as if its own
// request had ended like the one with the gravest result.
func (t *Task) submitAll(list []Request) {
	var left atomic.Int32
	left.Store(int32(len(list)))
	done := func(*Request) {
		if left.Add(-1) == 0 {
			worst := gravest(list)
			t.Req.Op, t.Req.Off, t.Req.Bad, t.Req.Err = worst.Op, worst.Off, worst.Bad, worst.Err
			requestDone(&t.Req)
		}
	}
	state, recheck, volume := t.Req.State, t.recheck, t.state.unit.Volume
	for i := range list {
		r := &list[i]
		r.State, r.Recheck, r.Abandoned, r.Done = state, recheck, &t.Aborted, done
		volume.Submit(r)
	}
}

// gravest returns the first request that has failed, or else any. ErrUnavailable comes before other errors: no answer
// may leave while the outcome of a request is unknown.
func gravest(list []Request) *Request {
	worst := &list[0]
	for i := range list {
		if r := &list[i]; worst.Err == nil || errors.Is(r.Err, ErrUnavailable) {
			worst = r
		}
	}
	return worst
}

// requestDone is the Done of a task's own request.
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
