package remote

import (
	"context"
	"io"
	"slices"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/server/cluster"
)

// Other is the other cluster, as one of its data nodes answers for it. A Receiver implements it there. All calls may be
// repeated.
type Other interface {
	// Open describes the relation to the other cluster and returns how it stands there. A cluster that does not know it
	// makes the copies.
	Open(ctx context.Context, o *Offer) (*Standing, error)
	// Aim has the copies go to a moment. They have the content of the base afterwards, or as much of the moment as
	// arrived before.
	Aim(ctx context.Context, a *Aim) (*Standing, error)
	// Write writes a volume stream into a copy. On return all of it is on stable storage.
	Write(ctx context.Context, s *Stretch, stream io.Reader) error
	// Complete takes the snapshot of the moment at which the copies have arrived.
	Complete(ctx context.Context, id uuid.UUID, turn uint64) (*Standing, error)
	// TakeOver lets hosts use the copies. It is refused unless term follows the one of the copies.
	TakeOver(ctx context.Context, id uuid.UUID, term uint64) (*Standing, error)
}

// Offer describes a relation to the other cluster.
type Offer struct {
	ID uuid.UUID
	// Cluster and ClusterName are what the cluster calls itself that asks.
	Cluster     uuid.UUID
	ClusterName string
	Term        uint64
	Every       time.Duration
	Keep        uint32
	Paused      bool
	Volumes     []Properties
	// Yield: the other cluster also lets hosts use its volumes, since an earlier term. They are to become copies.
	Yield bool
	// Look: nothing is made or changed.
	Look bool
}

// Properties are those of a volume that its copy gets.
type Properties struct {
	Name          string
	Size          uint64
	BlockBytes    uint32
	PhysicalBytes uint32
	Thick         bool
	NoDedup       bool
	NoCompress    bool
}

// Standing says how a relation stands in the cluster that was asked.
type Standing struct {
	Cluster     uuid.UUID
	ClusterName string
	// KnowsUs: it can send to the cluster that asks.
	KnowsUs bool
	// Role is 0 if it does not know the relation.
	Role  cluster.RelationRole
	Term  uint64
	Since time.Time // of the role
	// Volumes are their names there.
	Volumes []string
	Points  []Moment // oldest first
	Next    *Moment  // on its way; nil: none
	Base    string   // the point from which Next differs
	Turn    uint64
	Done    []uint64 // of each volume: the offset before which Next has arrived
}

// newest returns the last complete moment, or nil.
func (s *Standing) newest() *Moment {
	if len(s.Points) == 0 {
		return nil
	}
	return &s.Points[len(s.Points)-1]
}

// has returns whether a moment is complete in the other cluster. It has no moment that is nil.
func (s *Standing) has(m *Moment) bool {
	return slices.ContainsFunc(s.Points, func(o Moment) bool { return o.same(m) })
}

// Aim says what the copies are to become.
type Aim struct {
	ID   uuid.UUID
	Term uint64
	// Turn is the one in which the sender has found the copies. In a later one the call is refused: it may have been on
	// its way for long, and the copies have got another moment since.
	Turn   uint64
	Moment Moment
	Sizes  []uint64
	// Base names the point there from which the moment differs; empty: the whole content comes.
	Base string
}

// Stretch says where a stream belongs.
type Stretch struct {
	ID     uuid.UUID
	Turn   uint64
	Member int
}

// Address says how another cluster is reached.
type Address struct {
	Addresses []string // HOST:PORT; any node will do
	// CA is the certificate of its CA, DER. Without it the node shows the certificate, and Fingerprint is its SHA-256.
	CA          []byte
	Fingerprint [32]byte
	Token       string // an access token of the other cluster
}

// Line is a connection to another cluster.
type Line interface {
	Other
	// CA is the certificate of the CA that the other cluster has shown; nil: nothing has answered yet.
	CA() []byte
	Close() error
}

// Dialer prepares a connection; the first call connects.
type Dialer func(Address) (Line, error)
