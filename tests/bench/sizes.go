package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/doctor"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// sizeRows is the name of sizeTable.
const sizeRows = "sizes"

const (
	// sizeZeros is the percentage of each block that is zeros, so that a large volume fits a small disk. Blocks are
	// unique all the same, and have all their metadata.
	sizeZeros = "90"
	// sizeRuntimes is the length of a measurement, in those of other rows: it has to include several checkpoints.
	sizeRuntimes = 4
	// sizeGarbage is garbage-percent of the small disks. In bytes it is half of the usual bound of disks that could
	// hold the volume uncompressed.
	sizeGarbage = 40
)

// setUpLarge starts a cluster whose nodes have -metadata-ram, and writes its large volume as a whole.
func (b *bench) setUpLarge(ctx context.Context) (err error) {
	if b.metadataRAM == 0 {
		file := config.Default()
		file.Store.Devices, file.Store.DeviceSize = []string{""}, vol.Size(2*b.largeGiB)<<30
		b.metadataRAM = (&doctor.Machine{Config: file}).MetadataRAM()
	}
	b.cluster, err = b.startWith(ctx, lab.Options{Binary: b.binary, Dir: filepath.Join(b.dir, sizeRows),
		Volumes: []string{fmt.Sprintf("%s:%dG", volumeName, b.largeGiB)}}, max(b.largeGiB*3/8, 8)<<30, b.metadataRAM,
		sizeGarbage)
	if err != nil {
		return err
	}
	b.say("filling %d GiB", b.largeGiB)
	_, err = b.writeLarge(ctx, b.largeGiB, "--rw", "write", "--once", "--bs", "1m", "--iodepth", "8")
	return err
}

// sizeTable measures random writes of 4 KiB over a growing part of the large volume, and how long a start takes when a
// node is killed after such writes.
func (b *bench) sizeTable(ctx context.Context) (string, error) {
	if err := b.setUpLarge(ctx); err != nil {
		return "", err
	}
	sizes := []int64{1, b.largeGiB / 4, b.largeGiB}
	runs := make([][]*lab.Result, len(sizes))
	for range b.rounds {
		for i, gib := range sizes {
			r, err := b.overwriteLarge(ctx, gib, b.runtime, sizeRuntimes*b.runtime)
			if err != nil {
				return "", err
			}
			b.say("over %3d GiB: %6.0f IOPS, p99 %.0f us, %.1f us/IO", gib, r.IOPS, r.Write.Latency.P99, r.CPU.TargetUS)
			runs[i] = append(runs[i], r)
		}
	}
	var t strings.Builder
	fmt.Fprintf(&t, "\n4K random writes, 32 in flight, with %s of RAM for metadata; medians\n\n"+
		"| over GiB | IOPS | p50 us | p99 us | CPU us/IO | of the first row | portals open after a kill | longest |\n"+
		"|--:|--:|--:|--:|--:|--:|--:|--:|\n", b.metadataRAM)
	for i, gib := range sizes {
		m := medianRun(runs[i])
		var costs []float64
		for round, r := range runs[i] {
			costs = append(costs, r.CPU.TargetUS/runs[0][round].CPU.TargetUS)
		}
		starts, err := b.startsAfterKills(ctx, gib)
		if err != nil {
			return "", err
		}
		fmt.Fprintf(&t, "| %d | %.0f | %.0f | %.0f | %.1f | %.2f | %.1f s | %.1f s |\n", gib, m.IOPS,
			m.Write.Latency.P50, m.Write.Latency.P99, m.CPU.TargetUS, median(costs),
			starts[len(starts)/2].Seconds(), slices.Max(starts).Seconds())
	}
	return t.String(), nil
}

// writeLarge writes to the first gib GiB of the large volume, through its owner.
func (b *bench) writeLarge(ctx context.Context, gib int64, args ...string) (*lab.Result, error) {
	return b.loadOwner(ctx, b.cluster, gib<<30, append(args, "--compress", sizeZeros)...)
}

func (b *bench) overwriteLarge(ctx context.Context, gib int64, ramp, runtime time.Duration) (*lab.Result, error) {
	return b.writeLarge(ctx, gib, "--rw", "randwrite", "--iodepth", "32", "--ramp", lab.Seconds(ramp), "--runtime",
		lab.Seconds(runtime))
}

// startsAfterKills kills the node that does not own the volume after random writes, once in each round, and returns how
// soon its portal was open again, in ascending order. The writes last longer each time, so that the logs differ.
func (b *bench) startsAfterKills(ctx context.Context, gib int64) (took []time.Duration, err error) {
	c := b.cluster
	for _, n := range c.Nodes { // else the first starts would replay writes over another range
		if err := restart(ctx, c, n.Name); err != nil {
			return nil, err
		}
	}
	for round := range b.rounds {
		part := time.Duration(round+1) * sizeRuntimes * b.runtime / time.Duration(b.rounds)
		if _, err := b.overwriteLarge(ctx, gib, 0, part); err != nil {
			return nil, err
		}
		v, err := c.Volume(ctx, volumeName)
		if err != nil {
			return nil, err
		}
		if _, err := c.Demo(ctx, "kill", v.Other()); err != nil {
			return nil, err
		}
		open := portalOpens(ctx, c.Node(v.Other()).Portal)
		if _, err := c.Demo(ctx, "start", v.Other()); err != nil {
			return nil, err
		}
		took = append(took, <-open)
		b.say("over %3d GiB for %s: the portal is open after %.1f s", gib, part, took[round].Seconds())
		if err := c.WaitHealthy(ctx, time.Minute); err != nil {
			return nil, err
		}
	}
	slices.Sort(took)
	return took, nil
}
