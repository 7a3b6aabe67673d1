package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/twinsan/twinsan/tests/lab"
)

// traceRows is the name of traceTable.
const traceRows = "trace"

// The events that perf counts. A context switch is a sleep, or a thread that has to give its processor up.
const (
	callEvent   = "raw_syscalls:sys_enter"
	switchEvent = "context-switches"
)

// traced is what the processes of a target did during one measurement.
type traced struct {
	*lab.Result
	events    map[string]float64
	perCommit float64 // operations at the owner; 0: it has no commits
}

// traceTable counts what durable random writes of 4 KiB make the targets do, and how much of their p99 is due to stops
// of the whole machine.
func (b *bench) traceTable(ctx context.Context) (string, error) {
	durable := func(t target) bool { return t.fills || t.label == bareLabel }
	var out strings.Builder
	out.WriteString("\n4K random writes, durable; counts of all processes of the target, for each write\n\n" +
		"| depth x sessions | target | IOPS | CPU us | writes in a commit | system calls | context switches | " +
		"p99 us | writes that met a stop | p99 us of the others |\n|--:|---|--:|--:|--:|--:|--:|--:|--:|--:|\n")
	for _, r := range allRows(b.sizeMiB << 20) {
		if r.kind() != writes || r.bs != "4k" {
			continue
		}
		targets := b.targetsThat(durable)
		runs := make([][]traced, len(targets))
		err := b.inTurns(ctx, durable, func(_, i int, t target) error {
			run, err := b.trace(ctx, r, t)
			runs[i] = append(runs[i], run)
			return err
		})
		if err != nil {
			return "", err
		}
		for i, t := range targets {
			slices.SortFunc(runs[i], func(x, y traced) int { return int(x.IOPS - y.IOPS) })
			line := fmt.Sprintf("| %d x %d | %s | %s |", r.depth, r.sessions, t.label, runs[i][b.rounds/2].cells())
			b.say("%s", line)
			out.WriteString(line + "\n")
		}
	}
	return out.String(), nil
}

func (t traced) cells() string {
	ios, commit := float64(t.IOs), ""
	if t.perCommit > 0 {
		commit = fmt.Sprintf("%.1f", t.perCommit)
	}
	return fmt.Sprintf("%.0f | %.0f | %s | %.1f | %.1f | %.0f | %.1f %% | %.0f", t.IOPS, t.CPU.TargetUS, commit,
		t.events[callEvent]/ios, t.events[switchEvent]/ios, t.Write.Latency.P99,
		100*(1-float64(t.Unstopped.IOs)/ios), t.Unstopped.P99)
}

// trace runs the load generator under perf, without a ramp: perf counts from the beginning.
func (b *bench) trace(ctx context.Context, r row, t target) (run traced, err error) {
	commits, ops, err := committed(ctx, t.metrics)
	if err != nil {
		return run, err
	}
	counts := filepath.Join(b.dir, "perf.csv")
	defer os.Remove(counts)
	args := slices.Concat([]string{"stat", "-x,", "-o", counts, "-e", callEvent + "," + switchEvent, "-p", t.pids, "--",
		b.iscsiload, "--stops", "--ramp", "0"}, b.loadFlags(r, t))
	if run.Result, err = lab.RunLoad(ctx, "perf", args...); err != nil {
		return run, fmt.Errorf("%w\n  -rows %s needs root, and perf (Debian: linux-perf)", err, traceRows)
	}
	if run.events, err = readCounts(counts); err != nil {
		return run, err
	}
	commitsNow, opsNow, err := committed(ctx, t.metrics)
	if commitsNow > commits {
		run.perCommit = (opsNow - ops) / (commitsNow - commits)
	}
	return run, err
}

// readCounts reads the output of perf stat -x, whose lines begin with count, unit and event.
func readCounts(path string) (map[string]float64, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	counts := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		if f := strings.Split(line, ","); len(f) > 2 {
			if counts[f[2]], err = strconv.ParseFloat(f[0], 64); err != nil {
				return nil, fmt.Errorf("perf has not counted %s: %s", f[2], f[0])
			}
		}
	}
	return counts, nil
}

// committed returns the commits and their operations from a node's metrics. Without a URL there are none.
func committed(ctx context.Context, url string) (commits, ops float64, err error) {
	if url == "" {
		return 0, 0, nil
	}
	err = scrape(ctx, url, map[string]*float64{
		"twinsan_log_commit_ops_count": &commits, "twinsan_log_commit_ops_sum": &ops})
	return commits, ops, err
}
