package main

import (
	"context"
	"errors"
	"fmt"
	"os"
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

// sizeTable measures random writes of 4 KiB over a growing part of a volume that was written as a whole, on nodes with
// -metadata-ram.
func (b *bench) sizeTable(ctx context.Context) (_ string, err error) {
	if b.metadataRAM == 0 {
		file := config.Default()
		file.Store.Devices, file.Store.DeviceSize = []string{""}, vol.Size(2*b.largeGiB)<<30
		b.metadataRAM = (&doctor.Machine{Config: file}).MetadataRAM()
	}
	c, err := b.startLarge(ctx)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, c.Clean()) }()
	write := func(gib int64, args ...string) (*lab.Result, error) {
		v, err := c.Volume(ctx, volumeName)
		if err != nil {
			return nil, err
		}
		return lab.RunLoad(ctx, b.iscsiload, append(args, "--compress", sizeZeros, "--size", fmt.Sprint(gib<<30),
			"--pid", nodePIDs(c), c.URL(v.Owner, v.LUN))...)
	}
	b.say("filling %d GiB", b.largeGiB)
	if _, err := write(b.largeGiB, "--rw", "write", "--once", "--bs", "1m", "--iodepth", "8"); err != nil {
		return "", err
	}
	sizes := []int64{1, b.largeGiB / 4, b.largeGiB}
	runs := make([][]*lab.Result, len(sizes))
	for range b.rounds {
		for i, gib := range sizes {
			r, err := write(gib, "--rw", "randwrite", "--iodepth", "32", "--ramp", lab.Seconds(b.runtime), "--runtime",
				lab.Seconds(sizeRuntimes*b.runtime))
			if err != nil {
				return "", err
			}
			b.say("over %3d GiB: %6.0f IOPS, p99 %.0f us, %.1f us/IO", gib, r.IOPS, r.Write.Latency.P99, r.CPU.TargetUS)
			runs[i] = append(runs[i], r)
		}
	}
	var t strings.Builder
	fmt.Fprintf(&t, "\n4K random writes, 32 in flight, with %s of RAM for metadata; medians\n\n"+
		"| over GiB | IOPS | p50 us | p99 us | CPU us/IO | of the first row |\n|--:|--:|--:|--:|--:|--:|\n",
		b.metadataRAM)
	for i, gib := range sizes {
		m := medianRun(runs[i])
		var costs []float64
		for round, r := range runs[i] {
			costs = append(costs, r.CPU.TargetUS/runs[0][round].CPU.TargetUS)
		}
		slices.Sort(costs)
		fmt.Fprintf(&t, "| %d | %.0f | %.0f | %.0f | %.1f | %.2f |\n", gib, m.IOPS, m.Write.Latency.P50,
			m.Write.Latency.P99, m.CPU.TargetUS, costs[(len(costs)-1)/2])
	}
	return t.String(), nil
}

// startLarge brings up a cluster with one large volume, and with -metadata-ram in place of the little RAM of a demo.
// The caller cleans it.
func (b *bench) startLarge(ctx context.Context) (*lab.Cluster, error) {
	c, err := b.startCluster(ctx, lab.Options{Binary: b.binary, Dir: filepath.Join(b.dir, sizeRows),
		Volumes: []string{fmt.Sprintf("%s:%dG", volumeName, b.largeGiB)}}, max(b.largeGiB*3/8, 8)<<30)
	if err != nil {
		return nil, err
	}
	for _, n := range c.Nodes {
		if err = restartWith(ctx, c, n, b.metadataRAM); err != nil {
			return nil, errors.Join(err, c.Clean())
		}
	}
	return c, nil
}

// restartWith starts a node again, with so much RAM for metadata.
func restartWith(ctx context.Context, c *lab.Cluster, n lab.FileNode, ram vol.Size) error {
	path := filepath.Join(n.Dir, "twinsan.toml")
	file, err := config.Load(path)
	if err != nil {
		return err
	}
	file.Store.MetadataRAM, file.Store.Metadata, file.Store.Index = ram, 0, 0
	file.Store.GarbagePercent = sizeGarbage
	text, err := file.TOML()
	if err != nil {
		return err
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		return err
	}
	for _, verb := range []string{"stop", "start"} {
		if _, err := c.Demo(ctx, verb, n.Name); err != nil {
			return err
		}
	}
	return c.WaitHealthy(ctx, time.Minute)
}
