package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twinsan/twinsan/tests/lab"
)

// medianRun is the run with the median rate.
func medianRun(runs []*lab.Result) *lab.Result {
	sorted := slices.Clone(runs)
	slices.SortFunc(sorted, func(a, b *lab.Result) int {
		switch {
		case a.IOPS < b.IOPS:
			return -1
		case a.IOPS > b.IOPS:
			return 1
		}
		return 0
	})
	return sorted[(len(sorted)-1)/2]
}

// medianRatio is the median over the rounds of a's rate to b's.
func medianRatio(a, b []*lab.Result) float64 {
	var all []float64
	for i := range min(len(a), len(b)) {
		if b[i].IOPS > 0 {
			all = append(all, a[i].IOPS/b[i].IOPS)
		}
	}
	if len(all) == 0 {
		return 0
	}
	return median(all)
}

// median is the middle one of some values, or the lower of the two in the middle.
func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[(len(values)-1)/2] }

// latency is the median and the 99th percentile of a run in us, of a mixed row for reads and writes.
func latency(r row, result *lab.Result) (p50, p99 string) {
	for _, x := range []struct {
		shown bool
		op    *lab.OpStat
	}{{r.kind() != writes, result.Read}, {r.kind() != reads, result.Write}} {
		if !x.shown {
			continue
		}
		if x.op == nil {
			x.op = &lab.OpStat{}
		}
		if p50 != "" {
			p50, p99 = p50+", ", p99+", "
		}
		p50, p99 = p50+fmt.Sprintf("%.0f", x.op.Latency.P50), p99+fmt.Sprintf("%.0f", x.op.Latency.P99)
	}
	return p50, p99
}

// report is the table in markdown.
func (b *bench) report(m *machine) string {
	var t strings.Builder
	fmt.Fprintf(&t, "%s\n\n", m)
	fmt.Fprintf(&t, "Each cell is the median of %d measurements of %s; targets take turns within a row. CPU is the "+
		"processor time of the\n", b.rounds, b.runtime)
	fmt.Fprintf(&t, "target's processes for each I/O (twinsan: both nodes together), and client that of the load "+
		"generator, which runs on the same machine. \"most\" is the rate at which both together would use all of its "+
		"processors.\n")
	fmt.Fprintf(&t, "twinsan's writes are durable on both nodes; tgt keeps one copy, durable only with --fua. \"x\" "+
		"is twinsan's rate divided by the row's. Mixed rows have the latency of reads, then that of writes.\n\n")
	if b.noPeerWhy != "" {
		fmt.Fprintf(&t, "**No peer: %s**\n\n", b.noPeerWhy)
	}
	t.WriteString("| access | depth | sessions | target | IOPS | MiB/s | p50 us | p99 us | CPU us/IO | client " +
		"| most | x |\n|---|--:|--:|---|--:|--:|--:|--:|--:|--:|--:|--:|\n")
	last := ""
	for _, c := range b.results {
		where := fmt.Sprintf("| %s | %d | %d ", c.Row, c.Depth, c.Session)
		shown := where
		if where == last {
			shown = "| | | "
		}
		last = where
		p50, p99 := latency(c.row, c.median)
		ratio := ""
		if b.cluster != nil && c.Target != ours {
			ratio = fmt.Sprintf("%.2f", c.ratio)
		}
		fmt.Fprintf(&t, "%s| %s | %.0f | %.1f | %s | %s | %.1f | %.1f | %.0f | %s |\n",
			shown, c.Target, c.median.IOPS, c.median.MiBs, p50, p99, c.median.CPU.TargetUS, c.median.CPU.GeneratorUS,
			float64(m.Cores)*1e6/max(c.median.CPU.TargetUS+c.median.CPU.GeneratorUS, 1), ratio)
	}
	fmt.Fprintf(&t, "\nRepeat: make bench. One measurement: %s\n", b.results[0].Command)
	return t.String()
}
