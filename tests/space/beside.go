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

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
)

// beside measures random writes while the store does other work on all of its metadata.
func beside(args []string) (err error) {
	f := flag.NewFlagSet("beside", flag.ExitOnError)
	dir := f.String("dir", "bin/space", "directory of the pool: metadata takes some 5 % of the volume")
	gib := f.Uint64("gib", 128, "size of the volume")
	b := busyPool{overwriting: overwriting{scale: 1, together: syntheticDepth, rng: rand.New(rand.NewPCG(1, 1))}}
	f.Int64Var(&b.ram, "metadata", 4096, "RAM for metadata, in MiB")
	f.DurationVar(&b.limit, "time", 10*time.Second, "of each measurement, unless the work ends earlier")
	_ = f.Parse(args)
	b.path, b.catalogue, b.blocks = filepath.Join(*dir, "beside"), filepath.Join(*dir, "catalogue"), *gib<<18
	defer os.Remove(b.path)
	defer os.RemoveAll(b.catalogue)
	if b.store, b.disk, err = b.open(); err != nil {
		return err
	}
	fmt.Println("| beside | measured for, s | writes/s | longest write, ms |\n| --- | ---: | ---: | ---: |")
	for _, row := range []func() error{b.alone, b.explaining, b.merging, b.scrubbing, b.alone} {
		if err == nil {
			err = row()
		}
	}
	if err = errors.Join(err, b.store.Close()); err != nil {
		return err
	}
	return b.restarted()
}

// busyPool is the pool of beside.
type busyPool struct {
	overwriting
	store *synthetic
	disk  *sparse
	limit time.Duration
}

// row overwrites while going returns true, up to the limit of time.
func (b *busyPool) row(name string, going func() bool) error {
	const step = 16 * syntheticDepth
	b.store.longest()
	began, n := time.Now(), 0.0
	for ; going() && time.Since(began) < b.limit; n += step {
		if err := b.overwrite(b.store, step); err != nil {
			return err
		}
	}
	took := time.Since(began).Seconds()
	fmt.Printf("| %s | %.1f | %.0f | %.0f |\n", name, took, n/took, ms(b.store.longest()))
	return nil
}

func always() bool { return true }

func (b *busyPool) alone() error { return b.row("nothing", always) }

func (b *busyPool) explaining() error {
	done := make(chan error, 1)
	go func() {
		_, err := b.store.Explain(context.Background(), false, nil)
		done <- err
	}()
	err := b.row("`pool explain`", func() bool { return len(done) == 0 })
	return errors.Join(err, <-done)
}

func (b *busyPool) merging() error {
	b.store.StartMerge()
	defer b.store.StopMerge()
	return b.row("the search for duplicates", func() bool { return b.store.Merge().Running })
}

// scrubbing stops the scrub when it comes to the blocks: they do not fit their fingerprints.
func (b *busyPool) scrubbing() error {
	counts := func() bool { return b.store.Scrub().Phase == lsfs.ScrubReferences }
	b.store.StartScrub(true)
	defer b.store.StopScrub()
	for b.store.Scrub().Running && !counts() {
		time.Sleep(time.Millisecond)
	}
	return b.row("a scrub that counts references", counts)
}

func (b *busyPool) restarted() error {
	again, err := openSyntheticOn(b.config(b.disk), dedup.BlockSize)
	if err != nil {
		return err
	}
	again.seqs, again.commit = b.store.seqs, b.together
	b.store = again
	return errors.Join(b.row("reading all pages after a start", always), again.Close())
}
