package main

import (
	"fmt"
	"time"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

type clusterPage struct {
	version1
	Name         string       `json:"name"`
	UUID         string       `json:"uuid"`
	Created      *time.Time   `json:"created,omitempty"`
	Target       string       `json:"target"`
	Portals      []portalView `json:"portals"`
	Leader       string       `json:"leader"`
	Quorum       bool         `json:"quorum"`
	Voters       uint32       `json:"voters"`
	FeatureLevel uint32       `json:"feature_level"`
	Discovery    string       `json:"discovery_auth"`
	DiscoverUser string       `json:"discovery_user,omitempty"`
	DiscoverBack string       `json:"discovery_mutual_user,omitempty"`

	LevelKnown   uint32  `json:"feature_level_known"`
	QuorumMode   string  `json:"quorum_mode"`
	Preferred    string  `json:"preferred_node,omitempty"`
	Balance      bool    `json:"balance"`
	BalanceAfter float64 `json:"balance_after_seconds"`
	ResyncRate   uint32  `json:"resync_mib_per_second"` // 0: no limit
	Rebuild      bool    `json:"rebuild"`
	RebuildAfter float64 `json:"rebuild_after_seconds"`
	Trash        float64 `json:"trash_seconds"` // 0: deleted volumes cannot be restored

	ResyncLatency float64 `json:"resync_latency_seconds"`
}

// newClusterPage converts the description of a cluster.
func newClusterPage(i *v1.ClusterInfo) *clusterPage {
	return &clusterPage{v1Header, i.Name, i.Uuid, moment(api.Time(i.Created)), i.Target,
		views(i.Portals, func(p *v1.Portal) portalView { return portalView{p.Address, p.Node, p.Group} }),
		i.Leader, i.Quorum, i.Voters, i.FeatureLevel,
		api.Word(i.Discovery, "DISCOVERY_MODE_"), i.DiscoveryUser, i.DiscoveryMutualUser,
		i.LevelKnown, api.Word(i.QuorumMode, "QUORUM_MODE_"), i.PreferredNode, i.Balance,
		i.BalanceAfter.AsDuration().Seconds(), i.ResyncMibPerSecond,
		i.Rebuild, i.RebuildAfter.AsDuration().Seconds(), i.Trash.AsDuration().Seconds(),
		i.ResyncLatency.AsDuration().Seconds()}
}

type portalView struct {
	Address string `json:"address"`
	Node    string `json:"node"`
	Group   uint32 `json:"group"`
}

func (c *clusterPage) text(p *printer) {
	quorum := "no"
	if c.Quorum {
		quorum = "yes"
	}
	p.facts("cluster", c.Name, "uuid", c.UUID, "created", since(c.Created), "target", c.Target, "quorum", quorum,
		"leader", c.Leader,
		"voters", fmt.Sprint(c.Voters), "who votes", quorumWords(c.QuorumMode, c.Preferred), "balance",
		balanceWords(c.Balance, c.BalanceAfter), "rebuild", rebuildWords(c.Rebuild, c.RebuildAfter), "resync rate",
		resyncWords(c.ResyncRate), "resync latency", latencyWords(c.ResyncLatency), "trash", trashWords(c.Trash),
		"feature level", levelWords(c.FeatureLevel, c.LevelKnown),
		"discovery", discoveryWords(c.Discovery, c.DiscoverUser, c.DiscoverBack))
	p.line("")
	rows := [][]string{}
	for _, x := range c.Portals {
		rows = append(rows, []string{x.Address, x.Node, fmt.Sprint(x.Group)})
	}
	p.table("PORTAL NODE GROUP", rows)
}

type tokenPage struct {
	version1
	Token     string     `json:"token"`
	Role      string     `json:"role"`
	Expires   *time.Time `json:"expires"`
	Addresses []string   `json:"addresses"`
	ID        string     `json:"id,omitempty"`
}

func (t *tokenPage) text(p *printer) {
	where := "ADDRESS"
	if len(t.Addresses) > 0 {
		where = t.Addresses[0]
	}
	rest := "--devices DISK,... --sync IP --iscsi IP"
	if t.Role == "witness" {
		rest = "--witness --sync IP"
	}
	p.line("This token lets one %s node join, once, until %s:", t.Role, since(t.Expires))
	p.line("  sudo twinsan join %s --token %s %s", where, t.Token, rest)
}

type certificatePage struct {
	version1
	Name      string     `json:"name"`
	Directory string     `json:"directory"`
	Expires   *time.Time `json:"expires"`
}

func (c *certificatePage) text(p *printer) {
	p.line("certificate of administrator %s in %s, until %s", c.Name, c.Directory, since(c.Expires))
}
