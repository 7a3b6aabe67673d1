package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// full measures hosts that overwrite a nearly full pool faster than its cleaner frees space.
func full(args []string) error {
	f := flag.NewFlagSet("full", flag.ExitOnError)
	var p fullPool
	f.StringVar(&p.dir, "dir", "/dev/shm", "directory of the pool, far faster than its disks together")
	f.Float64Var(&p.percent, "fill", 97, "percent of what is usable")
	f.DurationVar(&p.length, "time", time.Minute, "of each measurement, and of the writes before it")
	_ = f.Parse(args)
	addProcessors()
	fmt.Println("| rotating disks | KiB of a write | readers | MiB/s | p99, ms | longest, ms " +
		"| written per byte stored | reads a second |")
	fmt.Println("|" + strings.Repeat(" ---: |", 8))
	for _, row := range []struct{ rotating, blocks, readers int }{{0, 64, 0}, {1, 16, 0}, {1, 16, 8}, {4, 64, 0}} {
		if err := p.withPool(row.rotating, func() error { return p.row(row.blocks, row.readers) }); err != nil {
			return err
		}
	}
	return nil
}

// fullPool has one disk of SATA flash, and may have rotating disks beside it.
type fullPool struct {
	dir     string
	percent float64
	length  time.Duration

	pool  pool
	paced []*devicetest.Paced // the flash first
}

// fullBytes is the size of all disks together. With rotating disks an eighth of it is flash.
const fullBytes = 16 << 30

func (p *fullPool) withPool(rotating int, measure func() error) error {
	p.paced = make([]*devicetest.Paced, 1+rotating)
	m := modelled{sizes: []int64{fullBytes}, classes: []disks.Class{disks.Flash},
		blocks: fullBytes / dedup.BlockSize, model: p.disk}
	for range rotating {
		m.sizes[0] = fullBytes / 8
		m.sizes, m.classes = append(m.sizes, fullBytes/8*7/int64(rotating)), append(m.classes, disks.Capacity)
	}
	return m.run(p.dir, &p.pool, measure)
}

func (p *fullPool) disk(n int, file device.Device) device.Device {
	p.paced[n] = paceExactly(file)
	return p.paced[n]
}

// row fills and ages the pool at the speed of RAM. Then it measures 32 writes in flight, each of so many blocks,
// beside so many readers.
func (p *fullPool) row(blocks, readers int) error {
	l, writes, rng := newPlainLoad(&p.pool, 32, blocks), uint64(0), rand.New(rand.NewPCG(1, 1))
	for ; 100*p.pool.fill() < p.percent && l.failed == nil && l.refused == 0; writes++ {
		l.write(writes*uint64(blocks), writes+1)
	}
	places := writes
	overwrite := func(done func() bool) {
		for l.lats = l.lats[:0]; !done() && l.failed == nil; writes++ {
			l.write(rng.Uint64N(places)*uint64(blocks), writes+1)
		}
	}
	overwrite(func() bool { return places*8/5 <= writes })
	p.paced[0].Set(flashMiB<<20, flashFlush)
	for _, d := range p.paced[1:] {
		d.Set(rotatingMiB<<20, rotation)
		d.SetSeek(rotation)
	}
	var reads atomic.Int64
	stopReads := p.readAtRandom(readers, places*uint64(blocks), &reads)
	began := time.Now()
	overwrite(func() bool { return p.length < time.Since(began) })
	began, before := time.Now(), p.pool.Stats()
	reads.Store(0)
	overwrite(func() bool { return p.length < time.Since(began) })
	after, seconds := p.pool.Stats(), time.Since(began).Seconds()
	stored := float64(after.StoredBytes - before.StoredBytes)
	fmt.Printf("| %d | %d | %d | %.0f | %.0f | %.0f | %.1f | %.0f |\n", len(p.paced)-1, 4*blocks, readers,
		stored/(1<<20)/seconds, ms(l.percentile(0.99)), ms(l.percentile(1)),
		float64(after.LogBytes-before.LogBytes)/stored, float64(reads.Load())/seconds)
	err := stopReads()
	if l.wait(); l.refused > 0 {
		return fmt.Errorf("%d writes were refused: choose a lower -fill", l.refused)
	}
	return errors.Join(l.failed, err)
}

// readAtRandom starts readers of single blocks, which count their reads until stop is called.
func (p *fullPool) readAtRandom(readers int, blocks uint64, reads *atomic.Int64) (stop func() error) {
	var stopped atomic.Bool
	var all sync.WaitGroup
	failed := make([]error, readers)
	for i := range readers {
		all.Go(func() {
			for buf := make([]byte, dedup.BlockSize); !stopped.Load() && failed[i] == nil; reads.Add(1) {
				failed[i] = p.pool.volume.Read(context.Background(), rand.Uint64N(blocks)*dedup.BlockSize, buf)
			}
		})
	}
	return func() error {
		stopped.Store(true)
		all.Wait()
		return errors.Join(failed...)
	}
}
