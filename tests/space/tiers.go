package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// tiers measures writes to a pool of flash and rotating disks, after more was written than the flash holds.
func tiers(args []string) error {
	f := flag.NewFlagSet("tiers", flag.ExitOnError)
	var t tiered
	dir := f.String("dir", "/dev/shm", "directory of the pool, far faster than its disks together")
	f.Int64Var(&t.flash, "flash-gib", 6, "size of the flash; the capacity disks together have six times as much")
	f.Int64Var(&t.disks, "disks", 4, "capacity disks")
	f.Int64Var(&t.rate, "mib", rotatingMiB, "MiB that a capacity disk transfers in a second")
	f.DurationVar(&t.length, "time", 10*time.Second, "of each measurement, and of the writes before it")
	_ = f.Parse(args)
	fmt.Println("| load | MiB/s | p99, ms | longest, ms | log on capacity | checkpoints for each GiB | garbage |")
	fmt.Println("| --- |" + strings.Repeat(" ---: |", 6))
	if err := t.withPool(*dir, t.textRows); err != nil {
		return err
	}
	return t.withPool(*dir, t.plainRows)
}

// tiered is the pool of tiers. Its volume has four times the size of the flash.
type tiered struct {
	flash, disks, rate int64
	length             time.Duration

	pool            pool
	paced           []*devicetest.Paced
	astray          atomic.Int64 // bytes of blocks that the log wrote to capacity
	load            *load
	blocks, written uint64
}

// withPool makes a pool for some rows.
func (t *tiered) withPool(parent string, rows func() error) error {
	t.paced, t.blocks, t.written = nil, uint64(4*t.flash<<30)/dedup.BlockSize, 0
	m := modelled{sizes: []int64{t.flash << 30}, classes: []disks.Class{disks.Flash}, blocks: t.blocks, model: t.disk}
	for range t.disks {
		m.sizes, m.classes = append(m.sizes, 6*t.flash<<10/t.disks<<20), append(m.classes, disks.Capacity)
	}
	return m.run(parent, &t.pool, rows)
}

// disk makes all disks rotate, except the first.
func (t *tiered) disk(n int, file device.Device) device.Device {
	if n == 0 {
		return file
	}
	paced := devicetest.Pace(file)
	t.paced = append(t.paced, paced)
	return rotating{paced, &t.astray}
}

func (t *tiered) textRows() error {
	t.load = newLoad(&t.pool, 256)
	t.load.fixed = someTexts()
	t.write(t.inOrder, t.flashIsFull)
	if err := t.row("in order, text", t.inOrder); err != nil {
		return err
	}
	return t.drain()
}

// drain measures the stored bytes that leave a capacity disk while hosts are idle.
func (t *tiered) drain() error {
	if t.disks < 2 {
		return nil
	}
	t.pace(t.rate<<20, rotation)
	if err := t.pool.DrainDevice(context.Background(), t.pool.Devices()[1].ID); err != nil {
		return err
	}
	left := func() int64 { return t.pool.Devices()[1].LiveBytes }
	began, before := time.Now(), left()
	for time.Since(began) < t.length && before/4 < left() {
		time.Sleep(rotation)
	}
	fmt.Printf("| none, and a disk is drained | %.0f | | | | | |\n",
		float64((before-left())>>20)/time.Since(began).Seconds())
	return nil
}

// plainRows writes blocks that are stored whole.
func (t *tiered) plainRows() error {
	t.load = newPlainLoad(&t.pool, 256, 1)
	t.write(t.inOrder, t.flashIsFull)
	if err := t.row("in order", t.inOrder); err != nil {
		return err
	}
	if t.write(t.inOrder, func() bool { return t.blocks <= t.written }); t.load.failed != nil {
		return t.load.failed
	}
	if err := t.chunkRow("reads in order"); err != nil {
		return err
	}
	t.load = newPlainLoad(&t.pool, 32, 1)
	rng := rand.New(rand.NewPCG(1, 1))
	random := func() uint64 { return rng.Uint64N(t.blocks) }
	if err := t.row("at random", random); err != nil {
		return err
	}
	t.write(random, func() bool { return 2*t.blocks <= t.written })
	return errors.Join(t.row("at random, after long use", random), t.hostRow("reads at random beside them", random),
		t.hostRow("reads at random alone", nil), t.chunkRow("reads in order, after long use"),
		t.tourRow("reads of a resync, after long use", 1), t.tourRow("the same, a tenth of the data", 10))
}

func (t *tiered) inOrder() uint64 { return t.written % t.blocks }

func (t *tiered) flashIsFull() bool { return t.pool.Devices()[0].FreeBytes < t.flash<<30/5 }

// write writes the blocks that next names, until done returns true.
func (t *tiered) write(next func() uint64, done func() bool) {
	t.load.lats = t.load.lats[:0]
	for !done() && t.load.failed == nil {
		for range 1024 {
			t.load.write(next(), t.written+1)
			t.written++
		}
	}
	t.load.wait()
}

// row measures writes. Only meanwhile the capacity disks are slow.
func (t *tiered) row(name string, next func() uint64) error {
	t.pace(t.rate<<20, rotation)
	defer t.pace(0, 0)
	began := time.Now()
	over := func() bool { return t.length < time.Since(began) }
	t.write(next, over)
	t.astray.Store(0)
	before, l := t.pool.Stats(), t.load
	began = time.Now()
	t.write(next, over)
	took, after, room := time.Since(began).Seconds(), t.pool.Stats(), t.pool.Room()
	mib := float64(len(l.lats)) * dedup.BlockSize / (1 << 20)
	fmt.Printf("| %s | %.0f | %.1f | %.0f | %d %% | %.0f | %d %% |\n", name, mib/took, ms(l.percentile(0.99)),
		ms(l.percentile(1)), 100*t.astray.Load()/max(after.StoredBytes-before.StoredBytes, 1),
		float64(after.Checkpoints-before.Checkpoints)/mib*1024, 100*room.Garbage/room.Size)
	return l.failed
}

func (t *tiered) pace(rate int64, turn time.Duration) {
	for _, d := range t.paced {
		d.Set(rate, turn)
		d.SetSeek(turn)
	}
}

// someTexts returns blocks that are half text and half zeros, as a node compresses them for a write.
func someTexts() []dedup.Block {
	list, plain, reducer := make([]dedup.Block, 256), make([]byte, dedup.BlockSize), dedup.NewReducer(key)
	for i := range list {
		text(plain[:dedup.BlockSize/2], uint64(i), 1)
		list[i].Encoding, list[i].Data = reducer.Encode(make([]byte, 0, dedup.EncodeRoom), plain, true)
	}
	return list
}

// rotating is a capacity disk that counts the bytes of blocks that it gets from the log.
type rotating struct {
	*devicetest.Paced
	log *atomic.Int64
}

func (d rotating) WriteAt(p []byte, off int64) error {
	if ofLog(p) {
		d.log.Add(payloadBytes(p))
	}
	return d.Paced.WriteAt(p, off)
}
