package iscsi

import (
	"time"

	"github.com/twinsan/twinsan/server/scsi"
)

// Limits bound the memory and the waits that initiators can cause (BOUNDED). A zero field takes the
// default of DefaultLimits.
type Limits struct {
	// LoginTime is the time for a whole login; afterwards the connection is closed.
	LoginTime time.Duration
	// HalfOpen bounds connections in login phase, HalfOpenPerAddress those of one source address.
	// At a bound a new connection replaces the oldest, so that idle connections keep no initiator
	// out.
	HalfOpen           int
	HalfOpenPerAddress int
	// Sessions bounds the sessions of the target. One initiator name may have as many as it leaves
	// free, and one source address three times as many: hosts have a session for each disk, and
	// none keeps others out. Above, logins fail with "out of resources".
	Sessions int
	// LoginSegment is the longest data segment in login phase, LoginText the sum of all text before
	// authentication, both in bytes. Above, the login fails.
	LoginSegment int
	LoginText    int
	// NegotiationText is the longest text put together with C bits, bytes.
	NegotiationText int
	// LoginRounds bounds the exchanges of a login, AuthRounds those before it is
	// authenticated.
	LoginRounds int
	AuthRounds  int
	// FailedLogins is the number of failed authentications per minute, address and name that get an
	// immediate answer; further answers wait for FailedLoginDelay.
	FailedLogins     int
	FailedLoginDelay time.Duration
	// Window is the number of commands that a session may have outstanding. Immediate bounds
	// immediate commands beside it, TaskManagement outstanding task management functions; above
	// these two the answer is Reject 06h.
	Window         int
	Immediate      int
	TaskManagement int
	// Buffers bounds the memory for data in transfer, bytes; the long transfers of one session get
	// at most a sixteenth, or one transfer. Beyond that R2Ts and reads wait for memory.
	Buffers int64
	// FirstBursts bounds the memory for the unsolicited data of writes that wait for memory, bytes.
	// Beyond that such writes end with BUSY or TASK SET FULL.
	FirstBursts int64
	// Unsent bounds the bytes of replies that the initiator has not taken; at the bound no more of
	// its PDUs are read. After WriteTime the connection is closed, and so is one on which a single
	// PDU takes that long to come.
	Unsent    int
	WriteTime time.Duration
	// PingAfter is the silence after which the initiator is pinged, PingTime the
	// time it has to say something; then the connection is closed.
	PingAfter time.Duration
	PingTime  time.Duration
	// GapTime is the longest wait for a missing command number.
	GapTime time.Duration
	// LogoutTime is the longest time for which a logout waits for the session's tasks.
	LogoutTime time.Duration
}

// DefaultLimits returns the limits that a zero Limits stands for.
func DefaultLimits() Limits {
	return Limits{
		LoginTime:          15 * time.Second,
		HalfOpen:           2048,
		HalfOpenPerAddress: 1024,
		Sessions:           scsi.MaxNexuses,
		LoginSegment:       8 << 10,
		LoginText:          64 << 10,
		NegotiationText:    16 << 10,
		LoginRounds:        32,
		AuthRounds:         10,
		FailedLogins:       5,
		FailedLoginDelay:   3 * time.Second,
		Window:             128,
		Immediate:          4,
		TaskManagement:     8,
		Buffers:            256 << 20,
		FirstBursts:        128 << 20,
		Unsent:             4 << 20,
		WriteTime:          30 * time.Second,
		PingAfter:          15 * time.Second,
		PingTime:           15 * time.Second,
		GapTime:            30 * time.Second,
		LogoutTime:         10 * time.Second,
	}
}

// withDefaults replaces every field that is not positive by its default.
func (l Limits) withDefaults() Limits {
	d := DefaultLimits()
	or(&l.LoginTime, d.LoginTime)
	or(&l.HalfOpen, d.HalfOpen)
	or(&l.HalfOpenPerAddress, d.HalfOpenPerAddress)
	or(&l.Sessions, d.Sessions)
	or(&l.LoginSegment, d.LoginSegment)
	or(&l.LoginText, d.LoginText)
	or(&l.NegotiationText, d.NegotiationText)
	or(&l.LoginRounds, d.LoginRounds)
	or(&l.AuthRounds, d.AuthRounds)
	or(&l.FailedLogins, d.FailedLogins)
	or(&l.FailedLoginDelay, d.FailedLoginDelay)
	or(&l.Window, d.Window)
	or(&l.Immediate, d.Immediate)
	or(&l.TaskManagement, d.TaskManagement)
	or(&l.Buffers, d.Buffers)
	or(&l.FirstBursts, d.FirstBursts)
	or(&l.Unsent, d.Unsent)
	or(&l.WriteTime, d.WriteTime)
	or(&l.PingAfter, d.PingAfter)
	or(&l.PingTime, d.PingTime)
	or(&l.GapTime, d.GapTime)
	or(&l.LogoutTime, d.LogoutTime)
	return l
}

func or[T int | int64 | time.Duration](v *T, def T) {
	if *v <= 0 {
		*v = def
	}
}
