package iscsi

import (
	"github.com/twinsan/twinsan/server/scsi"
)

// completed is every task's Complete. It may be called on any goroutine.
func completed(st *scsi.Task) {
	t := st.Ctx.(*task)
	c := t.c
	c.mu.Lock()
	c.finishLocked(t)
	busy := c.busy || c.phase.closed || c.out.size == 0
	c.mu.Unlock()
	if !busy {
		c.target.addPending(c)
	}
}

// finishLocked sends the response of a task that the device server has
// completed, or none when it was aborted, and frees it.
func (c *connection) finishLocked(t *task) {
	switch {
	case c.phase.closed:
	case t.Aborted.Load() && t.Status != statusTaskAborted:
		c.counts.aborted++
		shut := c.window.closed()
		c.freeTaskLocked(t)
		if shut {
			// The initiator may not send anything, and no response tells it that it may again.
			c.openWindowLocked()
		}
		return
	default:
		c.respondLocked(t)
	}
	c.freeTaskLocked(t)
}

// abortWaiting is the device server's hook: it ends a task that waits for data or memory. A late
// call finds the task in another state and does nothing.
func abortWaiting(st *scsi.Task) {
	t, ok := st.Ctx.(*task)
	if !ok {
		return
	}
	c := t.c
	c.mu.Lock()
	if c.phase.closed || t.state != taskCollecting || t.busy || !t.begun || !t.Aborted.Load() {
		c.mu.Unlock()
		return
	}
	c.reapLocked(t)
	pending := c.out.size > 0 && !c.busy
	c.mu.Unlock()
	if pending {
		c.target.addPending(c)
	}
}

// reapLocked ends a parked task that was aborted. The lock is let go while the
// device server forgets the task.
func (c *connection) reapLocked(t *task) {
	if !c.unqueueLocked(t) {
		return
	}
	c.resumeLocked(t)
	t.state = taskDoomed // its data may still come
	c.mu.Unlock()
	c.forget(t)
	c.mu.Lock()
	c.finishLocked(t)
}

// memoryGranted continues a parked task that waited for memory, now in
// t.wait.got. It runs on the target's granter goroutine, or on the reader.
func (t *task) memoryGranted() {
	c := t.c
	defer c.target.addPending(c)
	c.mu.Lock()
	if t.state == taskDoomed {
		c.mu.Unlock()
		if t.begun {
			c.forget(t)
		}
		t.wait.got.release()
		c.mu.Lock()
		c.finishLocked(t)
		c.mu.Unlock()
		return
	}
	t.queued = false
	t.moveTo(t.wait.got)
	if t.Aborted.Load() {
		c.reapLocked(t)
		c.mu.Unlock()
		return
	}
	switch {
	case t.failed && (t.unsolicited || t.busy):
		c.mu.Unlock() // the reader ends it
	case t.failed:
		c.resumeLocked(t)
		c.mu.Unlock()
		c.forget(t)
		c.respond(t)
	case t.verdict == scsi.Ready:
		c.resumeLocked(t)
		t.In = t.lease.buf[:t.InLen]
		c.mu.Unlock()
		c.target.device.Execute(&t.Task)
	default:
		c.solicitLocked(t)
		c.mu.Unlock()
	}
}

// respond completes a task that the device server does not know (any more).
func (c *connection) respond(t *task) {
	if t.failed && !t.Aborted.Load() {
		t.applyFailure()
	}
	c.mu.Lock()
	c.finishLocked(t)
	c.mu.Unlock()
}

// forget has the device server drop a task that will not be executed. An earlier abort keeps its
// result.
func (c *connection) forget(t *task) {
	aborted := t.Aborted.Load() && t.Status == statusTaskAborted
	c.target.device.Forget(&t.Task)
	t.begun = false
	t.SenseLen, t.Transfer, t.Status = 0, 0, statusGood
	if aborted {
		t.Status = statusTaskAborted
	}
}

// endParkedLocked ends the parked tasks that match, without a response. The
// lock is let go meanwhile.
func (c *connection) endParkedLocked(match func(*task) bool) {
	for {
		var t *task
		for i := range c.tasks.tags {
			for k := c.tasks.tags[i]; k != nil && t == nil; k = k.next {
				if k.state == taskCollecting && !k.busy && match(k) {
					t = k
				}
			}
		}
		if t == nil {
			return
		}
		if !c.unqueueLocked(t) {
			continue
		}
		c.resumeLocked(t)
		if t.begun {
			c.mu.Unlock()
			c.forget(t)
			c.mu.Lock()
		}
		c.counts.aborted++
		c.freeTaskLocked(t)
	}
}
