package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

const thinRows = "thin"

// thinTable measures a large volume with little data after a rollback, which changes every chunk.
func (b *bench) thinTable(ctx context.Context) (string, error) {
	const name, size = "thin", "16T"
	v, err := b.cluster.CreateVolume(ctx, name, size)
	if err != nil {
		return "", err
	}
	if _, err := lab.RunLoad(ctx, b.iscsiload, "--rw", "write", "--once", "--bs", "1m", "--size",
		fmt.Sprint(b.sizeMiB<<20), b.cluster.URL(v.Owner, v.LUN)); err != nil {
		return "", err
	}
	const healthy = "status --wait healthy --timeout 30m"
	var t strings.Builder
	fmt.Fprintf(&t, "\nA volume of %s with %d MiB of data and two snapshots, after a rollback\n\n"+
		"| | time | most RAM of the owner so far |\n|---|--:|--:|\n", size, b.sizeMiB)
	for _, step := range []struct {
		row      string // empty: not measured
		commands []string
	}{
		{"", []string{"snapshot create before --volume thin", "demo kill " + v.Other(),
			"volume rollback thin --snapshot before --yes", "snapshot create after --volume thin"}},
		{"a node that missed the rollback comes in sync", []string{"demo start " + v.Other(), healthy}},
		{"", []string{"volume replica remove thin " + v.Other() + " --force --yes"}},
		{"a new copy comes in sync", []string{"volume replica add thin " + v.Other(), healthy}},
		{"`volume check`", []string{"volume check thin"}},
	} {
		start := time.Now()
		for _, command := range step.commands {
			run := b.cluster.CLI
			if rest, found := strings.CutPrefix(command, "demo "); found {
				run, command = b.cluster.Demo, rest
			}
			if _, err := run(ctx, strings.Fields(command)...); err != nil {
				return "", err
			}
		}
		took := time.Since(start)
		kib, err := peakRAM(b.cluster.Node(v.Owner).PID)
		if err != nil {
			return "", err
		}
		if step.row != "" {
			fmt.Fprintf(&t, "| %s | %.1f s | %d MiB |\n", step.row, took.Seconds(), kib>>10)
		}
	}
	return t.String(), nil
}

// peakRAM returns the most RAM that a process has had.
func peakRAM(pid int) (kib int64, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err == nil {
		_, rest, _ := strings.Cut(string(text), "VmHWM:")
		_, err = fmt.Sscan(rest, &kib)
	}
	return kib, err
}
