package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/tests/initiator"
	"github.com/twinsan/twinsan/tests/lab"
)

// copyAbsenceRows is the name of copyAbsenceTable.
const copyAbsenceRows = "absence-copy"

// missedCopy is a row of copyAbsenceTable.
type missedCopy struct {
	name    string
	shift   uint64 // bytes
	written bool   // hosts write to the copy during the absence
	beside  bool   // hosts write to another volume during the resync
	misses  int    // the step of copySteps that the node misses, after it got the earlier ones
}

// The steps of copySteps.
const (
	theCopy = iota
	theUnmap
	theRollback
)

// awayLeast is the shortest absence in copyAbsenceTable.
const awayLeast = 5 * time.Second

// copyAbsenceTable measures how soon a node is in sync that was away while a host copied the large volume by EXTENDED
// COPY, as it does to deploy a virtual machine from a template. In the last rows the node misses the unmap of such a
// copy, or a rollback that brings the copy back.
func (b *bench) copyAbsenceTable(ctx context.Context) (string, error) {
	if err := b.setUpLarge(ctx); err != nil {
		return "", err
	}
	text := fmt.Sprintf("\nA node misses a change of %d GiB, with %s of RAM for metadata\n\n"+
		"| it misses | away | in sync after | writes/s before | p99 | writes/s meanwhile | p99 |\n"+
		"|---|--:|--:|--:|--:|--:|--:|\n", b.largeGiB, b.metadataRAM)
	for i, row := range []missedCopy{
		{name: "a copy with the offset of its source"},
		{name: "a copy that begins 1 MiB later", shift: 1 << 20},
		{name: "a copy that gets random writes to its first GiB", written: true},
		{name: "the first copy, beside hosts", beside: true},
		{name: "the second copy, beside hosts", shift: 1 << 20, beside: true},
		{name: "an unmap, beside hosts", misses: theUnmap, beside: true},
		{name: "a rollback of that unmap, beside hosts", misses: theRollback, beside: true},
	} {
		away, a, err := b.missCopy(ctx, fmt.Sprint("copy-", i), row)
		if err != nil {
			return "", fmt.Errorf("%s: %w", row.name, err)
		}
		hosts := "| | |"
		if row.beside {
			hosts = fmt.Sprintf("%.0f | %.1f ms | %.0f | %.1f ms", a.before.IOPS, a.before.Latency.P99/1000,
				a.meanwhile.IOPS, a.meanwhile.Latency.P99/1000)
		}
		line := fmt.Sprintf("| %s | %.0f s | %.1f s | %s |", row.name, away.Seconds(), a.took.Seconds(), hosts)
		b.say("%s", line)
		text += line + "\n"
	}
	return text, nil
}

// copySteps returns what happens to a copy of the large volume, in order.
func (b *bench) copySteps(ctx context.Context, from, to *lab.Volume, row missedCopy) []func() error {
	c, size := b.cluster, uint64(b.largeGiB)<<30
	target := c.URL(from.Owner, to.LUN)
	return []func() error{
		theCopy: func() error {
			err := copyUnit(ctx, c.URL(from.Owner, from.LUN), target, size, row.shift)
			if err == nil && row.written {
				_, err = randomWriters(to).during(ctx, b, from.Owner, func() error { return rest(ctx, b.runtime) })
			}
			if err == nil && row.misses == theRollback {
				_, err = c.CLI(ctx, "snapshot", "create", "copied", "--volume", to.Name)
			}
			return err
		},
		theUnmap: func() error { return unmapAll(ctx, target, size) },
		theRollback: func() error {
			_, err := c.CLI(ctx, "volume", "rollback", to.Name, "--snapshot", "copied", "--yes", "--in-use")
			return err
		},
	}
}

// randomWriters write to the first GiB of a volume.
func randomWriters(v *lab.Volume) writers {
	return writers{mib: 1 << 10, depth: 32, luns: []int{v.LUN}}
}

// missCopy makes a volume, lets a node miss a change of it, and starts that node again.
func (b *bench) missCopy(ctx context.Context, name string, row missedCopy) (away time.Duration, a returned, err error) {
	from, err := b.cluster.Volume(ctx, volumeName)
	if err != nil {
		return 0, a, err
	}
	owner, other := from.Owner, from.Other()
	to, err := b.createAt(ctx, owner, name, b.largeGiB+1)
	if err != nil {
		return 0, a, err
	}
	steps := b.copySteps(ctx, from, to, row)
	for _, step := range steps[:row.misses] {
		if err := step(); err != nil {
			return 0, a, err
		}
	}
	beside := func(f func() error) (lab.OpStat, error) { return lab.OpStat{}, f() }
	if row.beside {
		busy, err := b.createAt(ctx, owner, name+"-beside", 1)
		if err != nil {
			return 0, a, err
		}
		beside = func(f func() error) (lab.OpStat, error) { return randomWriters(busy).during(ctx, b, owner, f) }
		if a.before, err = beside(func() error { return rest(ctx, b.runtime) }); err != nil {
			return 0, a, err
		}
	}

	if err := b.demo(ctx, "kill", other); err != nil {
		return 0, a, err
	}
	killed := time.Now()
	if err := errors.Join(steps[row.misses](), rest(ctx, time.Until(killed.Add(awayLeast)))); err != nil {
		return 0, a, err
	}
	away = time.Since(killed)
	if a.meanwhile, err = beside(func() error { return b.comeBack(ctx, other, &a) }); err != nil {
		return 0, a, err
	}
	return away, a, b.cluster.CheckEqual(ctx, name)
}

// createAt makes a volume that is in sync and has the given owner.
func (b *bench) createAt(ctx context.Context, owner, name string, gib int64) (*lab.Volume, error) {
	v, err := b.cluster.CreateVolume(ctx, name, fmt.Sprintf("%dG", gib))
	if err != nil {
		return nil, err
	}
	commands := []string{untilHealthy}
	if v.Owner != owner {
		commands = append(commands, fmt.Sprintf("volume move %s --to %s", name, owner))
	}
	return v, b.administer(ctx, commands)
}

// copyUnit copies the first bytes of a unit to another one, shift bytes later, by one command of 4 MiB after the other.
func copyUnit(ctx context.Context, from, to string, size, shift uint64) error {
	const sectors = 8192
	source, err := designator(ctx, from)
	if err != nil {
		return err
	}
	destination, err := designator(ctx, to)
	if err != nil {
		return err
	}
	r, err := dialCost(ctx, to, nil)
	if err != nil {
		return err
	}
	defer r.conn.Close()
	for lba := uint64(0); lba < size/512; lba += sectors {
		cdb, list := initiator.ExtendedCopy(source, destination,
			[]initiator.Segment{{From: lba, To: lba + shift/512, Blocks: sectors}})
		if err := r.do(ctx, cdb, list); err != nil {
			return err
		}
	}
	return nil
}

// designator returns the name of a unit in copy commands.
func designator(ctx context.Context, target string) ([]byte, error) {
	r, err := dialCost(ctx, target, nil)
	if err != nil {
		return nil, err
	}
	defer r.conn.Close()
	page := make([]byte, 4096)
	res, err := r.conn.Do(ctx, &initiator.Command{LUN: r.lun, CDB: initiator.Inquiry(0x83, 4096), In: page})
	if err != nil {
		return nil, err
	}
	if !res.OK() {
		return nil, errors.New(res.String())
	}
	return initiator.NAA(page[:res.Received]), nil
}
