package lsfs

import (
	"context"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// ReadChosen fills dst with some of the blocks from start on in their stored form, and verifies their checksums; holes
// are dedup.Zero. They are up to 256, anywhere in the volume or all in its annex. index lists their distances from
// start in ascending order. Flash disks get all reads at once, and blocks that are stored beside each other are one
// read. Data of dst[k] lies in buf from 4096*k on.
func (v *Volume) ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block,
	buf []byte) error {
	s, n := v.s, len(index)
	if n == 0 {
		return nil
	}
	for k := range n - 1 {
		if index[k] >= index[k+1] {
			return fmt.Errorf("read of block %d after block %d: %w", index[k+1], index[k], ErrRange)
		}
	}
	if n > readBlocks || len(dst) != n || len(buf) < n*dedup.BlockSize {
		return fmt.Errorf("read of %d blocks between %d and %d: %w", n, index[0], index[n-1], ErrRange)
	}
	if n > fewBlocks {
		select {
		case s.copying <- struct{}{}:
			defer func() { <-s.copying }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	rc, err := s.leaseFor(ctx, n)
	if err != nil {
		return err
	}
	defer s.giveBack(rc)
	rc.copies = true
	defer func() { rc.copies = false }()
	first := uint64(start)
	if index[n-1]-index[0] == uint32(n-1) {
		// The blocks are adjacent: runs of uncompressed ones are read directly into buf.
		first += uint64(index[0])
		index = nil
		rc.to = makeTarget(first*dedup.BlockSize, buf[:n*dedup.BlockSize])
		defer func() { rc.to = target{} }()
	}
	place := func(distance int) int {
		if index == nil {
			return distance
		}
		k, _ := slices.BinarySearch(index, uint32(distance))
		return k
	}
	err = v.resolve(ctx, rc, lookup{first: first, count: n, index: index, have: func(i int, bid BID) bool {
		if bid == 0 {
			dst[place(i)] = dedup.Block{}
		}
		return false
	}})
	if err != nil {
		return err
	}
	return s.fetchAll(rc, origin{v.id, first}, func(l *located, stored []byte) error {
		k := place(l.index)
		if l.direct {
			dst[k] = dedup.Block{Fingerprint: l.e.Fingerprint, Sum: l.e.Sum, Encoding: l.e.Encoding,
				Data: stored[:len(stored):len(stored)]}
			return nil
		}
		dst[k], err = rc.portable(l, stored, buf[k*dedup.BlockSize:])
		return err
	})
}

// ReadChosen works like Volume.ReadChosen, with the content of the snapshot.
func (n *Snapshot) ReadChosen(ctx context.Context, start vol.BlockNo, index []uint32, dst []dedup.Block,
	buf []byte) error {
	return n.content.ReadChosen(ctx, start, index, dst, buf)
}
