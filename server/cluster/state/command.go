package state

import (
	"fmt"
	"time"

	"github.com/twinsan/twinsan/replication"
)

const (
	kindInit         kind = 1
	kindJoin         kind = 2
	kindStart        kind = 3
	kindRemoveNode   kind = 4
	kindChange       kind = 5
	kindCreateVolume kind = 6
	kindDeleteVolume kind = 7
	kindResizeVolume kind = 8
	kindVolumeFreed  kind = 9
	kindAddHost      kind = 10
	kindRemoveHost   kind = 11
	kindVolumeHosts  kind = 12
	kindAddEvent     kind = 13
	kindCreateToken  kind = 14
	kindMapVolume    kind = 15
	kindDrainNode    kind = 16
	kindDiscovery    kind = 17
	// Kinds from 32 on are of version 3.
	kindAddReplica            kind = 32
	kindRemoveReplica         kind = 33
	kindCancelOperation       kind = 34
	kindNodeMode              kind = 35
	kindSettings              kind = 36
	kindPrefer                kind = 37
	kindPromote               kind = 38
	kindRaiseLevel            kind = 39
	kindWritePolicy           kind = 60
	kindStrictReads           kind = 61
	kindDeclareLost           kind = 62
	kindKeep                  kind = 63
	kindSetHost               kind = 80
	kindRemoveToken           kind = 81
	kindAdmitAdministrator    kind = 82
	kindRemoveAdministrator   kind = 83
	kindReserve               kind = 90
	kindRotateKeys            kind = 100
	kindKeysHeld              kind = 101
	kindReseal                kind = 102
	kindAlterRotation         kind = 103
	kindSetAccount            kind = 110
	kindRemoveAccount         kind = 111
	kindAddAlertReceiver      kind = 120
	kindRemoveAlertReceiver   kind = 121
	kindReportAlerts          kind = 122
	kindSetAlertReceiver      kind = 123
	kindTrashVolume           kind = 130
	kindRestoreVolume         kind = 131
	kindPurgeVolume           kind = 132
	kindLockSnapshots         kind = 133
	kindFillVolume            kind = 140
	kindKeepSnapshots         kind = 141
	kindSetRemote             kind = 160
	kindRemoveRemote          kind = 161
	kindChangeRelation        kind = 162
	kindRemoveRelation        kind = 163
	kindSetBackupTarget       kind = 150
	kindRemoveBackupTarget    kind = 151
	kindSetBackupSchedule     kind = 152
	kindBeginBackups          kind = 153
	kindBeginRestore          kind = 154
	kindWorkOnBackup          kind = 155
	kindEndBackupJob          kind = 156
	kindCheckedBackupTarget   kind = 157
	kindBackupScheduleTrouble kind = 158
	kindOpenRestored          kind = 159
)

// kind names the body of a command. Part of the raft log format, do not change.
type kind uint8

// Envelope says where a command comes from.
type Envelope struct {
	Request [16]byte
	Now     time.Time
	By      replication.NodeID
	Caller  string // see cluster.WithCaller
}

func (v *Envelope) walk(c *codec) {
	c.raw(v.Request[:])
	c.time(&v.Now)
	c.u32(&v.By)
	if c.version >= versionCaller {
		c.text(&v.Caller)
	}
}

// versionCaller is the first version whose envelope names the caller.
const versionCaller = 8

// Command is the body of a command. apply changes e.s, or refuses and changes nothing. The package's comment says how
// to add one.
type Command interface {
	walker
	Kind() kind
	apply(e *edit) Result
}

// Result is the outcome of a command, the same on every node.
type Result struct {
	Code code
	Text string
	// ID is the id of what the command made: a node, a volume, an incarnation.
	ID uint64
	// Index is the raft index of the command that had the effect.
	Index uint64
	// Record is the volume's record after the command, for ChangeRecord.
	Record replication.Record
}

func (r *Result) walk(c *codec) {
	c.u8(&r.Code)
	c.text(&r.Text)
	c.u64(&r.ID)
	c.u64(&r.Index)
	walkRecord(c, &r.Record)
}

// Err translates a result to the error that callers see.
func (r *Result) Err() error {
	if r.Code == CodeOK {
		return nil
	}
	kind := codeErrors[r.Code]
	if kind == nil {
		kind = ErrInvalid
	}
	return &statusError{kind, r.Text}
}

func refuse(c code, format string, args ...any) Result {
	return Result{Code: c, Text: fmt.Sprintf(format, args...)}
}
