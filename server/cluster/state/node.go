package state

import (
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// Role says what a node may do. Part of the log format, do not change.
type Role uint8

func (r Role) String() string {
	switch r {
	case RoleData:
		return "data"
	case RoleWitness:
		return "witness"
	}
	return fmt.Sprintf("role %d", uint8(r))
}

const (
	// RoleData stores volumes and serves initiators.
	RoleData Role = 1
	// RoleWitness votes and stores nothing but the raft log.
	RoleWitness Role = 2
)

// Addresses is where a node is reached, each as host:port.
type Addresses struct {
	Sync    string   // the data path: replication and its leases
	Portals []string // iSCSI; none on a witness
	API     string   // admin API over TLS; may be empty
	Metrics string   // Prometheus; may be empty
	// Management is for raft and for requests between nodes; empty: they use Sync.
	Management string `json:",omitempty"`
}

// Control returns the address at which a node takes raft's messages and requests of other nodes.
func (a *Addresses) Control() string {
	if a.Management != "" {
		return a.Management
	}
	return a.Sync
}

// Between returns the addresses at which other nodes reach a node.
func (a *Addresses) Between() []string {
	if a.Control() == a.Sync {
		return []string{a.Sync}
	}
	return []string{a.Sync, a.Management}
}

// shares returns an address that both nodes would use, or "".
func (a *Addresses) shares(b *Addresses) string {
	for _, x := range a.Between() {
		if slices.Contains(b.Between(), x) {
			return x
		}
	}
	return ""
}

// Ips returns the addresses for a node's certificate.
func (a *Addresses) Ips() []net.IP {
	var ips []net.IP
	for _, s := range []string{a.Sync, a.Control(), a.API, a.Metrics} {
		host, _, err := net.SplitHostPort(s)
		ip := net.ParseIP(host)
		if err == nil && ip != nil && !ip.IsUnspecified() && !slices.ContainsFunc(ips, ip.Equal) {
			ips = append(ips, ip)
		}
	}
	return ips
}

// walk walks the fields of version 1. The type that holds the addresses walks Management at its own end
// (walkManagement), so that a newer encoding only adds fields at the end.
func (a *Addresses) walk(c *codec) {
	c.text(&a.Sync)
	c.list(&a.Portals, (*codec).text)
	c.text(&a.API)
	c.text(&a.Metrics)
}

// walkManagement walks what version 5 added to the addresses.
func (a *Addresses) walkManagement(c *codec) {
	if c.version >= 5 {
		c.text(&a.Management)
	}
}

// CheckAddresses checks that other nodes can connect to the addresses of a node.
func CheckAddresses(a Addresses) error {
	for _, x := range []struct{ what, address string }{{"sync", a.Sync}, {"management", a.Control()}} {
		host, _, err := net.SplitHostPort(x.address)
		if err != nil {
			return fmt.Errorf("%s address: %w", x.what, err)
		}
		if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
			return fmt.Errorf("%s address %s: other nodes cannot connect to it; name one address of this node", x.what,
				x.address)
		}
	}
	if len(a.Portals) > maxPortals {
		return fmt.Errorf("a node has at most %d portals", maxPortals)
	}
	for _, p := range a.Portals {
		if _, _, err := net.SplitHostPort(p); err != nil {
			return fmt.Errorf("portal: %w", err)
		}
	}
	return nil
}

// NodeMode is what an administrator has set a node to. Part of the raft log and
// snapshot formats, do not change.
type NodeMode uint8

const (
	// ModeServing: the node serves as usual.
	ModeServing NodeMode = 0
	// ModeMaintenance: the node is drained, and its absence raises no alarm.
	ModeMaintenance NodeMode = 1
	// ModeEvacuating: its replicas move to other nodes.
	ModeEvacuating NodeMode = 2
)

// Node is a member.
type Node struct {
	ID   replication.NodeID // also its target port group tag and relative target port id
	Name string
	Role Role
	Addresses
	// KeyPrint is the SHA-256 of the node's public key (SPKI). It stays when the
	// certificate is renewed.
	KeyPrint    [32]byte
	Incarnation replication.Incarnation // 0: never started
	Version     string                  // of the program, as of its last start
	Joined      time.Time
	Started     time.Time
	// Draining: initiators that log in are sent elsewhere, and volumes move away.
	Draining bool
	// Mode is set by an administrator, ModeSince says when. EvacuateTo is the node that takes the replicas of an
	// evacuated node (0: any).
	Mode       NodeMode
	EvacuateTo replication.NodeID
	ModeSince  time.Time
	// Lost: it was declared lost when the quorum was recovered.
	Lost bool
}

// RelativePort is the node's relative target port id, unique in the cluster.
func (n *Node) RelativePort() uint16 { return uint16(n.ID) }

// Stays says whether a node may be given volumes and replicas.
func (n *Node) Stays() bool { return !n.Draining && n.Mode == ModeServing }

// Away names the reason for which Stays is false.
func (n *Node) Away() string {
	switch {
	case n.Mode == ModeMaintenance:
		return "in maintenance"
	case n.Mode == ModeEvacuating:
		return "evacuated"
	case n.Draining:
		return "drained"
	}
	return "serving"
}

// Serves returns the node's iSCSI portals. Below LevelTrust the state may have portals of a witness, which are ignored.
func (n *Node) Serves() []string {
	if n.Role != RoleData {
		return nil
	}
	return n.Portals
}

// walk is for the command Init, too, so it knows the encodings from before the first release.
func (n *Node) walk(c *codec) {
	c.u32(&n.ID)
	c.text(&n.Name)
	c.u8(&n.Role)
	n.Addresses.walk(c)
	c.raw(n.KeyPrint[:])
	c.u64(&n.Incarnation)
	c.text(&n.Version)
	c.time(&n.Joined)
	c.time(&n.Started)
	if c.version >= 2 {
		c.flag(&n.Draining)
	}
	if c.version >= 3 {
		c.u8(&n.Mode)
		c.u32(&n.EvacuateTo)
		c.time(&n.ModeSince)
	}
	n.walkManagement(c)
	if c.version >= 6 {
		c.flag(&n.Lost)
	}
}
