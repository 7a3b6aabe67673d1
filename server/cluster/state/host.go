package state

import (
	"time"

	"github.com/twinsan/twinsan/server/cluster/seal"
)

// Host is a named set of initiators with their CHAP credentials.
type Host struct {
	Name       string
	Initiators []string // IQN, EUI or NAA names, lower case
	// User is the CHAP name of the initiator; empty: the host logs in without CHAP.
	User   string
	Secret seal.Secret
	// MutualUser is the name with which the target answers the initiator's challenge; empty: the target does not prove
	// itself.
	MutualUser   string
	MutualSecret seal.Secret
	Created      time.Time
}

func (h *Host) walk(c *codec) {
	c.text(&h.Name)
	c.list(&h.Initiators, (*codec).text)
	c.text(&h.User)
	c.blob(&h.Secret)
	c.text(&h.MutualUser)
	c.blob(&h.MutualSecret)
	c.time(&h.Created)
}

// DiscoveryMode says how initiators prove themselves before they are told the
// portals. Part of the raft log and snapshot formats, do not change.
type DiscoveryMode uint8

const (
	// DiscoveryAsHost: as for a login, by the CHAP credentials of the host.
	DiscoveryAsHost DiscoveryMode = 0
	// DiscoveryOpen: not at all. The answer is no secret.
	DiscoveryOpen DiscoveryMode = 1
	// DiscoveryCHAP: by one CHAP user for the whole cluster.
	DiscoveryCHAP DiscoveryMode = 2
)

// Discovery is the policy for discovery sessions; its zero is DiscoveryAsHost.
type Discovery struct {
	Mode         DiscoveryMode
	User         string // this and the fields below: DiscoveryCHAP only
	Secret       seal.Secret
	MutualUser   string // empty: the target does not prove itself
	MutualSecret seal.Secret
}

func (d *Discovery) walk(c *codec) {
	c.u8(&d.Mode)
	c.text(&d.User)
	c.blob(&d.Secret)
	c.text(&d.MutualUser)
	c.blob(&d.MutualSecret)
}
