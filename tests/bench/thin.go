package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

const thinRows = "thin"

// step is some commands of an administrator.
type step struct {
	row      string // empty: not measured
	commands []string
}

// thinTable measures volumes that are much larger than their own data: clones, and a volume after a rollback.
func (b *bench) thinTable(ctx context.Context) (string, error) {
	const clones, healthy = 300, "status --wait healthy --timeout 30m"
	other := b.volume.Other()
	cloning := step{commands: []string{"snapshot create image --volume " + volumeName}}
	for i := range clones {
		cloning.commands = append(cloning.commands, fmt.Sprintf("volume clone %s@image clone-%d", volumeName, i))
	}
	cloning.commands = append(cloning.commands, healthy, "demo stop "+other)
	if _, err := b.timeSteps(ctx, b.volume.Owner, cloning); err != nil {
		return "", err
	}
	config := filepath.Join(b.cluster.Node(other).Dir, "twinsan.toml")
	if _, err := b.cluster.CLI(ctx, "store", "rebuild", "--yes", "--config", config); err != nil {
		return "", err
	}
	first, err := b.timeSteps(ctx, b.volume.Owner,
		step{fmt.Sprintf("a new pool gets an image and %d clones", clones), []string{"demo start " + other, healthy}})
	if err != nil {
		return "", err
	}

	v, err := b.cluster.CreateVolume(ctx, "thin", "16T")
	if err != nil {
		return "", err
	}
	if _, err := lab.RunLoad(ctx, b.iscsiload, "--rw", "write", "--once", "--bs", "1m", "--size",
		fmt.Sprint(b.sizeMiB<<20), b.cluster.URL(v.Owner, v.LUN)); err != nil {
		return "", err
	}
	other = v.Other()
	second, err := b.timeSteps(ctx, v.Owner,
		step{"", []string{"snapshot create before --volume thin", "demo kill " + other,
			"volume rollback thin --snapshot before --yes", "snapshot create after --volume thin"}},
		step{"a node has missed the rollback of 16 TiB", []string{"demo start " + other, healthy}},
		step{"", []string{"volume replica remove thin " + other + " --force --yes"}},
		step{"that volume gets a new copy", []string{"volume replica add thin " + other, healthy}},
		step{"`volume check` of it", []string{"volume check thin"}})
	return fmt.Sprintf("\nThin volumes with %d MiB of data\n\n", b.sizeMiB) +
		"| | time | most RAM of the owner so far |\n|---|--:|--:|\n" + first + second, err
}

// timeSteps returns a row for each step that is measured.
func (b *bench) timeSteps(ctx context.Context, owner string, steps ...step) (rows string, err error) {
	for _, s := range steps {
		start := time.Now()
		for _, command := range s.commands {
			run := b.cluster.CLI
			if rest, found := strings.CutPrefix(command, "demo "); found {
				run, command = b.cluster.Demo, rest
			}
			if _, err := run(ctx, strings.Fields(command)...); err != nil {
				return "", err
			}
		}
		took := time.Since(start)
		kib, err := peakRAM(b.cluster.Node(owner).PID)
		if err != nil {
			return "", err
		}
		if s.row != "" {
			rows += fmt.Sprintf("| %s | %.1f s | %d MiB |\n", s.row, took.Seconds(), kib>>10)
		}
	}
	return rows, nil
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
