package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/vol"
)

// chunkRow reads the volume in its own order, 16 chunks at a time, as a backup does.
func (t *tiered) chunkRow(name string) error {
	var chunks atomic.Uint64
	index := make([]uint32, lsfs.ChunkBlocks)
	for i := range index {
		index[i] = uint32(i)
	}
	return t.readRow(name, 16, len(index), nil, func(buf []byte) error {
		start := vol.BlockNo(chunks.Add(1) * lsfs.ChunkBlocks % t.blocks)
		return t.pool.volume.ReadChosen(context.Background(), start, index, make([]dedup.Block, len(index)), buf)
	})
}

// tourRow reads one chunk in so many as a resync of scattered blocks does: in the order of the disks.
func (t *tiered) tourRow(name string, oneIn uint64) error {
	t.pace(t.rate<<20, rotation)
	order := t.pool.volume.Tour()
	if order == nil {
		return errors.New("the store finds no rotating disk")
	}
	for start := uint64(0); start < t.blocks; start += oneIn * lsfs.ChunkBlocks {
		blocks := make([]vol.BlockNo, lsfs.ChunkBlocks)
		for i := range blocks {
			blocks[i] = vol.BlockNo(start) + vol.BlockNo(i)
		}
		order.Add(blocks, order.Locate(blocks))
	}
	parts := slices.Collect(order.Take(lsfs.ChunkBlocks))
	parts = slices.DeleteFunc(parts, func(p []vol.BlockNo) bool { return len(p) < lsfs.ChunkBlocks })
	var taken atomic.Uint64
	return t.readRow(name, 16, lsfs.ChunkBlocks, nil, func(buf []byte) error {
		var index []uint32
		for _, b := range parts[taken.Add(1)%uint64(len(parts))] {
			index = append(index, uint32(b))
		}
		return t.pool.volume.ReadChosen(context.Background(), 0, index, make([]dedup.Block, len(index)), buf)
	})
}

// hostRow reads single blocks at random, one for each capacity disk at a time.
func (t *tiered) hostRow(name string, writes func() uint64) error {
	return t.readRow(name, int(t.disks), 1, writes, func(buf []byte) error {
		return t.pool.volume.Read(context.Background(), rand.Uint64N(t.blocks)*dedup.BlockSize, buf)
	})
}

// readRow measures reads of so many blocks. If writes is not nil, it names blocks that are written meanwhile.
func (t *tiered) readRow(name string, readers, blocks int, writes func() uint64, read func(buf []byte) error) error {
	if writes == nil {
		time.Sleep(t.length) // demotion and cleaning catch up
	}
	t.pace(t.rate<<20, rotation)
	defer t.pace(0, 0)
	began := time.Now()
	over := func() bool { return t.length < time.Since(began) }
	lats, failed := make([][]time.Duration, readers), make([]error, readers)
	var all sync.WaitGroup
	for i := range readers {
		all.Go(func() {
			buf := device.AlignedBuffer(blocks * dedup.BlockSize)
			defer device.FreeAligned(buf)
			for !over() && failed[i] == nil {
				asked := time.Now()
				failed[i] = read(buf)
				lats[i] = append(lats[i], time.Since(asked))
			}
		})
	}
	if writes != nil {
		t.write(writes, over)
	}
	all.Wait()
	l := load{lats: slices.Concat(lats...)}
	fmt.Printf("| %s | %.1f | %.0f | %.0f | | | |\n", name,
		float64(len(l.lats)*blocks)*dedup.BlockSize/(1<<20)/time.Since(began).Seconds(), ms(l.percentile(0.99)),
		ms(l.percentile(1)))
	return errors.Join(append(failed, t.load.failed)...)
}
