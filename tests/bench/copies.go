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

// copyAbsenceTable measures how soon a node is in sync that was away while a host copied the large volume by EXTENDED
// COPY, as it does to deploy a virtual machine from a template.
func (b *bench) copyAbsenceTable(ctx context.Context) (string, error) {
	if err := b.setUpLarge(ctx); err != nil {
		return "", err
	}
	text := fmt.Sprintf("\nA node misses an EXTENDED COPY of %d GiB, with %s of RAM for metadata\n\n"+
		"| the copy | away | in sync after |\n|---|--:|--:|\n", b.largeGiB, b.metadataRAM)
	for i, row := range []struct {
		name    string
		shift   uint64 // bytes
		written bool
	}{
		{"has the offset of its source", 0, false},
		{"begins 1 MiB later", 1 << 20, false},
		{"gets random writes to its first GiB", 0, true},
	} {
		away, took, err := b.missCopy(ctx, fmt.Sprint("copy-", i), row.shift, row.written)
		if err != nil {
			return "", fmt.Errorf("a copy that %s: %w", row.name, err)
		}
		b.say("a copy that %s: in sync after %.1f s", row.name, took.Seconds())
		text += fmt.Sprintf("| %s | %.0f s | %.1f s |\n", row.name, away.Seconds(), took.Seconds())
	}
	return text, nil
}

// missCopy makes a volume, kills a node, copies the large volume to the new one, and starts the node again.
func (b *bench) missCopy(ctx context.Context, name string, shift uint64, written bool) (away, took time.Duration,
	err error) {
	c := b.cluster
	from, err := c.Volume(ctx, volumeName)
	if err != nil {
		return 0, 0, err
	}
	to, err := c.CreateVolume(ctx, name, fmt.Sprintf("%dG", b.largeGiB+1))
	if err != nil {
		return 0, 0, err
	}
	commands := []string{untilHealthy}
	if to.Owner != from.Owner {
		commands = append(commands, fmt.Sprintf("volume move %s --to %s", name, from.Owner))
	}
	if err := b.administer(ctx, append(commands, "demo kill "+from.Other())); err != nil {
		return 0, 0, err
	}
	killed, target := time.Now(), c.URL(from.Owner, to.LUN)
	if err := copyUnit(ctx, c.URL(from.Owner, from.LUN), target, uint64(b.largeGiB)<<30, shift); err != nil {
		return 0, 0, err
	}
	if written {
		if _, err := lab.RunLoad(ctx, b.iscsiload, "--rw", "randwrite", "--iodepth", "32", "--runtime",
			lab.Seconds(b.runtime), "--size", fmt.Sprint(1<<30), target); err != nil {
			return 0, 0, err
		}
	}
	start := time.Now()
	if err := b.administer(ctx, []string{"demo start " + from.Other(), untilHealthy}); err != nil {
		return 0, 0, err
	}
	return start.Sub(killed), time.Since(start), c.CheckEqual(ctx, name)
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
