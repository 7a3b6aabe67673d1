package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/vol"
)

// snapshots measures the cost of a snapshot for later writes: the first write to each leaf of the
// map copies the leaf.
func snapshots(args []string) error {
	f := flag.NewFlagSet("snapshots", flag.ExitOnError)
	dir := f.String("dir", "bin/space", "directory of the pool, on the disk to measure")
	gib := f.Int64("gib", 32, "unique data, GiB, with 1 GiB of RAM for metadata per TiB")
	age := f.Duration("age", time.Minute, "of overwriting before the first snapshot")
	each := f.Duration("time", 5*time.Second, "of each measurement")
	rounds := f.Int("rounds", 4, "snapshots; from the third on the oldest is deleted")
	_ = f.Parse(args)
	path := filepath.Join(*dir, "snapshots")
	blocks := uint64(*gib) << 18
	y, err := makeSynthetic(path, blocks*2, lsfs.Config{MetadataRAM: *gib << 20})
	if err != nil {
		return err
	}
	defer os.Remove(path)
	defer y.Close()
	ctx := context.Background()
	if _, err := y.CreateVolume(ctx, 1, blocks, [16]byte{1}); err != nil {
		return err
	}
	if err := y.fillWith(1, blocks, func(block uint64) uint64 { return block }); err != nil {
		return err
	}
	rng, version := rand.New(rand.NewPCG(1, 1)), uint64(1)<<62
	row := func(what string, length time.Duration) error {
		p, err := y.measure(length, func() int {
			for range 64 {
				version++
				y.write(1, hotPlace(rng, blocks), 1, func(uint64) uint64 { return version })
			}
			return 64
		})
		if err == nil {
			fmt.Printf("| %s | %.0f | %.1f | %.1f | %.0f |\n", what, p.perSecond, p.reads, p.writes, ms(p.worst))
		}
		return err
	}
	fmt.Printf("%d GiB, overwritten in blocks of 4 KiB, 90 %% of them in a twentieth of it\n", *gib)
	fmt.Println("| | writes/s | pages read for each | written | longest write, ms |")
	fmt.Println("| --- | ---: | ---: | ---: | ---: |")
	if err := row(fmt.Sprintf("the first %v", *age), *age); err != nil {
		return err
	}
	if err := row("then", *each); err != nil {
		return err
	}
	for n := range *rounds {
		if err := y.snapshot(1, vol.ID(n+2)); err != nil {
			return err
		}
		if n >= 2 {
			if err := y.DeleteSnapshot(ctx, vol.ID(n)); err != nil {
				return err
			}
		}
		for _, when := range []string{"right after snapshot %d", "then, after snapshot %d",
			"later, after snapshot %d"} {
			if err := row(fmt.Sprintf(when, n+1), *each); err != nil {
				return err
			}
		}
	}
	return nil
}
