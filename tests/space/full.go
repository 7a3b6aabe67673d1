package main

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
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
	fmt.Println("| rotating disks | KiB of a write | MiB/s | p99, ms | longest, ms | written per byte stored |")
	fmt.Println("|" + strings.Repeat(" ---: |", 6))
	for _, row := range []struct{ rotating, blocks int }{{0, 64}, {1, 16}, {4, 64}} {
		if err := p.withPool(row.rotating, func() error { return p.row(row.blocks) }); err != nil {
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

// row fills and ages the pool at the speed of RAM. Then it measures 32 writes in flight, each of so many blocks.
func (p *fullPool) row(blocks int) error {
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
	began := time.Now()
	overwrite(func() bool { return p.length < time.Since(began) })
	began, before := time.Now(), p.pool.Stats()
	overwrite(func() bool { return p.length < time.Since(began) })
	after := p.pool.Stats()
	stored := float64(after.StoredBytes - before.StoredBytes)
	fmt.Printf("| %d | %d | %.0f | %.0f | %.0f | %.1f |\n", len(p.paced)-1, 4*blocks,
		stored/(1<<20)/time.Since(began).Seconds(), ms(l.percentile(0.99)), ms(l.percentile(1)),
		float64(after.LogBytes-before.LogBytes)/stored)
	if l.wait(); l.refused > 0 {
		return fmt.Errorf("%d writes were refused: choose a lower -fill", l.refused)
	}
	return l.failed
}
