package state

import (
	"fmt"

	"github.com/twinsan/twinsan/replication"
)

// message is a value that goes from node to node.
type message interface{ walker }

// EncodeMessage encodes a message to another node in the encoding of the cluster's level, which every member knows.
func (s *State) EncodeMessage(v message) ([]byte, error) { return encodeVersion(v, s.encoding()) }

// DecodeMessage is the inverse of EncodeMessage. The sender may have heard of a higher level earlier than this node, or
// later. A newer encoding only adds fields at the end, so each length fits one encoding.
func DecodeMessage(b []byte, v message) error {
	var err error
	for version := byte(codecVersion); version >= 2; version-- {
		if err = decodeVersion(b, version, v); err == nil {
			return nil
		}
	}
	return err
}

// Pong is what a node reports about itself.
type Pong struct {
	Node    replication.NodeID
	Leader  replication.NodeID // as this node sees it; 0: none
	Index   uint64             // of its State
	Applied uint64             // raft index, counts raft's own entries too
	Ready   bool               // its incarnation was raised since it started
}

func (p *Pong) walk(c *codec) {
	c.u32(&p.Node)
	c.u32(&p.Leader)
	c.u64(&p.Index)
	c.u64(&p.Applied)
	c.flag(&p.Ready)
}

// JoinRequest is the one frame that a joining node sends.
type JoinRequest struct {
	Secret    [16]byte
	Name      string
	Role      Role
	Addresses Addresses
	CSR       []byte
}

func (r *JoinRequest) walk(c *codec) {
	c.raw(r.Secret[:])
	c.text(&r.Name)
	c.u8(&r.Role)
	r.Addresses.walk(c)
	c.blob(&r.CSR)
	r.Addresses.walkManagement(c)
}

// EncodeJoin encodes a request so that a cluster of any level can read it. Only a request with a management address
// needs the newest encoding.
func EncodeJoin(r *JoinRequest) ([]byte, error) {
	if r.Addresses.Management == "" {
		return encodeVersion(r, joinVersion)
	}
	return encode(r)
}

// DecodeJoin is the inverse of EncodeJoin.
func DecodeJoin(b []byte, r *JoinRequest) error {
	if decodeVersion(b, joinVersion, r) == nil {
		return nil
	}
	*r = JoinRequest{}
	if err := decode(b, r); err != nil {
		return err
	}
	if r.Addresses.Management == "" {
		return fmt.Errorf("%w: the newer form of a join without need", ErrEncoding)
	}
	return nil
}

// joinVersion is the encoding of a join without a management address, and of
// every answer.
const joinVersion = 4

// JoinAnswer is the one frame that a joining node gets. SealKey, CAKey and Fingerprint are empty for a witness.
type JoinAnswer struct {
	Code    code
	Text    string
	Node    replication.NodeID
	Cert    []byte
	Cluster ClusterInfo
	SealKey []byte
}

func (a *JoinAnswer) walk(c *codec) {
	c.u8(&a.Code)
	c.text(&a.Text)
	c.u32(&a.Node)
	c.blob(&a.Cert)
	a.Cluster.walk(c)
	c.blob(&a.SealKey)
}

// Encode uses one encoding for clusters of every level.
func (a *JoinAnswer) Encode() ([]byte, error) { return encodeVersion(a, joinVersion) }

// Decode is the inverse of encode.
func (a *JoinAnswer) Decode(b []byte) error { return decodeVersion(b, joinVersion, a) }
