package lsfs

import (
	"github.com/twinsan/twinsan/cache"
	"github.com/twinsan/twinsan/dedup"
)

// warmMost is the length in blocks up to which a write's content may enter the cache. Longer writes are streams, which
// are seldom read back.
const warmMost = 16

// chooseWarm marks the new blocks of a batch that replace one which a host has read and the cache still holds. They are
// likely to be read too. It runs right before the batch is applied, which needs the same memory.
func (b *batch) chooseWarm(s *state) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for i := range b.fresh {
		f := &b.fresh[i]
		if f.warm || f.volume == nil {
			continue
		}
		old, _ := f.volume.bidAt(f.place)
		f.warm = old != 0 && s.l1.Wanted(uint64(old))
	}
}

// warm puts the marked blocks of an applied batch into the cache, and returns their number.
func (b *batch) warm(l1 *cache.Cache) (n int64) {
	for i := range b.fresh {
		f := &b.fresh[i]
		if !f.warm {
			continue
		}
		plain := f.Data
		if f.Encoding != dedup.Raw {
			if plain = b.plain[:]; dedup.Decode(plain, f.Encoding, f.Data) != nil {
				continue
			}
		}
		l1.PutUnread(uint64(f.bid), plain)
		n++
	}
	return n
}
