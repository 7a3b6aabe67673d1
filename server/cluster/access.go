package cluster

import (
	"crypto/tls"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// handshakeMax bounds a connection until it is authorised.
const handshakeMax = 5 * time.Second

// memberTLS is the server's side of raft, rpc and data connections.
func (c *Cluster) memberTLS() *tls.Config {
	cr := c.keys.creds.Load()
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Time:                   c.verifyAt,
		Certificates:           []tls.Certificate{cr.cert},
		ClientAuth:             tls.RequireAndVerifyClientCert,
		ClientCAs:              cr.pool,
		NextProtos:             []string{protoRaft, protoRPC, protoData},
		SessionTicketsDisabled: true, // each connection is authorised anew
		// As in dialTLS.
		DynamicRecordSizingDisabled: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			p, err := peerOf(c.id.UUID, cs.PeerCertificates[0])
			if err != nil {
				return err
			}
			return c.authorise(p, keyPrint(cs.PeerCertificates[0]), cs.NegotiatedProtocol)
		},
	}
}

// joinTLS is the server's side of a join: the client has no certificate yet.
func (c *Cluster) joinTLS() *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		Time:                   c.verifyAt,
		Certificates:           []tls.Certificate{c.keys.creds.Load().cert},
		NextProtos:             []string{protoJoin},
		SessionTicketsDisabled: true,
	}
}

// dialTLS is the client's side of a connection to a certain node.
func (c *Cluster) dialTLS(to replication.NodeID, proto string) *tls.Config {
	if proto == protoKeys {
		return c.regainTLS(to)
	}
	cr := c.keys.creds.Load()
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Time:         c.verifyAt,
		ServerName:   ServerName,
		RootCAs:      cr.pool,
		Certificates: []tls.Certificate{cr.cert},
		NextProtos:   []string{proto},
		// Probes and greetings try packets of full size. By itself TLS begins with short records.
		DynamicRecordSizingDisabled: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			p, err := peerOf(c.id.UUID, cs.PeerCertificates[0])
			if err != nil {
				return err
			}
			switch {
			case c.isLost(to):
				return errLost(to)
			case p.Node != to:
				return errorf(ErrNotMember, "node %d answered in the place of node %d", p.Node, to)
			}
			if n := c.State().Node(to); n != nil && n.KeyPrint != keyPrint(cs.PeerCertificates[0]) {
				return errorf(ErrNotMember, "node %d has another key than the one that joined", to)
			}
			return nil
		},
	}
}

// ClientTLS returns the client's configuration for a connection to a listener of node n that uses ServerTLS.
func (c *Cluster) ClientTLS(n replication.NodeID) *tls.Config {
	return c.dialTLS(n, "h2")
}

// authorise decides whether the owner of a valid certificate may speak a protocol. Its membership and role count, never
// its address.
//
// A node id that this node's state has not handed out yet belongs to a node that joined while this node was away. That
// node may speak raft: otherwise a new leader could never tell this node about itself. The raft library admits to
// elections only the servers of its own configuration.
func (c *Cluster) authorise(p Peer, key [32]byte, proto string) error {
	s := c.State()
	n := s.Node(p.Node)
	switch {
	case p.Node == 0:
		return errorf(ErrNotMember, "%s is an administrator, not a node", p.Admin)
	case c.isLost(p.Node):
		return errLost(p.Node)
	case n != nil && n.KeyPrint != key:
		return errorf(ErrNotMember, "node %d has another key than the one that joined", p.Node)
	case n != nil && proto == protoData && (n.Role != RoleData || c.id.Role != RoleData):
		return errorf(ErrNotMember, "a witness has no data connections")
	case n != nil:
		return nil
	case proto != protoData && c.inRaft(p.Node):
		return nil
	case proto == protoRaft && !s.HandedOut(p.Node):
		return nil
	}
	return errorf(ErrNotMember, "node %d is not a member", p.Node)
}

// errLost refuses connections in both directions with a node that was declared lost (recover.go). That node has another
// history of the cluster, so its epochs mean nothing.
func errLost(n replication.NodeID) error {
	return errorf(ErrNotMember, "node %d was declared lost when the quorum was recovered; take it back to nothing "+
		"(twinsan node reset) and let it join as a new node", n)
}

// isMember says whether a node is in the state or in the raft configuration, or may have joined since this state. A
// lost node is no member.
func (c *Cluster) isMember(id replication.NodeID) bool {
	s := c.State()
	return !c.isLost(id) && (s.Node(id) != nil || !s.HandedOut(id) || c.inRaft(id))
}

// isLost says whether a node was declared lost, as far as this one knows.
func (c *Cluster) isLost(n replication.NodeID) bool { return slices.Contains(*c.lost.Load(), n) }
