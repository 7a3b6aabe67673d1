package replication

import (
	"log/slog"
	"net"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/pace"
	"github.com/twinsan/twinsan/replication/reign"
)

// Types of the packages below that callers of this package need, too.
type (
	NodeID      = reign.NodeID
	ReplicaID   = reign.ReplicaID
	Incarnation = reign.Incarnation
	Replica     = reign.Replica
	Record      = reign.Record
	Change      = reign.Change
	Instant     = reign.Instant
	Timing      = reign.Timing
	Role        = reign.Role
	Pace        = pace.Pace
	DeviceUse   = pace.DeviceUse
)

// Roles of a node for a volume.
const (
	Unknown    = reign.Unknown
	Stale      = reign.Stale
	Standby    = reign.Standby
	Candidate  = reign.Candidate
	Activating = reign.Activating
	Active     = reign.Active
	Withdrawn  = reign.Withdrawn
)

// DefaultTiming is the timing of a production node.
var DefaultTiming = reign.DefaultTiming

// Outcomes of Control.Propose.
var (
	ErrConflict       = reign.ErrConflict
	ErrOutcomeUnknown = reign.ErrOutcomeUnknown
)

// Records wraps the socket below a TLS connection between nodes; see link.Records.
func Records(conn net.Conn) net.Conn { return link.Records(conn) }

// longBytes is the length from which a write, or the answer to a read, waits for its turn (L7).
const longBytes = 48 << 10

const (
	blockSize  = dedup.BlockSize
	sectorSize = 512

	levelInfo  = slog.LevelInfo
	levelWarn  = slog.LevelWarn
	levelError = slog.LevelError
)
