package lsfs

import (
	"context"
	"errors"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/vol"
)

// RepairChosen repairs the blocks start+index[k] after a read of them has failed. Every block that is not in the cache
// gets a copy from donor. RepairChosen returns the number of replaced blocks.
// It does not read the blocks to tell the damaged ones: a device may take seconds to refuse each, and serves nobody
// meanwhile. Copies for which there is no room go into the cache. Blocks without a copy stay as they are.
func (v *Volume) RepairChosen(ctx context.Context, start vol.BlockNo, index []uint32, donor Donor) (replaced int,
	err error) {
	s := v.s
	var unread placeList
	for _, i := range index {
		no := start + vol.BlockNo(i)
		l, err := v.locate(no, nil)
		if err != nil {
			return 0, err
		}
		if l.bid != 0 && !s.l1.Contains(uint64(l.bid)) {
			unread.add(l, Place{v.id, no, 1})
		}
	}
	k := newRepairer(s, donor)
	list, plain := unread.take(), make([]byte, dedup.BlockSize)
	k.replace(ctx, list)
	for i := range list {
		if r := &list[i]; r.err == nil {
			replaced++
		} else if errors.Is(r.err, errNoRoom) && dedup.Decode(plain, r.copy.Encoding, r.copy.Data) == nil {
			s.l1.Put(uint64(r.bid), plain)
		}
	}
	return replaced, s.Failure()
}
