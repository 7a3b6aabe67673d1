package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/twinsan/twinsan/tests/lab"
)

// doorRows names the table of writes through each kind of node.
const doorRows = "doors"

// doorTable measures a cluster of three nodes through the owner, the replica, and the node without a copy. Writes
// through a node that is being filled take the same way as those through the last one.
func (b *bench) doorTable(ctx context.Context) (_ string, err error) {
	var ways []target
	for i, build := range [][2]string{{ours, b.binary}, {beforeLabel, b.beforeBinary}} {
		if build[1] == "" {
			continue
		}
		var c *lab.Cluster
		o := lab.Options{Binary: build[1], Dir: filepath.Join(b.dir, fmt.Sprint(doorRows, i)), DataNodes: 3,
			Volumes: b.volumes()}
		if c, err = b.startCluster(ctx, o, b.deviceBytes()); err != nil {
			return "", err
		}
		defer func() { err = errors.Join(err, c.Clean()) }()
		if _, err := b.loadOwner(ctx, c, b.sizeMiB<<20, "--rw", "write", "--once", "--bs", "1m"); err != nil {
			return "", err
		}
		v, err := c.Volume(ctx, volumeName)
		if err != nil {
			return "", err
		}
		door := slices.IndexFunc(c.Nodes, func(n lab.FileNode) bool { return n.Name != v.Owner && n.Name != v.Other() })
		ways = append(append(ways, clusterTargets(build[0], c, v)...),
			target{label: build[0] + ", node without a copy", url: c.URL(c.Nodes[door].Name, v.LUN), pids: nodePIDs(c)})
	}
	var t strings.Builder
	t.WriteString("\nDurable writes by the node that takes them; medians\n\n" +
		"| access | depth | target | IOPS | CPU us/IO | p99 us |\n|---|--:|---|--:|--:|--:|\n")
	for _, r := range []row{{random: true, bs: "4k", depth: 1}, {random: true, bs: "4k", depth: 32},
		{random: true, bs: "64k", depth: 16}, {bs: "1m", depth: 1}, {bs: "1m", depth: 8}} {
		r.write = true
		if err := b.doorsAt(ctx, &t, ways, r); err != nil {
			return "", fmt.Errorf("%s: %w", r.name(), err)
		}
	}
	return t.String(), nil
}

// doorsAt adds the rows of one access. The ways take turns.
func (b *bench) doorsAt(ctx context.Context, t *strings.Builder, ways []target, r row) error {
	b.say("%s, depth %d", r.name(), r.depth)
	args := append(r.flags(), "--bs", r.bs, "--iodepth", fmt.Sprint(r.depth), "--size", fmt.Sprint(b.sizeMiB<<20),
		"--runtime", lab.Seconds(b.runtime))
	columns := make([][3][]float64, len(ways))
	for range b.rounds {
		for i, way := range ways {
			got, err := lab.RunLoad(ctx, b.iscsiload, append(args, "--pid", way.pids, way.url)...)
			if err != nil {
				return err
			}
			for k, x := range []float64{got.IOPS, got.CPU.TargetUS, got.Write.Latency.P99} {
				columns[i][k] = append(columns[i][k], x)
			}
		}
	}
	for i, way := range ways {
		c := &columns[i]
		fmt.Fprintf(t, "| %s | %d | %s | %.0f | %.0f | %.0f |\n", r.name(), r.depth, way.label, median(c[0]),
			median(c[1]), median(c[2]))
	}
	return nil
}
