package lsfs

import (
	"context"
	"fmt"

	"github.com/zeebo/blake3"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
	"github.com/twinsan/twinsan/vol"
)

// TryRead fills dst from byte offset off if it needs no I/O for that: every block is a hole or in the cache. It
// returns whether it did. off and the length of dst are multiples of 512.
func (v *Volume) TryRead(off uint64, dst []byte) bool {
	if !v.tryRead(off, dst) {
		return false
	}
	v.hit(off, len(dst))
	return true
}

func (v *Volume) tryRead(off uint64, dst []byte) bool {
	s := v.s
	if s.failed.Load() != nil {
		return false
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	if v.deleting || !v.inside(off, len(dst)) {
		return false
	}
	var data []byte
	var missing uint32
	leafOf := ^uint64(0)
	found := int64(0)
	for len(dst) > 0 {
		no := off / dedup.BlockSize
		in := int(off % dedup.BlockSize)
		n := min(dedup.BlockSize-in, len(dst))
		if no>>pages.WordShift != leafOf {
			if data, _, missing, _ = s.pg.Lookup(v.mapTree, pages.WordShift, no); missing != 0 {
				return false
			}
			leafOf = no >> pages.WordShift
		}
		bid := uint64(0)
		if data != nil {
			bid = format.Word(data, int(no)&(format.WordsPerPage-1))
		}
		if bid == 0 {
			clear(dst[:n])
		} else if !s.l1.Get(bid, dst[:n], in) {
			s.stats.read.tryHits.Add(found)
			s.stats.read.tryMisses.Add(1)
			return false
		} else {
			found++
		}
		dst = dst[n:]
		off += uint64(n)
	}
	return true
}

// inside says whether n bytes at off lie in the volume or in its annex.
func (v *Volume) inside(off uint64, n int) bool {
	if size := v.size.Load() * dedup.BlockSize; off <= size && uint64(n) <= size-off {
		return true
	}
	first := off / dedup.BlockSize
	return v.holds(first, (off+uint64(n)+dedup.BlockSize-1)/dedup.BlockSize-first)
}

// Read fills dst from a byte offset; both are multiples of 512. It reads each MiB of the request at one instant: a
// write of up to 1 MiB that crosses no MiB boundary of the request is seen whole or not at all. For a block that
// cannot be read intact it returns a *CorruptError; the caller repairs the block and reads again.
func (v *Volume) Read(ctx context.Context, off uint64, dst []byte) error {
	s := v.s
	if off%512 != 0 || len(dst)%512 != 0 {
		return fmt.Errorf("read volume %d at %d+%d: %w", v.id, off, len(dst), ErrRange)
	}
	rc, err := s.leaseFor(ctx, (len(dst)+dedup.BlockSize-1)/dedup.BlockSize+1)
	if err != nil {
		return err
	}
	defer s.giveBack(rc)
	all := int64(len(dst))
	v.streams.inFlight.Add(all)
	defer v.streams.inFlight.Add(-all)
	rc.passing = v.miss(off, len(dst))
	rc.hosts.Add(1)
	defer func() {
		rc.passing = false
		rc.hosts.Add(1)
	}()
	for len(dst) > 0 {
		in := int(off % dedup.BlockSize)
		n := min(readBlocks*dedup.BlockSize-in, len(dst))
		if err := v.readStep(ctx, rc, off, dst[:n]); err != nil {
			return err
		}
		dst = dst[n:]
		off += uint64(n)
	}
	return nil
}

func (v *Volume) readStep(ctx context.Context, rc *readContext, off uint64, dst []byte) error {
	s := v.s
	rc.to, rc.ended = makeTarget(off, dst), s.flights.ended.Load()
	defer func() { rc.to = target{} }()
	err := v.resolve(ctx, rc, lookup{first: rc.to.first, count: rc.to.blocks(), have: rc.cached})
	if err != nil || len(rc.blocks) == 0 {
		return err
	}
	defer s.letGo(rc)
	return s.fetchOnce(rc, v.id)
}

// Fingerprints fills dst with the fingerprints of the blocks from start on, zero for holes.
func (v *Volume) Fingerprints(ctx context.Context, start vol.BlockNo, dst []dedup.Fingerprint) error {
	s := v.s
	rc, err := s.lease(ctx)
	if err != nil {
		return err
	}
	defer s.giveBack(rc)
	for at := 0; at < len(dst); at += readBlocks {
		n := min(readBlocks, len(dst)-at)
		clear(dst[at : at+n])
		if err := v.resolve(ctx, rc, lookup{first: uint64(start) + uint64(at), count: n, have: haveNone}); err != nil {
			return err
		}
		for i := range rc.blocks {
			dst[at+rc.blocks[i].index] = rc.blocks[i].e.Fingerprint
		}
		s.letGo(rc)
	}
	return nil
}

// ReadFingerprint returns the stored form of a block with this fingerprint, for a peer that asks for the content. Data
// lies in buf, which has 4096 bytes. The checksum is verified. If the index knows no such block, the error is
// ErrNotFound.
func (s *Store) ReadFingerprint(ctx context.Context, fp *dedup.Fingerprint, buf []byte) (dedup.Block, error) {
	rc, err := s.lease(ctx)
	if err != nil {
		return dedup.Block{}, err
	}
	defer s.giveBack(rc)
	if len(buf) < dedup.BlockSize {
		return dedup.Block{}, fmt.Errorf("read of a block into %d bytes: %w", len(buf), ErrRange)
	}
	var refs [dedup.Ways]uint64
	for _, ref := range refs[:s.index.Candidates(fp, &refs)] {
		if err := s.Failure(); err != nil {
			return dedup.Block{}, err
		}
		rc.blocks = rc.blocks[:0]
		var missing uint32
		for {
			s.mu.RLock()
			var at []byte
			var bid BID
			if bid, at, missing = s.candidate(ref, fp); at != nil {
				rc.blocks = append(rc.blocks, located{bid: bid})
				format.ParseEntry(at, &rc.blocks[0].e)
				s.segs.Hold(rc.blocks[0].e.Addr)
			}
			s.mu.RUnlock()
			if missing == 0 {
				break
			}
			if err := s.pg.Fault(missing, false); err != nil {
				return dedup.Block{}, err
			}
		}
		if len(rc.blocks) == 0 {
			continue
		}
		var b dedup.Block
		err := s.fetchAll(rc, origin{}, func(l *located, stored []byte) error {
			b, err = rc.portable(l, stored, buf)
			return err
		})
		return b, err
	}
	return dedup.Block{}, ErrNotFound
}

// Digest returns a hash over the numbers and fingerprints of all mapped blocks, including the annex. Replicas with
// equal content have equal digests. The digest describes one instant only if no operation commits meanwhile.
func (v *Volume) Digest(ctx context.Context) (d [32]byte, err error) {
	s := v.s
	h := blake3.New()
	fps := make([]dedup.Fingerprint, format.WordsPerPage)
	var rec [8 + 32]byte
	for i := uint64(0); ; {
		s.mu.RLock()
		size := v.size.Load()
		if size <= i {
			i, size = max(i, uint64(AnnexStart)), annexEnd
		}
		data, _, missing, span := s.pg.Lookup(v.mapTree, pages.WordShift, i)
		mapped, gone := data != nil, v.present(0, 0)
		s.mu.RUnlock()
		if gone != nil {
			return d, gone
		}
		if missing != 0 {
			if err := s.pg.Fault(missing, false); err != nil {
				return d, err
			}
			continue
		}
		if size <= i {
			break
		}
		if mapped {
			n := min(size-i, format.WordsPerPage)
			if err := v.Fingerprints(ctx, vol.BlockNo(i), fps[:n]); err != nil {
				return d, err
			}
			for j := range fps[:n] {
				if fps[j] == (dedup.Fingerprint{}) {
					continue
				}
				for k := range 8 {
					rec[k] = byte((i + uint64(j)) >> (8 * k))
				}
				copy(rec[8:], fps[j][:])
				_, _ = h.Write(rec[:])
			}
		}
		if i = pages.NextSpan(i, max(span, pages.WordShift)); i == ^uint64(0) {
			break
		}
	}
	copy(d[:], h.Sum(nil))
	return d, nil
}
