package main

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// opened makes a pool with very many mapped blocks and measures how long it takes to serve after a
// kill. The store itself writes the blocks, so map, identities, directory and checkpoints are the
// real ones. Only the device drops the payload of the log, and its records too until the last part,
// whose replay is measured.
func opened(args []string) error {
	f := flag.NewFlagSet("open", flag.ExitOnError)
	dir := f.String("dir", "bin/space", "directory of the pool: metadata takes some 1.8 % of what is mapped")
	gib := f.Int64("gib", 1024, "mapped GiB")
	metadata := f.Int64("metadata", 1024, "RAM for metadata, in MiB")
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

func madePool(path string, gib, metadata int64) error {
	const stored = 700 // bytes of a block, so that the pool need not be much larger than it must
	blocks := uint64(gib << 30 / 4096)
	if err := makePool(path, int64(blocks)*(stored+600)*2, format.SegmentMax); err != nil {
		return err
	}
	var d forgetful
	d.bulk.Store(true)
	s, err := lsfs.Open(context.Background(), lsfs.Config{
		Devices: []string{path}, Key: key, MetadataBytes: metadata << 20, L1Bytes: 1 << 20, IndexBytes: 1 << 20,
		OpenDevice: d.open,
	})
	if err != nil {
		return err
	}
	v, err := s.CreateVolume(context.Background(), 1, blocks, [16]byte{1})
	if err != nil {
		return err
	}
	began := time.Now()
	const run, depth = 512, 16
	idle := make(chan *lsfs.Op, depth)
	var failed atomic.Pointer[error]
	data := make([]byte, stored)
	sum := dedup.Sum(data)
	for range depth {
		op := &lsfs.Op{Kind: lsfs.OpWrite, Volume: 1, Blocks: make([]dedup.Block, run)}
		op.Done = func(op *lsfs.Op, err error) {
			if err != nil {
				failed.CompareAndSwap(nil, &err)
			}
			idle <- op
		}
		for i := range op.Blocks {
			op.Blocks[i] = dedup.Block{Encoding: dedup.S2, Data: data, Sum: sum}
		}
		idle <- op
	}
	seq, unique := vol.Seq(0), uint64(0)
	write := func(start uint64, n int) {
		op := <-idle
		seq++
		op.ID, op.Start, op.Count, op.Blocks = vol.OpID{Epoch: 1, Seq: seq}, vol.BlockNo(start), uint32(n),
			op.Blocks[:n]
		for i := range op.Blocks {
			unique++
			binary.LittleEndian.PutUint64(op.Blocks[i].Fingerprint[:], unique*0x9e3779b97f4a7c15)
			binary.LittleEndian.PutUint64(op.Blocks[i].Fingerprint[8:], unique)
		}
		s.Append(op)
		s.Kick()
	}
	awaitWrites := func() error {
		for range depth {
			<-idle
		}
		if e := failed.Load(); e != nil {
			return *e
		}
		return nil
	}
	for at := uint64(0); at < blocks; at += run {
		write(at, run)
		if at%(1<<23) == 0 && failed.Load() != nil {
			return *failed.Load()
		}
	}
	if err := awaitWrites(); err != nil {
		return err
	}
	fmt.Printf("%d GiB mapped in %s: %d blocks, %d pages\n", gib, time.Since(began).Round(time.Second),
		v.MappedBlocks(), s.Stats().Pages)
	// Until a checkpoint was cut after the switch, the log would begin with commits that were not
	// written. Then comes the longest possible replay: up to the next checkpoint.
	d.bulk.Store(false)
	rng := rand.New(rand.NewPCG(1, 1))
	for range depth {
		op := &lsfs.Op{Kind: lsfs.OpWrite, Volume: 1, Blocks: make([]dedup.Block, 1)}
		op.Blocks[0] = dedup.Block{Encoding: dedup.S2, Data: data, Sum: sum}
		op.Done = func(op *lsfs.Op, err error) {
			if err != nil {
				failed.CompareAndSwap(nil, &err)
			}
			idle <- op
		}
		idle <- op
	}
	written := s.Stats().Checkpoints + 2
	for s.Stats().Checkpoints < written {
		for range 256 {
			write(rng.Uint64N(blocks), 1)
		}
	}
	last, since := s.Stats().Checkpoints, 0
	longest := 0
	for round := 0; round < 3; {
		for range 64 {
			write(rng.Uint64N(blocks), 1)
		}
		since += 64
		if n := s.Stats().Checkpoints; n != last {
			last, longest, since = n, max(longest, since), 0
			round++
		}
	}
	// Nearly up to the next one.
	for since < longest*8/10 {
		for range 64 {
			write(rng.Uint64N(blocks), 1)
		}
		since += 64
		if n := s.Stats().Checkpoints; n != last {
			last, longest, since = n, max(longest*7/8, since), 0
		}
	}
	err = awaitWrites()
	d.ended.Store(true)
	fmt.Printf("killed %d writes after a checkpoint, of %d between two\n", since, longest)
	_ = s.Close()
	return err
}

// timeOpen opens the pool and reads something that needs only metadata: a fingerprint.
func timeOpen(path string, metadata int64) error {
	before := resident()
	began := time.Now()
	s, err := lsfs.Open(context.Background(), lsfs.Config{
		Devices: []string{path}, Key: key, MetadataBytes: metadata << 20, L1Bytes: 1 << 20, IndexBytes: 64 << 20,
		OpenDevice: openForgetting,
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
		"read, %d MiB resident (64 MiB of index among them)\n",
		metadata, opened.Seconds(), served.Seconds(), st.Ops, st.PageReads, (resident()-before)>>20)
	return s.Close()
}
