package state

import (
	"slices"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/vol"
)

const (
	maxRelations = 256
	// MinRelationKeep: while two nodes send at the same time for a moment, the older point may be the common one.
	MinRelationKeep = 2
	// MaxRelationKeep is how many common snapshots a relation may keep.
	MaxRelationKeep = 1000
	// MinRelationEvery is the shortest time between two snapshots of a relation.
	MinRelationEvery = 10 * time.Second
	MaxRelationEvery = 31 * 24 * time.Hour
)

// RelationRole says what the volumes of a relation are in this cluster. Part of the log format, do not change.
//
//	sends --switch--> yields --the other cluster has taken over--> receives
//	receives --failover, switch--> takes --they have their last complete content--> sends
//	sends --the other cluster has taken over, and may go back--> receives
type RelationRole uint8

const (
	// RelationSends: hosts use the volumes, and their changes go to the other cluster.
	RelationSends RelationRole = 1
	// RelationYields: no host may use the volumes. Their last changes go to the other cluster, which then takes over.
	RelationYields RelationRole = 2
	// RelationReceives: the volumes are copies of those of the other cluster.
	RelationReceives RelationRole = 3
	// RelationTakes: the volumes go back to the last complete content that has arrived. Then hosts may use them.
	RelationTakes RelationRole = 4
)

// Relation is a group of volumes of which two clusters have a copy. Both clusters keep one, with the same ID. Package
// remote moves the content.
type Relation struct {
	ID uuid.UUID
	// Revision rises with each change. ChangeRelation replaces the revision that its caller has read, or nothing.
	Revision uint64
	// Cluster and ClusterName identify the other cluster: its UUID, and its own name for itself.
	Cluster     uuid.UUID
	ClusterName string
	Role        RelationRole
	// Term rises when the volumes change their side. If both clusters send, the one with the higher term is right.
	Term    uint64
	Members []Member
	Every   time.Duration // whole seconds
	Keep    uint32        // how many common snapshots stay in the cluster that receives
	Paused  bool

	// Points are the complete moments of the group that this cluster has and the other one has had, oldest first.
	Points []Point
	// Next is the moment that is on its way; without a name there is none.
	Next Point

	// The fields up to Turn are of the cluster that receives.

	// Base is the point from which Next differs; empty: it is a whole content.
	Base string
	// At is the point whose content the volumes have; empty: they are between two points, or at an unknown one.
	At string
	// Turn rises with each sender. Content from a sender with a lower turn is refused.
	Turn uint64

	// Trouble says why the last attempt has failed; empty: it has not.
	Trouble      string
	TroubleSince time.Time
	// Split: hosts may use the volumes in both clusters.
	Split   bool
	Since   time.Time // of the role
	Created time.Time
	By      string // the caller that made it; see cluster.WithCaller
}

// Member is one volume of a relation.
type Member struct {
	Volume vol.ID
	Theirs string // its name in the other cluster
	// Content names the content of Next that is arriving, and Done is the offset before which it has arrived.
	Content string
	Done    uint64
}

// Point is a moment of a group of volumes. Each of them has a snapshot with its name.
type Point struct {
	Name  string
	Taken time.Time
}

func (p *Point) walk(c *codec) {
	c.text(&p.Name)
	c.time(&p.Taken)
}

func (r *Relation) walk(c *codec) {
	c.raw(r.ID[:])
	c.u64(&r.Revision)
	c.raw(r.Cluster[:])
	c.text(&r.ClusterName)
	c.u8(&r.Role)
	c.u64(&r.Term)
	c.list(&r.Members, func(c *codec, m *Member) {
		c.u64(&m.Volume)
		c.text(&m.Theirs)
		c.text(&m.Content)
		c.u64(&m.Done)
	})
	seconds := uint64(r.Every / time.Second)
	c.u64(&seconds)
	if c.decoding {
		if seconds > uint64(MaxRelationEvery/time.Second) {
			c.fail("interval of a relation")
			return
		}
		r.Every = time.Duration(seconds) * time.Second
	}
	c.u32(&r.Keep)
	c.flag(&r.Paused)
	c.list(&r.Points, func(c *codec, p *Point) { p.walk(c) })
	r.Next.walk(c)
	c.text(&r.Base)
	c.text(&r.At)
	c.u64(&r.Turn)
	c.text(&r.Trouble)
	c.time(&r.TroubleSince)
	c.flag(&r.Split)
	c.time(&r.Since)
	c.time(&r.Created)
	c.text(&r.By)
}

// Open returns whether hosts may use the volumes here.
func (r *Relation) Open() bool { return r.Role == RelationSends }

// Sends returns whether changes of the volumes go from here to the other cluster.
func (r *Relation) Sends() bool { return r.Role == RelationSends || r.Role == RelationYields }

// MayRollBack returns whether the volumes may be given the content of one of their points, as a step of a turn. After
// that turn the step would destroy content that has arrived, or writes of hosts.
func (r *Relation) MayRollBack(turn uint64) bool {
	return !r.Sends() && r.Turn == turn && r.Next.Name == ""
}

// Newest returns the last complete point; its name is empty if there is none.
func (r *Relation) Newest() (p Point) {
	if n := len(r.Points); n > 0 {
		p = r.Points[n-1]
	}
	return p
}

// Edit returns a copy that may be changed. Lists are replaced, never modified.
func (r *Relation) Edit() *Relation {
	next := *r
	next.Members = slices.Clone(r.Members)
	return &next
}

// member returns whether a volume belongs to the relation.
func (r *Relation) member(id vol.ID) bool {
	return slices.ContainsFunc(r.Members, func(m Member) bool { return m.Volume == id })
}

// names returns whether the relation needs snapshots of this name.
func (r *Relation) names(snapshot string) bool {
	return r.Next.Name == snapshot || slices.ContainsFunc(r.Points, func(p Point) bool { return p.Name == snapshot })
}

// Relation returns a relation, or nil.
func (s *State) Relation(id uuid.UUID) *Relation {
	return s.relation(func(r *Relation) bool { return r.ID == id })
}

// RelationOf returns the relation to which a volume belongs, or nil.
func (s *State) RelationOf(volume vol.ID) *Relation {
	return s.relation(func(r *Relation) bool { return r.member(volume) })
}

func (s *State) relation(is func(*Relation) bool) *Relation {
	if i := slices.IndexFunc(s.Relations, is); i >= 0 {
		return s.Relations[i]
	}
	return nil
}

// relationName names a relation by its first volume, for a message.
func (s *State) relationName(r *Relation) string {
	if v := s.Volume(r.Members[0].Volume); v != nil {
		return v.Name
	}
	return r.Members[0].Theirs
}
