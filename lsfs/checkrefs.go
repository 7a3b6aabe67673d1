package lsfs

import (
	"context"

	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/lsfs/pages"
)

// checkWindow is the least number of identities whose references are counted in one walk of the maps: 64 MiB of
// counters. In a large pool they take as much for each TiB of blocks.
const checkWindow = 16 << 20

// identities compares the references of all identities with the maps, one window after the other.
func (k *checker) identities(ctx context.Context) error {
	limit := windowPages(k.core.identityPageCount(), k.least)
	for low := uint64(0); low != lastSlot; {
		w := k.core.identityWindow(low, limit, 1)
		refs, err := k.references(ctx, w)
		if err != nil {
			return err
		}
		err = k.walk(ctx, k.st.identities, pages.EntryShift, "identities", low == 0,
			func(first uint64, _ uint32, page []byte) {
				n, ok := w.number(first)
				for i := 0; ok && i < format.EntriesPerPage; i++ {
					k.identity(first+uint64(i), format.EntryAt(page, i), refs[n+uint64(i)])
					refs[n+uint64(i)] = 0
				}
			})
		if err != nil {
			return err
		}
		for n, count := range refs {
			if count != 0 {
				k.r.add("identity %d has no entry but %d map entries name it", w.slot(uint64(n)), count)
			}
		}
		low = w.end
	}
	if k.prover != nil {
		k.proveBlocks()
	}
	return nil
}

// references counts the references to the slots of a window, by their numbers.
func (k *checker) references(ctx context.Context, w *slotWindow) ([]uint32, error) {
	refs := make([]uint32, w.slots())
	clear(k.seen)
	slots := w.cursor()
	return refs, k.maps(ctx, false, func(_ uint64, leaf uint32, page []byte) {
		k.withoutElder(leaf, page)
		for i := range format.WordsPerPage {
			slot := BID(format.Word(page, i)).slot()
			if slot == 0 || !w.spans(slot) {
				continue
			}
			switch n, ok := slots.number(slot); {
			case slot == uint64(unknownBlock):
				k.r.add("page %d maps a block of which nothing is known any more", leaf)
			case slot >= uint64(k.st.end):
				k.r.add("page %d maps identity %d, which was never made", leaf, slot)
			case !ok:
				k.r.add("page %d maps identity %d, which has no entry", leaf, slot)
			default:
				refs[n]++
			}
		}
	})
}

// identity checks the entry of a slot that so many map entries name.
func (k *checker) identity(slot uint64, entry []byte, named uint32) {
	var e format.Entry
	format.ParseEntry(entry, &e)
	switch {
	case e.Addr == 0 && named != 0:
		k.r.add("identity %d is dead but %d map entries name it", slot, named)
		return
	case e.Addr == 0:
		return
	case e.Refs != named:
		k.r.counter("identity %d counts %d references, %d map entries name it", slot, e.Refs, named)
	case named == 0 && !k.st.dormant[slot]:
		k.r.counter("identity %d has neither references nor pins", slot)
	}
	k.r.Identities++
	if !k.st.segs.Valid(e.Addr, uint32(e.Len)) || !storedOK(&e) {
		k.r.add("identity %d stands at %x with %d bytes of encoding %d, index %d", slot, uint64(e.Addr), e.Len,
			e.Encoding, e.Index)
		return
	}
	k.live[e.Addr.Segment()] += e.Share()
	if k.buried(e.Addr, e.Len) {
		k.r.add("identity %d is alive, but its bytes at %x count as dead", slot, uint64(e.Addr))
	}
	if k.prover == nil {
		return
	}
	if k.list = append(k.list, suspect{bid: makeBID(slot, e.Generation), e: e}); len(k.list) == cap(k.list) {
		k.proveBlocks()
	}
}
