package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/format"
)

// opened makes a pool with very many mapped blocks and measures how long it takes to serve after a
// kill. The store itself writes the blocks, so map, identities, directory and checkpoints are the
// real ones. Only the device drops the payload of the log, and its records too until the last part,
// whose replay is measured.
func opened(args []string) error {
	f := flag.NewFlagSet("open", flag.ExitOnError)
	dir := f.String("dir", "bin/space", "directory of the pool: metadata takes some 1.8 % of what is mapped")
	gib := f.Int64("gib", 1024, "mapped GiB")
	metadata := f.Int64("metadata", 2816, "RAM for metadata, in MiB; init chooses the default on 24 GiB of RAM")
	keep := f.Bool("keep", false, "leave the pool there")
	reuse := f.Bool("reuse", false, "only open the pool that an earlier run left")
	deleted := f.Bool("delete", false, "then delete what is mapped")
	limit := f.Duration("wait", 2*time.Minute, "how long at most for it to be given back")
	_ = f.Parse(args)
	path := filepath.Join(*dir, "open")
	if !*reuse {
		if err := madePool(path, *gib, *metadata); err != nil {
			return err
		}
	}
	if !*keep {
		defer os.Remove(path)
	}
	if err := timeOpen(path, *metadata); err != nil || !*deleted {
		return err
	}
	return timeDelete(path, *metadata, *limit)
}

// madePool makes a pool of so many mapped GiB, and kills its store shortly before a checkpoint.
func madePool(path string, gib, metadata int64) error {
	const stored = 700 // bytes of a block, so that the pool need not be much larger than it must
	blocks := uint64(gib << 30 / 4096)
	if err := makePool(path, int64(blocks)*(stored+600)*2, format.SegmentMax); err != nil {
		return err
	}
	var d forgetful
	d.bulk.Store(true)
	y, err := openSyntheticOn(lsfs.Config{
		Devices: []string{path}, MetadataRAM: metadata << 20, OpenDevice: d.open,
	}, stored)
	if err != nil {
		return err
	}
	defer func() {
		d.ended.Store(true)
		_ = y.Close() // it writes nothing any more
	}()
	v, err := y.CreateVolume(context.Background(), 1, blocks, [16]byte{1})
	if err != nil {
		return err
	}
	began, unique := time.Now(), uint64(0)
	fresh := func(uint64) uint64 { unique++; return unique }
	if err := y.fillWith(1, blocks, fresh); err != nil {
		return err
	}
	fmt.Printf("%d GiB mapped in %s: %d blocks, %d pages\n", gib, time.Since(began).Round(time.Second),
		v.MappedBlocks(), y.Stats().Pages)
	d.bulk.Store(false)
	rng := rand.New(rand.NewPCG(1, 1))
	since, longest := y.fillLog(func() { y.write(1, rng.Uint64N(blocks), 1, fresh) })
	if err := y.wait(); err != nil {
		return err
	}
	fmt.Printf("killed %d writes after a checkpoint, of %d between two\n", since, longest)
	return nil
}

// fillLog calls write until the log behind the last checkpoint is nearly as long as it gets. It returns the writes
// since that checkpoint, and the most between two.
func (y *synthetic) fillLog(write func()) (since, longest int) {
	const step = 64
	last := y.Checkpoints()
	checkpointed := func() bool {
		for range step {
			write()
		}
		since += step
		was := last
		last = y.Checkpoints()
		return last != was
	}
	// A checkpoint that was cut before the call may be followed by commits that the device dropped.
	for settled := last + 2; last < settled && y.failed.Load() == nil; since = 0 {
		checkpointed()
	}
	for rounds := 0; (rounds < 3 || since < longest*8/10) && y.failed.Load() == nil; {
		if !checkpointed() {
			continue
		}
		if rounds++; rounds > 3 {
			longest = longest * 7 / 8 // aim lower: this checkpoint came early
		}
		longest, since = max(longest, since), 0
	}
	return since, longest
}

// timeOpen opens the pool and reads something that needs only metadata: a fingerprint.
func timeOpen(path string, metadata int64) error {
	before := resident()
	began := time.Now()
	s, err := lsfs.Open(context.Background(), lsfs.Config{
		Devices: []string{path}, Key: key, MetadataRAM: metadata << 20, L1Bytes: 1 << 20, OpenDevice: openForgetting,
	})
	if err != nil {
		return err
	}
	opened := time.Since(began)
	var fp [1]dedup.Fingerprint
	if err := s.Volume(1).Fingerprints(context.Background(), 12345, fp[:]); err != nil {
		return err
	}
	served := time.Since(began)
	st := s.Stats()
	fmt.Printf("with %d MiB for metadata: open in %.2f s, first read after %.2f s, %d operations replayed, %d pages "+
		"read, %d MiB resident\n",
		metadata, opened.Seconds(), served.Seconds(), st.Ops, st.PageReads, (resident()-before)>>20)
	return s.Close()
}
