package state

import (
	"crypto/sha256"
	"fmt"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/vol"
)

// State is what the quorum has decided, up to Index. It is immutable: anyone may read everything in it at any time, and
// nobody may change it. Volumes, nodes and hosts are ordered by id or name.
type State struct {
	Index   uint64 // raft index of the last command
	Cluster ClusterInfo
	Nodes   []*Node
	Volumes []*Volume // deleted ones too
	Hosts   []*Host
	// Events, oldest first. The newest keepEvents have numbers without gaps.
	Events    []Event
	Discovery Discovery
	Snapshots []*Snapshot // in the order of ids
	Schedules []*Schedule // in the order of volumes
	Settings  Settings
	// Operations are the running operations and the last ones that have ended, oldest first.
	Operations []*Operation
	// AlertReceivers are ordered by name.
	AlertReceivers []*AlertReceiver
	// Trash are the deleted volumes that can be restored, in the order of their deletion.
	Trash []*Trashed
	// Remotes are the other clusters, ordered by name.
	Remotes []*Remote
	// Relations are ordered by their age.
	Relations []*Relation
	backups

	Administrators administrators
	Keys           Keys
	Accounts       []Account

	Tokens     []JoinToken
	nextNode   replication.NodeID
	nextVolume vol.ID
	nextEvent  uint64
	// nextOperation is the number of the newest operation.
	nextOperation uint64
	nextLUN       uint16 // where newLUN begins to look

	// requests are the answers to the last commands, oldest first, cut like Events.
	requests []request
}

// ClusterInfo describes the cluster as a whole. After init only FeatureLevel changes, and in a rotation CA, CAKey and
// Fingerprint.
type ClusterInfo struct {
	Name         string
	UUID         uuid.UUID
	Created      time.Time
	Target       string // the IQN that all nodes export
	FeatureLevel uint32
	CA           []byte      // certificate, DER
	CAKey        seal.Secret // PKCS #8
	Fingerprint  seal.Secret // dedup.Key
}

func (i *ClusterInfo) walk(c *codec) {
	c.text(&i.Name)
	c.raw(i.UUID[:])
	c.time(&i.Created)
	c.text(&i.Target)
	c.u32(&i.FeatureLevel)
	c.blob(&i.CA)
	c.blob(&i.CAKey)
	c.blob(&i.Fingerprint)
}

// request remembers the answer to a command.
type request struct {
	ID    [16]byte
	Code  code
	Text  string
	Value uint64
	Index uint64
}

func (r *request) walk(c *codec) {
	c.raw(r.ID[:])
	c.u8(&r.Code)
	c.text(&r.Text)
	c.u64(&r.Value)
	c.u64(&r.Index)
}

func (s *State) walk(c *codec) {
	c.u64(&s.Index)
	s.Cluster.walk(c)
	c.pointers(&s.Nodes)
	c.pointers(&s.Volumes)
	c.pointers(&s.Hosts)
	c.list(&s.Events, func(c *codec, e *Event) { e.walk(c) })
	c.list(&s.Tokens, func(c *codec, t *JoinToken) { t.walk(c) })
	c.u32(&s.nextNode)
	c.u64(&s.nextVolume)
	c.u64(&s.nextEvent)
	c.list(&s.requests, func(c *codec, r *request) { r.walk(c) })
	s.Discovery.walk(c)
	c.pointers(&s.Snapshots)
	c.pointers(&s.Schedules)
	s.Settings.walk(c)
	c.pointers(&s.Operations)
	c.u64(&s.nextOperation)
	c.u16(&s.nextLUN)
	if c.version >= 8 {
		s.Administrators.walk(c)
	}
	if c.version >= 9 {
		s.Keys.walk(c)
	}
	s.walkAccounts(c)
	if c.version >= 10 {
		c.pointers(&s.AlertReceivers)
		c.pointers(&s.Trash)
	}
	if c.version >= 11 {
		c.pointers(&s.Remotes)
		c.pointers(&s.Relations)
	}
	s.backups.walk(c)
}

func (s *State) walkAccounts(c *codec) {
	if c.version >= 9 {
		c.list(&s.Accounts, func(c *codec, a *Account) { a.walk(c) })
	}
}

// encoding is the version in which this state is written. Members of a cluster of a lower level may know no newer one.
func (s *State) encoding() byte { return encodingOf(s.Cluster.FeatureLevel) }

// The snapshot is "TWSTATE", a version byte, the encoded state, and the SHA-256 of everything before it. The version is
// that of the encoding (codec.go): the oldest one that has all fields of the cluster's feature level. A reader accepts
// all older versions from 7 on, that of the first release. It refuses a newer version and a wrong checksum: the node
// then stops with an error, and must be upgraded or join anew. Part of the snapshot format, do not change.
const (
	snapshotMagic   = "TWSTATE"
	snapshotOldest  = 7
	snapshotVersion = codecVersion
)

// Marshal returns the state as a snapshot.
func (s *State) Marshal() ([]byte, error) {
	version := s.encoding()
	c := codec{buf: append([]byte(snapshotMagic), version), version: version}
	s.walk(&c)
	if c.err != nil {
		return nil, c.err
	}
	sum := sha256.Sum256(c.buf)
	return append(c.buf, sum[:]...), nil
}

// Unmarshal is the inverse of Marshal.
func Unmarshal(b []byte) (*State, error) {
	head := len(snapshotMagic)
	if len(b) < head+1+sha256.Size || string(b[:head]) != snapshotMagic {
		return nil, fmt.Errorf("%w: not a state snapshot", ErrEncoding)
	}
	version := b[head]
	if version < snapshotOldest || version > snapshotVersion {
		return nil, fmt.Errorf("%w: state snapshot of version %d; this program reads %d to %d", ErrEncoding, version,
			snapshotOldest, snapshotVersion)
	}
	body, want := b[:len(b)-sha256.Size], b[len(b)-sha256.Size:]
	if sum := sha256.Sum256(body); string(sum[:]) != string(want) {
		return nil, fmt.Errorf("%w: checksum of the state snapshot is wrong", ErrEncoding)
	}
	s := new(State)
	if err := decodeVersion(body[head+1:], version, s); err != nil {
		return nil, err
	}
	return s, nil
}

// Hash is a digest of the whole state. Nodes that have applied the same Index have the same hash (I18), even if one
// runs the previous version of the program.
func (s *State) Hash() [32]byte {
	b, err := encodeVersion(s, s.encoding())
	if err != nil {
		// Every value was checked when its command was applied.
		panic("cluster: state does not encode: " + err.Error())
	}
	return sha256.Sum256(b)
}
