package main

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/server/status"
)

type volumesPage struct {
	version1
	Volumes []volumeView `json:"volumes"`
}

func (v *volumesPage) text(p *printer) { volumeTable(p, v.Volumes) }

func volumeTable(p *printer, volumes []volumeView) {
	rows := [][]string{}
	for _, v := range volumes {
		hosts := hostWords(&v)
		if v.AnyHost {
			hosts = "any"
		}
		state := v.State
		if v.Arriving {
			state += ", arriving"
		} else if v.Filling != "" {
			state += ", incomplete"
		}
		rows = append(rows, []string{v.Name, fmt.Sprint(v.LUN), p.size(v.Size), p.size(v.Mapped), state, v.Owner,
			replicaWords(v.Replicas), fmt.Sprint(v.Snapshots), hosts})
	}
	p.table("VOLUME LUN SIZE MAPPED STATE OWNER REPLICAS SNAPSHOTS HOSTS", rows)
}

func replicaWords(replicas []replicaView) string {
	var out []string
	for _, r := range replicas {
		if r.State == "in_sync" {
			out = append(out, r.Node)
		} else {
			out = append(out, r.Node+"("+r.State+")")
		}
	}
	return strings.Join(out, ",")
}

type volumePage struct {
	version1
	Volume volumeView `json:"volume"`
	whole  bool       // also print how hosts use it
}

func (v *volumePage) text(p *printer) {
	x := v.Volume
	var policy []string
	for _, w := range []struct {
		on   bool
		word string
	}{{x.Thin, "thin"}, {!x.Thin, "thick"}, {x.Dedup, "deduplicated"}, {x.Compress, "compressed"}} {
		if w.on {
			policy = append(policy, w.word)
		}
	}
	if x.WritePolicy == string(status.MirroredRAM) {
		policy = append(policy, writeWords(&x))
	}
	if x.StrictReads {
		policy = append(policy, "strict reads")
	}
	if x.Reserved {
		policy = append(policy, "reserved")
	}
	snapshots, restoring, filling := "", "", ""
	if x.Snapshots > 0 {
		snapshots = fmt.Sprint(x.Snapshots)
	}
	room := "" // unknown while no node serves it
	if len(x.ServedBy) > 0 {
		room = p.size(x.Room) + " in its pools"
	}
	if x.Restoring {
		restoring = "it is being rolled back to a snapshot"
	}
	if x.Filling != "" {
		filling = "incomplete: it is being filled, and no host can see it meanwhile"
	}
	if x.Arriving {
		filling = "arriving from its backup; hosts can use it, and blocks that they read come first"
	}
	replicated := ""
	if x.Remote != "" {
		way := "to "
		if x.RemoteCopy {
			way = "read-only copy from "
		}
		replicated = way + x.Remote + ", nothing complete yet"
		if x.RemoteNewest != nil {
			replicated = way + x.Remote + ", as of " + since(x.RemoteNewest)
		}
	}
	p.facts("volume", fmt.Sprintf("%s (LUN %d)", x.Name, x.LUN), "size", p.size(x.Size), "mapped", p.size(x.Mapped),
		"room", room, "state", x.State, "content", filling, "replicated",
		replicated,
		"policy", strings.Join(policy, ", "), "blocks", fmt.Sprintf("%d bytes, physical %d", x.LogicalBlock,
			x.PhysicalBlock), "hosts", hostWords(&x),
		"owner", ownerWords(&x), "lineage", lineageWords(x.Lineage), "served by", list(x.ServedBy), "epoch",
		fmt.Sprint(x.Epoch), "created", since(x.Created),
		"clone of", x.Origin, "snapshots", snapshots, "rollback", restoring, "uuid", x.UUID, "serial", x.Serial, "naa",
		x.NAA,
		"reads", fmt.Sprintf("%d, %s", x.Traffic.ReadOps, p.size(x.Traffic.ReadBytes)),
		"writes", fmt.Sprintf("%d, %s", x.Traffic.WriteOps, p.size(x.Traffic.WriteBytes)))
	p.line("")
	rows := [][]string{}
	for _, r := range x.Replicas {
		role, progress := "", ""
		if r.Owner {
			role = "owner"
		}
		switch {
		case r.State == "syncing":
			progress = bar(r.ResyncDone, r.ResyncTotal) + timeLeft(r.ResyncLeft)
		case r.Obstacle != "":
			progress = "fails: " + r.Obstacle
		case r.Since != nil:
			progress = "out of sync since " + since(r.Since)
		}
		rows = append(rows, []string{r.Node, r.State, role, progress})
	}
	p.table("REPLICA STATE ROLE RESYNC", rows)
	if !v.whole {
		return
	}
	p.line("")
	rows = [][]string{}
	for _, w := range x.Paths {
		rows = append(rows, []string{w.Node, strings.ReplaceAll(w.State, "_", "-"), list(w.Portals),
			fmt.Sprint(w.Sessions)})
	}
	p.table("PATH STATE PORTALS SESSIONS", rows)
	p.line("")
	commandTables(p, &x)
	p.line("")
	reservationTable(p, x.Reservations)
}

// writeWords describes the policy mirrored-ram as it is in force now.
func writeWords(v *volumeView) string {
	if v.DurableAlone {
		return v.WritePolicy + " (durable while only one copy is in sync)"
	}
	return v.WritePolicy
}

// hostWords lists the hosts that see a volume.
func hostWords(v *volumeView) string {
	var out []string
	if v.AnyHost {
		out = append(out, "any initiator")
	}
	for _, h := range v.Hosts {
		if slices.Contains(v.ReadOnlyHosts, h) {
			h += " (read-only)"
		}
		out = append(out, h)
	}
	return strings.Join(out, ",")
}

type deletedPage struct {
	version1
	Volume  volumeView `json:"volume"`
	Deleted bool       `json:"deleted"`

	restorable time.Duration
}

func (d *deletedPage) text(p *printer) {
	switch {
	case d.Deleted && d.restorable > 0:
		p.line("volume %s is deleted; for %s it comes back with: twinsan volume restore %[1]s", d.Volume.Name,
			api.Span(d.restorable))
	case d.Deleted:
		p.line("volume %s is deleted; its space is given back in the background", d.Volume.Name)
	}
}

// printVolume prints a volume after it was changed.
func (a volumeCommands) printVolume(v *v1.Volume) error {
	return a.print(&volumePage{version1: v1Header, Volume: viewVolume(v)})
}
