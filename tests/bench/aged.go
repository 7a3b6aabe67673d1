package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// agedRows is the name of agedTable.
const agedRows = "aged"

const (
	// agedBytes is the size of the volume. The disks have twice as much.
	agedBytes = 4 << 30
	// agedLittle is the least RAM for metadata that a node accepts. Its frames hold a ninth of the volume's pages, like
	// those of 2.75 GiB for 1 TiB. agedEnough holds them all.
	agedLittle, agedEnough = 16 << 20, 256 << 20
)

// agedLoads are the rows of agedTable. A pool needs a while to reach its balance under writes.
var agedLoads = []struct {
	name     string
	runtimes time.Duration // length of a measurement, in those of other rows
	args     []string
}{
	{"4K random write, 32 x 1", 4, []string{"--rw", "randwrite", "--iodepth", "32"}},
	{"4K random read, 32 x 1", 1, []string{"--rw", "randread", "--iodepth", "32"}},
	{"4K random read, 1 x 1", 1, []string{"--rw", "randread", "--iodepth", "1"}},
	{"64K random read, 16 x 1", 1, []string{"--rw", "randread", "--bs", "64k", "--iodepth", "16"}},
	{"1 MiB read in order, 8 x 1", 1, []string{"--rw", "read", "--bs", "1m", "--iodepth", "8"}},
}

// agedPool is a cluster whose volume was overwritten at random.
type agedPool struct {
	label   string
	binary  string
	ram     vol.Size
	cluster *lab.Cluster
}

// agedTable measures pools that have been in use for long: every block was overwritten, in random order, and garbage
// is at its usual bound. So the cleaner works beside the hosts, and needs the identity of each block that it meets.
func (b *bench) agedTable(ctx context.Context) (_ string, err error) {
	pools := []agedPool{
		{label: ours, binary: b.binary, ram: agedEnough},
		{label: ours, binary: b.binary, ram: agedLittle},
	}
	if b.beforeBinary != "" {
		pools = append(pools, agedPool{label: beforeLabel, binary: b.beforeBinary, ram: agedLittle})
	}
	for i := range pools {
		p := &pools[i]
		o := lab.Options{Binary: p.binary, Dir: filepath.Join(b.dir, fmt.Sprint(agedRows, i)),
			Volumes: []string{fmt.Sprintf("%s:%d", volumeName, int64(agedBytes))}}
		if p.cluster, err = b.startWith(ctx, o, 2*agedBytes, p.ram, 0); err != nil {
			return "", err
		}
		defer func() { err = errors.Join(err, p.cluster.Clean()) }()
		if err := b.age(ctx, p); err != nil {
			return "", err
		}
	}
	var t strings.Builder
	t.WriteString("\nPools that were overwritten at random; medians\n\n" +
		"| access | target | RAM for metadata | IOPS | p99 us | CPU us/IO |\n|---|---|--:|--:|--:|--:|\n")
	for _, load := range agedLoads {
		runs := make([][]*lab.Result, len(pools))
		for range b.rounds {
			for i := range pools {
				r, err := b.loadOwner(ctx, pools[i].cluster, agedBytes, append(load.args, "--ramp",
					lab.Seconds(load.runtimes*b.runtime/2), "--runtime", lab.Seconds(load.runtimes*b.runtime))...)
				if err != nil {
					return "", err
				}
				runs[i] = append(runs[i], r)
			}
		}
		for i, p := range pools {
			m := medianRun(runs[i])
			fmt.Fprintf(&t, "| %s | %s | %s | %.0f | %.0f | %.1f |\n", load.name, p.label, p.ram, m.IOPS,
				cmp.Or(m.Write, m.Read).Latency.P99, m.CPU.TargetUS)
		}
	}
	return t.String(), nil
}

// age fills the volume, and then writes each block once more, in random order.
func (b *bench) age(ctx context.Context, p *agedPool) error {
	b.say("overwriting the volume of %s with %s for metadata", p.label, p.ram)
	_, err := b.loadOwner(ctx, p.cluster, agedBytes, "--rw", "write", "--once", "--bs", "1m", "--iodepth", "8")
	if err == nil {
		_, err = b.loadOwner(ctx, p.cluster, agedBytes, "--rw", "randwrite", "--once", "--iodepth", "32")
	}
	return err
}
