package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// capacityRows is the name of capacityTable.
const capacityRows = "capacity"

// The sizes of the volume, and of the small and the large disks.
const capacityVolume, capacitySmall, capacityLarge = 1 << 30, 64 << 30, 64 << 40

// sizedPool is a cluster with disks of some size.
type sizedPool struct {
	label, binary string
	bytes         int64
	cluster       *lab.Cluster
}

// capacityTable measures the same random writes on small disks and on huge ones. A node must not make hosts wait while
// it looks at all segments.
func (b *bench) capacityTable(ctx context.Context) (_ string, err error) {
	if b.device != "" {
		return "", errors.New("these rows need sparse files: leave out -device")
	}
	pools := []sizedPool{{ours, b.binary, capacitySmall, nil}, {ours, b.binary, capacityLarge, nil}}
	if b.beforeBinary != "" {
		pools = append(pools, sizedPool{beforeLabel, b.beforeBinary, capacityLarge, nil})
	}
	for i := range pools {
		p := &pools[i]
		o := lab.Options{Binary: p.binary, Dir: filepath.Join(b.dir, fmt.Sprint(capacityRows, i)),
			Volumes: []string{fmt.Sprintf("%s:%d", volumeName, capacityVolume)}}
		if p.cluster, err = b.startCluster(ctx, o, p.bytes); err != nil {
			return "", fmt.Errorf("disks of %s (ext4 has no files above 16 TiB; try -dir /dev/shm/bench): %w",
				vol.Size(p.bytes), err)
		}
		defer func() { err = errors.Join(err, p.cluster.Clean()) }()
	}
	var t strings.Builder
	t.WriteString("\n4K random writes by the size of the disks; medians\n\n" +
		"| depth | target | disks | IOPS | CPU us/IO | p99 us | p99.9 us | longest us |\n" +
		"|--:|---|--:|--:|--:|--:|--:|--:|\n")
	for _, depth := range []string{"1", "32"} {
		if err := b.capacityAt(ctx, &t, pools, depth); err != nil {
			return "", err
		}
	}
	return t.String(), nil
}

// capacityAt adds the rows of one depth. Each column has its own median.
func (b *bench) capacityAt(ctx context.Context, t *strings.Builder, pools []sizedPool, depth string) error {
	columns := make([][5][]float64, len(pools))
	for range b.rounds {
		for i, p := range pools {
			r, err := b.loadOwner(ctx, p.cluster, capacityVolume, "--rw", "randwrite", "--iodepth", depth,
				"--compress", sizeZeros, "--runtime", lab.Seconds(b.runtime))
			if err != nil {
				return err
			}
			took := &r.Write.Latency
			for k, x := range []float64{r.IOPS, r.CPU.TargetUS, took.P99, took.P999, took.Max} {
				columns[i][k] = append(columns[i][k], x)
			}
		}
	}
	for i, p := range pools {
		fmt.Fprintf(t, "| %s | %s | %s |", depth, p.label, vol.Size(p.bytes))
		for _, column := range columns[i] {
			fmt.Fprintf(t, " %.0f |", median(column))
		}
		t.WriteString("\n")
	}
	return nil
}
