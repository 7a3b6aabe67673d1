package main

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
)

// stripes measures writes to pools of one to eight flash disks.
func stripes(args []string) error {
	f := flag.NewFlagSet("stripes", flag.ExitOnError)
	var s striped
	f.StringVar(&s.dir, "dir", "/dev/shm", "directory of the pool, far faster than its disks together")
	f.Int64Var(&s.rate, "mib", flashMiB, "MiB that a disk transfers in a second")
	f.DurationVar(&s.flush, "flush", flashFlush, "time of a flush")
	f.DurationVar(&s.length, "time", 2*time.Second, "of each measurement, and of the writes before it")
	_ = f.Parse(args)
	addProcessors()
	fmt.Println("| disks | 1 MiB in flight | 16 MiB | 4K at random, 32 in flight | 512 | 64K at random, " +
		"after long use | its p99, ms | garbage |")
	fmt.Println("|" + strings.Repeat(" ---: |", 8))
	for _, disks := range []int64{1, 2, 4, 8} {
		fmt.Printf("| %d |", disks)
		if err := s.withPool(disks); err != nil {
			return err
		}
		fmt.Println()
	}
	return nil
}

// striped is a pool of several flash disks.
type striped struct {
	dir           string
	rate          int64
	flush, length time.Duration

	pool    pool
	paced   []*devicetest.Paced
	written uint64
}

// The size of all disks together, and the blocks of the volume: nine tenths of what they can hold.
const stripedBytes, stripedBlocks = 16 << 30, 10752 << 20 / dedup.BlockSize

func (s *striped) withPool(disks int64) error {
	s.paced, s.written = nil, 0
	sizes := slices.Repeat([]int64{stripedBytes / disks}, int(disks))
	return modelled{sizes: sizes, blocks: stripedBlocks, model: s.disk}.run(s.dir, &s.pool, s.row)
}

func (s *striped) disk(_ int, file device.Device) device.Device {
	paced := paceExactly(file)
	s.paced = append(s.paced, paced)
	return paced
}

func (s *striped) row() error {
	const part = 64 // blocks: a node cuts long writes into such parts
	rng := rand.New(rand.NewPCG(1, 1))
	inOrder := func() uint64 { return s.written % stripedBlocks }
	random := func() uint64 { return rng.Uint64N(stripedBlocks) }
	return errors.Join(s.cell(s.load(4, part), inOrder, s.length), s.cell(s.load(64, part), inOrder, s.length),
		s.cell(s.load(32, 1), random, s.length), s.cell(s.load(512, 1), random, s.length), s.aged(rng))
}

// aged prints the cells of a pool that was filled, and then overwritten at random. Hosts may write faster than the
// cleaner frees space, as long as some is free. So this measurement is longer.
func (s *striped) aged(rng *rand.Rand) error {
	const run = 16
	l, random := s.load(32, run), func() uint64 { return rng.Uint64N(stripedBlocks/run) * run }
	s.written = 0
	s.write(l, func() uint64 { return s.written }, func() bool { return stripedBlocks <= s.written })
	s.write(l, random, func() bool { return 2*stripedBlocks <= s.written })
	err := s.cell(l, random, 6*s.length)
	room := s.pool.Room()
	fmt.Printf(" %.0f | %d %% |", ms(l.percentile(0.99)), 100*room.Garbage/room.Size)
	return err
}

func (s *striped) load(depth, blocks int) *load { return newPlainLoad(&s.pool, depth, blocks) }

func (s *striped) write(l *load, next func() uint64, done func() bool) {
	for l.lats = l.lats[:0]; !done() && l.failed == nil; s.written += uint64(l.blocks) {
		l.write(next(), s.written+1)
	}
	l.wait()
}

// cell prints the MiB that a load writes in a second. Only meanwhile the disks are slow.
func (s *striped) cell(l *load, next func() uint64, length time.Duration) error {
	for _, d := range s.paced {
		d.Set(s.rate<<20, s.flush)
		defer d.Set(0, 0)
	}
	var began time.Time
	for range 2 {
		began = time.Now()
		s.write(l, next, func() bool { return length < time.Since(began) })
	}
	fmt.Printf(" %.0f |", float64(len(l.lats)*l.blocks)*dedup.BlockSize/(1<<20)/time.Since(began).Seconds())
	return l.failed
}
