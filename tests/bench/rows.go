package main

import (
	"fmt"
	"strings"

	"github.com/twinsan/twinsan/tests/lab"
)

// target is one thing to measure: a way to a LU, and the flags for it.
type target struct {
	label string
	url   string
	pids  string
	extra []string // flags of the load generator
	only  kind     // rows of this kind; "" all
	when  string   // only rows with this access: "cached", "uncached"; "" all
	far   bool     // through the node that does not own
	fills bool     // fill the LU through it before measuring
	whole bool     // it takes whole blocks only

	metrics string // URL of the owner's metrics; "": it is no twinsan
}

// ours labels the target to which all others are compared.
const ours = "twinsan"

const bareLabel, beforeLabel = "bare mirror", ours + ", before"

// isBefore says whether the target is the build of -before.
func (t target) isBefore() bool { return strings.HasPrefix(t.label, beforeLabel) }

// nodePIDs lists the processes of a cluster's data nodes, for the load generator.
func nodePIDs(c *lab.Cluster) string {
	var pids []string
	for _, n := range c.Nodes {
		pids = append(pids, fmt.Sprint(n.PID))
	}
	return strings.Join(pids, ",")
}

// clusterTargets are the ways to a volume: through its owner, and through the other node.
func clusterTargets(label string, c *lab.Cluster, v *lab.Volume) []target {
	pids := nodePIDs(c)
	return []target{
		{label: label, url: c.URL(v.Owner, v.LUN), pids: pids, fills: true, metrics: c.Node(v.Owner).Metrics},
		{label: label + ", other node", url: c.URL(v.Other(), v.LUN), pids: pids, far: true},
	}
}

func (b *bench) targets() []target {
	var all []target
	if b.cluster != nil {
		all = clusterTargets(ours, b.cluster, b.volume)
	}
	if b.before != nil { // it gets the same loads, or its pools would have less to clean
		all = append(all, clusterTargets(beforeLabel, b.before, b.beforeVolume)...)
	}
	if b.bare != nil {
		all = append(all, target{label: bareLabel, url: b.bare.URL, pids: b.bare.PIDs, only: writes, whole: true},
			target{label: bareLabel + ", direct", url: b.bare.URL, pids: b.bare.PIDs, only: mixed})
	}
	if b.peer != nil {
		pid := fmt.Sprint(b.peer.PID)
		all = append(all,
			target{label: "tgt --fua", url: b.peer.URL, pids: pid, extra: []string{"--fua"}, only: writes,
				fills: true},
			target{label: "tgt, volatile cache", url: b.peer.URL, pids: pid, only: writes},
			target{label: "tgt, page cache", url: b.peer.URL, pids: pid, only: reads, when: "cached"},
			target{label: "tgt, direct", url: b.peer.DirectURL, pids: pid, only: reads, when: "uncached"},
			target{label: "tgt, direct, --fua", url: b.peer.DirectURL, pids: pid, extra: []string{"--fua"},
				only: mixed})
	}
	return all
}

// kind is what the commands of a row do.
type kind string

const (
	writes kind = "write"
	reads  kind = "read"
	mixed  kind = "mixed"
)

// row is one kind of access.
type row struct {
	write    bool
	random   bool
	reads    int    // percentage, of a mixed access
	access   string // "cached", "uncached" or ""
	bs       string
	size     int64 // range
	depth    int
	sessions int
	far      bool   // measured through the other node as well
	worn     bool   // the whole range is overwritten before, 4 KiB at random places
	partial  bool   // its writes begin and end inside blocks
	group    string // measured only if it is asked for, by this name or its own; "": always
}

// machineRows names the rows that are like the disks of virtual machines.
const machineRows = "machines"

func (r row) kind() kind {
	switch {
	case r.reads > 0:
		return mixed
	case r.write:
		return writes
	}
	return reads
}

func (r row) name() string {
	order := "sequential"
	if r.random {
		order = "random"
	}
	words := strings.ToUpper(r.bs) + " " + order
	if r.kind() == mixed {
		words += fmt.Sprintf(", %d %% reads", r.reads)
	} else {
		words += " " + string(r.kind())
	}
	if r.access != "" {
		words += " " + r.access
	}
	return words
}

// flags are the load generator's.
func (r row) flags() []string {
	prefix := ""
	if r.random {
		prefix = "rand"
	}
	if r.kind() == mixed {
		return []string{"--rw", prefix + "rw", "--rwmix", fmt.Sprint(r.reads)}
	}
	return []string{"--rw", prefix + string(r.kind())}
}

// wanted says whether -rows asks for the row.
func (r row) wanted(rows string) bool {
	return r.group != "" && r.group == rows || strings.Contains(r.name(), rows) && (r.group == "" || rows != "")
}

func allRows(full int64) []row {
	var all []row
	for _, sessions := range []int{1, 4} {
		for _, depth := range []int{1, 32} {
			all = append(all,
				row{write: true, random: true, bs: "4k", size: full, depth: depth, sessions: sessions,
					far: sessions == 1},
				row{random: true, access: "cached", bs: "4k", size: 64 << 20, depth: depth, sessions: sessions,
					far: sessions == 1 && depth == 32},
				row{random: true, access: "uncached", bs: "4k", size: full, depth: depth, sessions: sessions})
		}
	}
	return append(all,
		row{write: true, bs: "1m", size: full, depth: 8, sessions: 1},
		row{access: "uncached", bs: "1m", size: full, depth: 8, sessions: 1},
		row{write: true, random: true, bs: "4k", size: full, depth: 2, sessions: 1, group: machineRows},
		row{write: true, random: true, bs: "4k", size: full, depth: 8, sessions: 1, group: machineRows},
		row{write: true, random: true, bs: "8k", size: full, depth: 1, sessions: 1, far: true, group: machineRows},
		row{write: true, random: true, bs: "8k", size: full, depth: 32, sessions: 1, far: true, group: machineRows},
		row{write: true, random: true, bs: "64k", size: full, depth: 16, sessions: 1, far: true, group: machineRows},
		row{write: true, random: true, bs: "4k", size: full, depth: 128, sessions: 32, group: machineRows},
		row{write: true, bs: "1m", size: full, depth: 64, sessions: 1, far: true, group: machineRows},
		row{write: true, bs: "3k", size: full, depth: 8, sessions: 1, far: true, partial: true, group: machineRows},
		row{write: true, bs: "63k", size: full, depth: 8, sessions: 1, far: true, partial: true, group: machineRows},
		row{reads: 70, random: true, bs: "64k", size: full, depth: 16, sessions: 1, far: true, worn: true,
			group: machineRows})
}

// takes reports whether a row is measured on a target.
func (t *target) takes(r row) bool {
	switch {
	case t.far && !r.far,
		t.whole && r.partial,
		t.only != "" && t.only != r.kind(),
		t.when != "" && t.when != r.access:
		return false
	}
	return true
}
