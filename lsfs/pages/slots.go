package pages

import (
	"math/bits"

	"github.com/twinsan/twinsan/lsfs/format"
)

// Slots sums up an identity page in RAM. Each overwrite looks for a free slot, and would otherwise read all 64 cache
// lines of the page.
type Slots struct {
	Live   uint64 // bit i: entry i is not dead
	Newest uint16 // no entry has a higher generation, not even a dead one
}

// SlotsOf sums up the content of an identity page.
func SlotsOf(content []byte) (s Slots) {
	for i := range format.EntriesPerPage {
		s.set(i, format.EntryAt(content, i))
	}
	return s
}

// set notes the content of entry i.
func (s *Slots) set(i int, entry []byte) {
	s.Newest = max(s.Newest, format.EntryGeneration(entry))
	if s.Live &^= 1 << i; format.EntryAddr(entry) != 0 {
		s.Live |= 1 << i
	}
}

// Describe says whether the summary holds for the content of a page.
func (s Slots) Describe(content []byte) bool {
	is := SlotsOf(content)
	return s.Live == is.Live && is.Newest <= s.Newest
}

// Count is the number of live entries.
func (s Slots) Count() uint16 { return uint16(bits.OnesCount64(s.Live)) }
