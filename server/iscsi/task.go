package iscsi

import (
	"github.com/twinsan/twinsan/server/scsi"
)

// taskState says which goroutine may touch a task next.
//
//	free -> active ----------------------------------------> free
//	          |  ^                                             ^
//	          v  | all data are in, memory was found           |
//	       collecting --- aborted or connection gone ----------+
//	          |                                                ^
//	          +--> doomed (about to be freed) -----------------+
type taskState uint8

const (
	taskFree       taskState = iota
	taskActive               // the reader works on it, or the device server has it
	taskCollecting           // waits for Data-Out or memory; begun says whether the device server knows it
	taskDoomed               // ended; the goroutine that aborted it, or the granter, is about to free it
)

// burst is one R2T that the initiator has not wholly answered.
type burst struct {
	ttt    uint32
	offset uint32 // bytes, of the whole burst
	length uint32
	got    uint32
	dataSN uint32
	broken bool // a number was missing: the rest is discarded, up to the final PDU
}

// task is one SCSI command of a connection, from its PDU to its response. Tasks are pooled with the
// connection. The connection's mutex guards all fields below scsi.Task. While a task is active, the
// reader or the device server owns the fields that the transport does not need to find it.
type task struct {
	scsi.Task
	c    *connection
	next *task // free list, or chain of the tag table

	state     taskState
	busy      bool // the reader is copying data into the buffer without the lock
	begun     bool // Begin returned WantData or Ready: it must be executed or forgotten
	verdict   scsi.Verdict
	failed    bool // it completes with failure, without the device server
	failure   failure
	immediate bool
	itt       uint32
	cmdSN     uint32

	// Data-Out.
	unsolicited bool   // more unsolicited data come
	broken      bool   // a number was missing among them
	dataSN      uint32 // of the next unsolicited PDU
	got         uint32 // unsolicited bytes, with immediate ones
	asked       uint32 // unsolicited bytes and bytes asked for with R2T
	r2tSN       uint32
	bursts      [maxR2T]burst // ring of outstanding R2Ts, in order
	head, count int

	lease  lease
	wait   waiter
	queued bool // in line for memory
}

// moveTo gives the task a longer buffer, with the data that it has so far.
func (t *task) moveTo(l lease) {
	copy(l.buf, t.lease.buf)
	t.lease.release()
	t.lease = l
}

// tagBuckets is the size of the table of tasks by initiator task tag. It need
// not grow: tasks are bounded by the window.
const tagBuckets = 256

// tagTable finds tasks by their initiator task tag.
type tagTable [tagBuckets]*task

func bucket(itt uint32) uint32 { return (itt * 0x9e3779b1) >> 24 }

func (t *tagTable) find(itt uint32) *task {
	for k := t[bucket(itt)]; k != nil; k = k.next {
		if k.itt == itt {
			return k
		}
	}
	return nil
}

func (t *tagTable) add(k *task) {
	b := &t[bucket(k.itt)]
	k.next = *b
	*b = k
}

func (t *tagTable) remove(k *task) {
	for p := &t[bucket(k.itt)]; *p != nil; p = &(*p).next {
		if *p == k {
			*p = k.next
			k.next = nil
			return
		}
	}
}

// newTaskLocked takes a task for a command with this tag.
func (c *connection) newTaskLocked(itt uint32) *task {
	t := c.tasks.free
	if t == nil {
		t = &task{c: c}
		t.Ctx = t
		t.Complete = completed
	} else {
		c.tasks.free = t.next
	}
	t.itt = itt
	t.state = taskActive
	t.busy, t.begun, t.failed, t.queued = false, false, false, false
	t.verdict = scsi.Finished
	t.unsolicited, t.broken = false, false
	t.dataSN, t.got, t.asked, t.r2tSN = 0, 0, 0, 0
	t.head, t.count = 0, 0
	c.tasks.tags.add(t)
	c.tasks.active++
	c.tasks.count++
	return t
}

// freeTaskLocked ends a task: its tag and its place in the window are free.
func (c *connection) freeTaskLocked(t *task) {
	if t.state != taskCollecting {
		c.tasks.active--
	}
	c.tasks.tags.remove(t)
	c.tasks.solicited -= t.count
	t.lease.release()
	t.lease = lease{}
	t.Out, t.In, t.OutBorrowed = nil, nil, false
	t.state = taskFree
	if t.immediate {
		c.tasks.immediates--
	} else {
		c.window.release()
	}
	c.tasks.count--
	t.next = c.tasks.free
	c.tasks.free = t
	if len(c.tasks.owed) > 0 {
		c.answerOwedLocked(t)
	}
	if c.tasks.active == 0 {
		c.changed.Broadcast()
	}
}

// collectLocked parks an active task.
func (c *connection) collectLocked(t *task) {
	t.state = taskCollecting
	c.tasks.active--
	if c.tasks.active == 0 {
		c.changed.Broadcast()
	}
}

// resumeLocked makes a parked task active.
func (c *connection) resumeLocked(t *task) {
	t.state = taskActive
	c.tasks.active++
}

// unqueueLocked takes a parked task out of the line for memory. It returns false when the granter
// is about to call: the task is doomed, and the granter will free it.
func (c *connection) unqueueLocked(t *task) bool {
	if !t.queued {
		return true
	}
	if c.target.buffers.cancel(&t.wait) {
		t.queued = false
		return true
	}
	c.resumeLocked(t)
	t.state = taskDoomed
	return false
}
