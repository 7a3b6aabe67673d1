package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// searches measures the passes that search for duplicates: the first one, and those after random writes.
func searches(args []string) (err error) {
	f := flag.NewFlagSet("searches", flag.ExitOnError)
	dir := f.String("dir", "bin/space", "directory of the pool and of its catalogue")
	gib := f.Uint64("gib", 32, "size of the volume")
	c := overwriting{scale: 1, together: syntheticDepth, rng: rand.New(rand.NewPCG(1, 1))}
	f.Int64Var(&c.ram, "metadata", 1024, "RAM for metadata, in MiB")
	f.Int64Var(&c.count, "writes", 100_000, "overwrites between two passes; a hundredth of them before the last two")
	f.StringVar(&c.profile, "cpuprofile", "", "file for a CPU profile of the passes")
	_ = f.Parse(args)
	c.path, c.catalogue, c.blocks = filepath.Join(*dir, "searches"), filepath.Join(*dir, "catalogue"), *gib<<18
	defer os.Remove(c.path)
	defer os.RemoveAll(c.catalogue)
	y, _, err := c.open()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, y.Close()) }()
	stop, err := c.startProfile()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()
	fmt.Println("| blocks written | looked up | seconds | for each written block: CPU, us | bytes written to disk |")
	fmt.Println("| ---: | ---: | ---: | ---: | ---: |")
	err = search(y, int64(c.blocks))
	for _, n := range []int64{c.count, c.count, max(c.count/100, 1), max(c.count/100, 1)} {
		if err == nil {
			err = c.overwrite(y, n)
		}
		if err == nil {
			err = search(y, n)
		}
	}
	return err
}

// search prints the row of one pass.
func search(y *synthetic, written int64) error {
	began, cpu, bytes := time.Now(), processCPU(), processWritten()
	y.StartMerge()
	if err := y.WaitMerge(context.Background()); err != nil {
		return err
	}
	fmt.Printf("| %d | %d | %.1f | %.1f | %d |\n", written, y.Merge().Last.Looked, time.Since(began).Seconds(),
		(processCPU()-cpu).Seconds()*1e6/float64(written), (processWritten()-bytes)/written)
	return nil
}

// processWritten returns the bytes that this process has written to disks. Files in RAM do not count.
func processWritten() int64 {
	var u unix.Rusage
	if unix.Getrusage(unix.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return u.Oublock * 512
}
