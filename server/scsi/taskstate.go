package scsi

import (
	"time"
	"unsafe"

	"github.com/twinsan/twinsan/server/scsi/cdb"
)

// A task's phases. A task that Begin finished stays idle.
//
//	idle -> begun (registered) -> started (its requests may be with the volume) -> idle
const (
	taskIdle = iota
	taskBegun
	taskStarted
	taskParked // started, and waits for something other than a request; see parking.go
)

// Reasons for which a task was aborted.
const (
	abortNot    = iota
	abortSilent // by its own nexus: no response
	abortStatus // by another nexus, TAS=1: status TASK ABORTED
)

// taskState is the device server's part of a Task.
type taskState struct {
	unit      *unitConfig // the logical unit as Begin found it; nil without one
	protected bool        // writes are refused
	cmd       *command
	start     time.Duration

	// Under itl.mu, set while the task is registered.
	itl        *itlNexus
	prev, next *Task
	phase      uint8
	abort      uint8
	waiters    []*abortWait
	parked     *parking

	off     uint64   // bytes: begin of the range on the medium
	length  uint64   // bytes: length of that range
	alloc   uint32   // replies: allocation length
	ordered *luState // the newest state, for replies that need it
	aborts  uint32   // luState.aborts as Begin found it

	// Commands of several requests; see sequencer.go.
	step    func(*Server, *Task) // next step after the current request; nil: the task ends
	queued  *Task                // the sequencer's list
	pos     uint64               // bytes done
	piece   uint64               // bytes of the current request
	mode    pieceMode
	list    cdb.UnmapList
	index   int
	data    []byte // Out, or our copy of it when it was borrowed
	small   *smallBuffer
	scratch []byte
}

// taskOf returns the task that a request is embedded in.
func taskOf(r *Request) *Task {
	return (*Task)(unsafe.Add(unsafe.Pointer(r), -int(unsafe.Offsetof(Task{}.Req))))
}

// refuse sets CHECK CONDITION with this sense before any data moved.
func (t *Task) refuse(sense *cdb.Sense) Verdict {
	t.OutLen, t.InLen, t.Transfer = 0, 0, 0
	t.check(sense)
	return Finished
}

// check sets CHECK CONDITION with this sense, in fixed format as the control
// mode page says (D_SENSE=0).
func (t *Task) check(sense *cdb.Sense) {
	t.Status = cdb.CheckCondition
	t.SenseLen = sense.Encode(t.Sense[:], false)
}
