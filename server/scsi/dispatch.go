package scsi

import (
	"github.com/twinsan/twinsan/server/scsi/cdb"
)

// Begin decodes a command and makes all checks that come before its data. It
// sets OutLen, InLen and Transfer, for Finished also Status and Sense. After
// WantData or Ready the task is registered with its logical unit until it is
// completed or forgotten. Begin does not block.
func (s *Server) Begin(t *Task) Verdict {
	t.state = taskState{start: s.now()}
	t.Aborted.Store(false)
	t.OutLen, t.InLen, t.Transfer = 0, 0, 0
	t.Status, t.SenseLen = cdb.Good, 0

	n := t.Nexus
	cmd, known := findCommand(&t.CDB)
	t.state.cmd = cmd
	itl := n.state.view.Load().find(t.LUN)
	if itl == nil {
		return s.beginWithoutUnit(t)
	}
	verdict := s.beginOn(t, itl, known)
	if verdict != Finished && !itl.register(t) {
		return s.Begin(t) // the rights of the nexus have changed since the look-up
	}
	if verdict == Finished {
		itl.account(s, t)
	}
	return verdict
}

// beginOn makes the checks in the order of the standard.
func (s *Server) beginOn(t *Task, itl *itlNexus, known bool) Verdict {
	cmd := t.state.cmd
	lu := itl.lu
	unit := lu.config.Load()
	t.state.itl = itl
	t.state.unit = unit

	if itl.pending.Load() != 0 || t.Nexus.state.lunsChanged.Load() {
		if cmd == nil || !cmd.passAttention {
			if a, ok := itl.takeAttention(); ok {
				sense := lu.attentionSense(a)
				return t.refuse(&sense)
			}
		}
	}
	if state := PathState(lu.path.Load()); state > ActiveNonOptimized {
		if cmd == nil || cmd.worksIn&pathBit(state) == 0 {
			return t.refuse(pathSense(state))
		}
	}
	grant := itl.grant.Load()
	access := AccessWrite // the strictest class, for an unknown command
	if cmd != nil {
		access = cmd.accessOf(&t.CDB)
	}
	if grant.denies(access) {
		s.reviewReserve(lu)
		t.Status = cdb.ReservationConflict
		return Finished
	}
	if wipe := lu.state.Load().sanitize; wipe != nil && !wipe.admits(cmd) {
		sense := wipe.sense(unit)
		return t.refuse(&sense)
	}
	if !t.checkCommand(known) {
		return Finished
	}
	if cmd.governs && itl.readOnly {
		return t.refuse(&senseProtected)
	}
	t.Req.State, t.Req.Recheck, t.Req.Abandoned = grant.id, recheck, &t.Aborted
	t.state.aborts = grant.aborts
	t.state.protected = unit.ReadOnly || itl.readOnly || grant.protected
	return cmd.begin(s, t)
}

// checkCommand checks the CDB against the command table: operation code, service action, reserved
// bits, and bits for unsupported features.
func (t *Task) checkCommand(known bool) bool {
	cmd := t.state.cmd
	offered := cmd == nil || cmd.offeredOn(t.state.unit)
	switch {
	case (cmd == nil && known || !offered && cmd.actions) && opcodes[t.CDB[0]].offeredOn(t.state.unit):
		sense := invalidField(1)
		sense.Bit, sense.HasBit = 4, true // SERVICE ACTION
		t.refuse(&sense)
		return false
	case cmd == nil || t.Extended || t.Read && t.Write || !offered:
		t.refuse(&senseOpcode)
		return false
	}
	if field, bit, found := cmd.reserved.FirstBit(&t.CDB); found {
		sense := invalidField(field)
		sense.Bit, sense.HasBit = bit, true
		t.refuse(&sense)
		return false
	}
	return true
}

// beginWithoutUnit answers for LUNs at which the initiator sees no logical unit.
func (s *Server) beginWithoutUnit(t *Task) Verdict {
	cmd := t.state.cmd
	wellKnown := t.LUN == cdb.WellKnownReportLUNs
	switch {
	case cmd == nil:
		if !wellKnown {
			return t.refuse(&senseLUN)
		}
		return t.refuse(&senseOpcode)
	case cmd.op == cdb.Inquiry, cmd.op == cdb.RequestSense:
	case cmd.op == cdb.ReportLUNs && (wellKnown || t.LUN == 0):
	case cmd.op == cdb.TestUnitReady && wellKnown:
	case wellKnown:
		return t.refuse(&senseOpcode)
	default:
		return t.refuse(&senseLUN)
	}
	if !t.checkCommand(true) {
		return Finished
	}
	return cmd.begin(s, t)
}

// TryExecute completes a Ready task now if that needs neither I/O nor waiting: t.In is filled,
// Status, Sense and Transfer are set, and Complete is not called. When it returns false the task is
// as Begin left it, except for garbage in t.In. It neither waits nor calls back: the transport may
// hold the lock that Complete takes.
func (s *Server) TryExecute(t *Task) bool {
	cmd, itl := t.state.cmd, t.state.itl
	switch {
	case cmd.reply == nil && !cmd.tryRead, cmd.readsState:
		return false
	case itl == nil:
		s.answer(t)
		return true
	case !itl.tryBegin(t):
		return false
	}
	if cmd.reply != nil {
		s.answer(t)
	} else if !t.tryRead() {
		s.wakeLater(itl.unbegin(t))
		return false
	}
	s.wakeLater(itl.end(s, t))
	return true
}

// Execute starts a task after WantData (with Out) or Ready (with In). Complete
// follows, possibly before Execute returns. When OutBorrowed is set, t.Out is
// not used after Execute returns. Work may stay queued until Kick.
func (s *Server) Execute(t *Task) {
	cmd := t.state.cmd
	itl := t.state.itl
	switch {
	case itl == nil:
		s.answer(t)
		t.Complete(t)
	case !itl.begin(t):
		s.finish(t)
	case cmd.readsState:
		t.readState()
	case cmd.reply != nil:
		s.answer(t)
		s.finish(t)
	default:
		t.state.data = t.Out
		cmd.run(s, t)
	}
}

// Forget drops a task after Begin that will never be executed: its data were wrong, or it was
// aborted while it waited for them. Afterwards the device server has no reference to the task. For
// a task that Begin finished, or that was completed, it does nothing.
func (s *Server) Forget(t *Task) {
	if itl := t.state.itl; itl != nil {
		itl.forget(s, t)
	}
}
