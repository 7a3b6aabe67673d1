package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twinsan/twinsan/tests/initiator"
	"github.com/twinsan/twinsan/tests/lab"
)

const thinRows = "thin"

// untilHealthy is the command that waits for all resyncs.
const untilHealthy = "status --wait healthy --timeout 30m"

// step is some commands of an administrator.
type step struct {
	row      string // empty: not measured
	commands []string
}

// thinTable measures volumes that are much larger than their own data: clones, a new volume, and that one
// after a rollback.
func (b *bench) thinTable(ctx context.Context) (string, error) {
	const clones = 300
	other := b.volume.Other()
	cloning := step{commands: []string{"snapshot create image --volume " + volumeName}}
	for i := range clones {
		cloning.commands = append(cloning.commands, fmt.Sprintf("volume clone %s@image clone-%d", volumeName, i))
	}
	cloning.commands = append(cloning.commands, untilHealthy, "demo stop "+other)
	if _, err := b.timeSteps(ctx, b.volume.Owner, cloning); err != nil {
		return "", err
	}
	config := filepath.Join(b.cluster.Node(other).Dir, "twinsan.toml")
	if _, err := b.cluster.CLI(ctx, "store", "rebuild", "--yes", "--config", config); err != nil {
		return "", err
	}
	first, err := b.timeSteps(ctx, b.volume.Owner,
		step{fmt.Sprintf("a new pool gets an image and %d clones", clones),
			[]string{"demo start " + other, untilHealthy}})
	if err != nil {
		return "", err
	}

	v, err := b.cluster.CreateVolume(ctx, "thin", "16T")
	if err != nil {
		return "", err
	}
	unmapping, err := b.timeRow(v.Owner, "a host unmaps a new volume of 16 TiB, as `mkfs` does",
		func() error { return unmapAll(ctx, b.cluster.URL(v.Owner, v.LUN), 16<<40) })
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
		step{"a node has missed the rollback of 16 TiB", []string{"demo start " + other, untilHealthy}},
		step{"", []string{"volume replica remove thin " + other + " --force --yes"}},
		step{"that volume gets a new copy", []string{"volume replica add thin " + other, untilHealthy}},
		step{"`volume check` of it", []string{"volume check thin"}})
	return fmt.Sprintf("\nThin volumes with %d MiB of data\n\n", b.sizeMiB) +
		"| | time | most RAM of the owner so far |\n|---|--:|--:|\n" + first + unmapping + second, err
}

// unmapAll unmaps a volume by one command after the other, each as long as the target allows.
func unmapAll(ctx context.Context, target string, size uint64) error {
	const sectors = 1 << 20
	r, err := dialCost(ctx, target, nil)
	if err != nil {
		return err
	}
	defer r.conn.Close()
	for lba := uint64(0); lba < size/512; lba += sectors {
		cdb, list := initiator.Unmap([2]uint64{lba, sectors})
		if err := r.do(ctx, cdb, list); err != nil {
			return err
		}
	}
	_, err = r.conn.Logout(ctx, 0) // else the session stays for a while, and a rollback is refused
	return err
}

// timeSteps returns a row for each step that is measured.
func (b *bench) timeSteps(ctx context.Context, owner string, steps ...step) (rows string, err error) {
	for _, s := range steps {
		row, err := b.timeRow(owner, s.row, func() error { return b.administer(ctx, s.commands) })
		if err != nil {
			return "", err
		}
		if s.row != "" {
			rows += row
		}
	}
	return rows, nil
}

// administer runs commands of twinsan, one after the other.
func (b *bench) administer(ctx context.Context, commands []string) error {
	for _, command := range commands {
		run := b.cluster.CLI
		if rest, found := strings.CutPrefix(command, "demo "); found {
			run, command = b.cluster.Demo, rest
		}
		if _, err := run(ctx, strings.Fields(command)...); err != nil {
			return err
		}
	}
	return nil
}

// timeRow measures work, and returns its row of the table.
func (b *bench) timeRow(owner, name string, work func() error) (string, error) {
	start := time.Now()
	if err := work(); err != nil {
		return "", err
	}
	took := time.Since(start)
	kib, err := peakRAM(b.cluster.Node(owner).PID)
	return fmt.Sprintf("| %s | %.1f s | %d MiB |\n", name, took.Seconds(), kib>>10), err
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
