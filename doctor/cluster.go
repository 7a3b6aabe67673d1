package doctor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

// Cluster is what the API of a node has answered. Parts that are nil were not asked for, and are not judged.
type Cluster struct {
	Status  *v1.Status
	Info    *v1.ClusterInfo
	Hosts   []*v1.Host
	Devices []*v1.Device
	Admins  []*v1.Administrator
	// System returns the operating system of a host: "linux", "windows", "esxi", ...
	System func(initiators []string) string
	Now    time.Time
	// Greet asks a node at its API address for its certificate and its clock; nil: nodes are not asked.
	Greet func(ctx context.Context, address string) (*Greeting, error)

	named bool // the hosts were asked for by name, so they should be logged in
}

// Examine makes all checks of the cluster.
func (c *Cluster) Examine(ctx context.Context) []Finding {
	return examine(ctx, c, []check[*Cluster]{
		{"status", (*Cluster).status},
		{"versions", (*Cluster).versions},
		{"nodes", (*Cluster).greetings},
		{"administrators", (*Cluster).administrators},
		{"portals", (*Cluster).portals},
		{"disks", (*Cluster).disks},
		{"paths", (*Cluster).paths},
		{"offloads", (*Cluster).offloads},
	})
}

// ExamineHosts makes only the checks of hosts, which were asked for by name.
func (c *Cluster) ExamineHosts(ctx context.Context) []Finding {
	c.named = true
	return examine(ctx, c, []check[*Cluster]{
		{"paths", (*Cluster).paths},
		{"offloads", (*Cluster).offloads},
	})
}

func (c *Cluster) status(context.Context) []Finding {
	var list []Finding
	for _, p := range api.FoldProblems(c.Status.Problems) {
		v := Wrong
		if p.Severity == v1.Health_HEALTH_HEALTHY {
			v = Advice
		}
		list = append(list, found(v, "", p.Remedy, "%s; risk: %s", p.Cause, p.Risk))
	}
	if len(list) == 0 {
		list = append(list, found(OK, "", "", "cluster %s is healthy", c.Status.Cluster))
	}
	return list
}

func (c *Cluster) versions(context.Context) []Finding {
	var versions, all []string
	for _, n := range c.Status.Nodes {
		if n.Version == "" {
			continue // it does not answer
		}
		all = append(all, n.Name+" "+n.Version)
		if !slices.Contains(versions, n.Version) {
			versions = append(versions, n.Version)
		}
	}
	switch {
	case len(versions) > 1:
		return []Finding{found(Advice, "", "install the newest version on the other nodes, one after the other",
			"the nodes have different versions: %s", strings.Join(all, ", "))}
	case c.Info != nil && c.Info.FeatureLevel < c.Info.LevelKnown:
		return []Finding{found(Advice, "", "twinsan upgrade apply",
			"all nodes have version %s, and the cluster does not use all of it yet", strings.Join(versions, ""))}
	}
	return []Finding{found(OK, "", "", "all nodes have version %s", strings.Join(versions, ""))}
}

const (
	// renewalLate: nodes renew their certificates, which are valid for 90 days, when a third of that is left.
	renewalLate = 20 * 24 * time.Hour
	// adminLate is when an administrator should make a new certificate.
	adminLate = 14 * 24 * time.Hour
	// clocksMax is how far clocks may be apart before that shows in events and schedules.
	clocksMax = 10 * time.Second
)

func (c *Cluster) greetings(ctx context.Context) []Finding {
	var list []Finding
	for _, n := range c.Status.Nodes {
		if c.Greet == nil || n.State == v1.NodeState_NODE_STATE_DOWN || n.ApiAddress == "" {
			continue // status names nodes that are down
		}
		g, err := c.Greet(ctx, n.ApiAddress)
		if err != nil {
			list = append(list, found(Unknown, n.Name, "", "its API at %s does not answer from here: %v", n.ApiAddress,
				err))
			continue
		}
		list = append(list, g.judge(n.Name, c.Now))
	}
	return list
}

func (c *Cluster) administrators(context.Context) []Finding {
	var list []Finding
	for _, a := range c.Admins {
		until := a.Expires.AsTime()
		newer := slices.ContainsFunc(c.Admins, func(o *v1.Administrator) bool {
			return o.Name == a.Name && o.Expires.AsTime().After(until)
		})
		if left := until.Sub(c.Now); left < adminLate && !newer {
			list = append(list, found(Advice, a.Name, "twinsan cluster admin-cert --name "+a.Name+" --out DIR",
				"the certificate %s", expiry(left)))
		}
	}
	return list
}

func (c *Cluster) portals(context.Context) []Finding {
	var list []Finding
	for _, n := range dataNodes(c.Status) {
		if len(n.Portals) == 0 {
			list = append(list, found(Wrong, n.Name, "twinsan node set "+n.Name+" --iscsi IP, on that node",
				"the node has no portal: hosts have no path through it"))
		} else {
			list = append(list, found(OK, n.Name, "", "hosts log in at %s", strings.Join(n.Portals, ", ")))
		}
	}
	return list
}

// slowFlush is the mean time of a flush from which on a disk has, most likely, no power-loss protection.
const slowFlush = 4 * time.Millisecond

func (c *Cluster) disks(context.Context) []Finding {
	var list []Finding
	for _, d := range c.Devices {
		subject := d.Node + ":" + d.Path
		flush := time.Duration(d.FlushNanoseconds)
		replace := fmt.Sprintf("twinsan device replace %s %s NEW", d.Node, d.Path)
		switch {
		case d.State == "failed" || d.State == "slow":
			list = append(list, found(Wrong, subject, replace, "the disk is %s", d.State))
		case d.Errors > 0 || d.Damaged > 0:
			list = append(list, found(Wrong, subject, replace,
				"%d errors, and %d damaged blocks since the node started", d.Errors, d.Damaged))
		case flush > slowFlush && d.Class == "flash":
			list = append(list, found(Advice, subject, "disks with power-loss protection",
				"a flush takes %s, and every write waits for one", flush.Round(100*time.Microsecond)))
		default:
			text := "no errors"
			if flush > 0 {
				text += ", a flush takes " + flush.Round(time.Microsecond).String()
			}
			list = append(list, found(OK, subject, "", "%s, %s", d.State, text))
		}
	}
	return list
}
