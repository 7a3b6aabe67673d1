package lsfs

import (
	"context"
	"errors"
	"fmt"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// Repair replaces a damaged block by an intact copy from another replica, for all volumes that share the block. The
// copy is durable on return. Repair does nothing if the volume has other content there by now (another fingerprint).
// Without room it puts the content into the cache, so that reads find it there, and returns ErrNoSpace.
func (v *Volume) Repair(ctx context.Context, no vol.BlockNo, b dedup.Block) error {
	s := v.s
	var plain [dedup.BlockSize]byte
	if err := decodeCopy(plain[:], &b, &b.Fingerprint, dedup.NewReducer(s.cfg.Key)); err != nil {
		return fmt.Errorf("repair volume %d block %d: %w: %w", v.id, no, ErrInvalidOp, err)
	}
	l, err := v.locate(no, nil)
	if err != nil || l.bid == 0 || l.e.Fingerprint != b.Fingerprint {
		return err
	}
	if err = s.replaceDamaged(intactCopy{l.bid, l.e.Addr, b}); errors.Is(err, errNoRoom) {
		s.l1.Put(uint64(l.bid), plain[:])
		return fmt.Errorf("repair volume %d block %d: %w", v.id, no, ErrNoSpace)
	}
	return err
}

// decodeCopy decodes a copy of a block into plain, and checks that this content has the fingerprint.
//
// CHECKED: wherever a copy comes from, it replaces only a block with its content.
func decodeCopy(plain []byte, b *dedup.Block, fp *dedup.Fingerprint, red *dedup.Reducer) error {
	if err := dedup.Verify(b); err != nil || len(b.Data) == 0 || dedup.IsLost(b.Encoding, len(b.Data)) {
		return fmt.Errorf("the copy of the block: %w", errors.Join(errChecksum, err))
	}
	if err := decodeProven(plain, b.Encoding, b.Data, fp, red); err != nil {
		return fmt.Errorf("the copy of the block: %w", err)
	}
	return nil
}

// intactCopy is the content for a block that is damaged at an address.
type intactCopy struct {
	bid BID
	at  format.Addr
	dedup.Block
}

// replaceDamaged stores intact copies of blocks, and puts the blocks back into the index: new writes may refer to them
// again.
func (s *Store) replaceDamaged(list ...intactCopy) error {
	moves := make([]move, len(list))
	for i, c := range list {
		moves[i] = move{bid: c.bid, old: c.at, sum: c.Sum, enc: c.Encoding, data: c.Data}
	}
	if err := s.post(&task{kind: taskMove, moves: moves}); err != nil {
		return err
	}
	for i := range list {
		s.index.Insert(&list[i].Fingerprint, list[i].bid.slot())
		s.l1.Remove(uint64(list[i].bid)) // a read may have taken wrong bytes for right, by their checksum
	}
	s.stats.damage.repairs.Add(int64(len(list)))
	return nil
}
