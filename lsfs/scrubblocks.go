package lsfs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// blockScrub reads every stored block, and replaces a damaged one by an intact copy: from RAM, from an equal block of
// this pool, or from another replica. It is for one goroutine.
type blockScrub struct {
	core  blockStore
	pass  *scrubPass
	segs  *disks.Segments
	news  news
	donor atomic.Pointer[Donor]
	lost  *lostList

	key     dedup.Key
	prover  *prover // made at first use
	list    []suspect
	unfixed []suspect // damaged blocks without an intact copy so far
}

// blockStore is what a scrub of blocks needs of the store.
type blockStore interface {
	entriesAt(i uint64, f func(page []byte, next uint64)) (next uint64, lost uint32, err error)
	entriesEnd() uint64
	entry(b BID, e *format.Entry, f func()) (alive bool, err error)
	blockAt(v vol.ID, no vol.BlockNo) (l suspect, err error)
	eachMapLeaf(ctx context.Context, throttle readThrottle,
		f func(v vol.ID, first uint64, leaf uint32, data []byte)) error
	cachedBlock(b BID, block []byte) bool
	ReadFingerprint(ctx context.Context, fp *dedup.Fingerprint, buf []byte) (dedup.Block, error)
	replaceDamaged(b BID, at format.Addr, by *dedup.Block) error
	markDamaged(l *suspect) error
	moveBlocks(moves []move) error
	report(e *CorruptError) error
}

// open returns the prover, and makes it at first use.
func (k *blockScrub) open() *prover {
	if k.prover == nil {
		k.prover = newProver(k.segs, k.key, k.news.Logger)
	}
	return k.prover
}

func (k *blockScrub) close() {
	if k.prover != nil {
		k.prover.close()
		k.prover = nil
	}
}

// blocks reads every stored block, in the order of identities, which is nearly that of the log.
func (k *blockScrub) blocks(ctx context.Context) error {
	for i := k.pass.next(); i != lastSlot; {
		k.list = k.list[:0]
		var unread error
		for bytes := 0; bytes < proverBytes && i != lastSlot && unread == nil; {
			// An unreadable page, with its 64 identities, counts in the phase for pages. There may be many of them: the
			// pass can be stopped at each.
			i, _, unread = k.core.entriesAt(i, func(page []byte, _ uint64) { bytes += k.hold(BID(i), page) })
		}
		start := time.Now()
		n := k.prove(ctx, k.list)
		for j := range k.list {
			if l := &k.list[j]; !l.nowhere {
				k.segs.LetGo(l.e.Addr)
			}
		}
		if err := k.storeWell(ctx, k.list); err != nil {
			return err
		}
		k.pass.note(func(r *ScrubResult) { r.Blocks += uint64(len(k.list)) })
		if err := k.pass.throttle(ctx, n, time.Since(start)); err != nil {
			return err
		}
		end := k.core.entriesEnd()
		k.pass.at(min(i, roundUpTo(end, format.EntriesPerPage)), end, doneReferences, doneBlocks)
	}
	return nil
}

// begin forgets the damaged blocks of the pass before.
func (k *blockScrub) begin() { k.unfixed = k.unfixed[:0] }

// hold lists the blocks of a page of identities and holds their segments. It returns their stored bytes. The caller has
// Store.mu.
func (k *blockScrub) hold(first BID, page []byte) (bytes int) {
	for n := 0; page != nil && n < format.EntriesPerPage; n++ {
		e := format.EntryAt(page, n)
		if format.EntryAddr(e) == 0 {
			continue
		}
		k.list = append(k.list, suspect{bid: identityAt(first, n, e)})
		l := &k.list[len(k.list)-1]
		format.ParseEntry(e, &l.e)
		if l.nowhere = !k.segs.Valid(l.e.Addr, uint32(l.e.Len)) || l.e.Len == 0; l.nowhere {
			continue
		}
		k.segs.Hold(l.e.Addr)
		if n := len(k.list); n < 2 || !sameGroup(&l.e, &k.list[n-2].e) {
			bytes += int(l.e.Len)
		}
	}
	return bytes
}

// prove reads blocks whose segments are held, and repairs the damaged ones. It returns the bytes that it read.
func (k *blockScrub) prove(ctx context.Context, list []suspect) int {
	return k.open().prove(list, func(l *suspect, found uint32, why error) {
		l.wrong = true
		k.mend(ctx, l, found, why)
	})
}

// storeWell stores again those blocks that are marked as damaged but were read intact: that removes the mark.
func (k *blockScrub) storeWell(ctx context.Context, list []suspect) error {
	list = slices.DeleteFunc(list, func(l suspect) bool { return l.wrong || !l.e.Damaged })
	if err := k.move(ctx, list); !errors.Is(err, errNoRoom) {
		return err
	}
	return nil // the next pass does it
}

// mend replaces a damaged block by an intact copy, or else remembers it for the end of the pass. found is the checksum
// of the stored bytes.
func (k *blockScrub) mend(ctx context.Context, l *suspect, found uint32, why error) {
	if !errors.Is(why, errLost) { // a block that was lost before says nothing about the device
		_ = k.core.report(corruptBlockOf(k.segs, l.bid, &l.e, found, why))
	}
	switch err := k.replace(ctx, l, nil); {
	case err == nil:
		k.pass.damaged(1, true)
		return
	case errors.Is(err, errNoRoom):
		k.pass.damaged(1, false) // there is an intact copy, but no room: the next pass tries again
		return
	}
	k.pass.damaged(1, false)
	k.remember(*l)
}

// remember keeps a damaged block for the end of the pass.
func (k *blockScrub) remember(l suspect) {
	if len(k.unfixed) < scrubLostMax {
		k.unfixed = append(k.unfixed, l)
		return
	}
	k.pass.note(func(r *ScrubResult) { r.Lost++ })
}

// replace stores an intact copy of a block: from the cache, from this pool, or from another replica.
func (k *blockScrub) replace(ctx context.Context, l *suspect, places []Place) error {
	var plain [dedup.BlockSize]byte
	red := k.open().red
	if k.core.cachedBlock(l.bid, plain[:]) && red.Fingerprint(plain[:]) == l.e.Fingerprint {
		enc, data := red.Encode(make([]byte, 0, dedup.EncodeRoom), plain[:], l.e.Encoding != dedup.Raw)
		return k.put(l, dedup.Block{Fingerprint: l.e.Fingerprint, Encoding: enc, Data: data, Sum: dedup.Sum(data)})
	}
	if l.e.Lost() { // an equal block may have been written since
		if b, err := k.core.ReadFingerprint(ctx, &l.e.Fingerprint, plain[:]); err == nil {
			return k.put(l, b)
		}
	}
	donor := k.donor.Load()
	if donor == nil || l.e.Fingerprint == (dedup.Fingerprint{}) { // a missing identity has no fingerprint
		return ErrNotFound
	}
	b, err := (*donor)(ctx, l.e.Fingerprint, places)
	if err != nil {
		return err
	}
	if err := dedup.Verify(&b); err != nil || len(b.Data) == 0 {
		return fmt.Errorf("the copy of another replica: %w", errors.Join(errChecksum, err))
	}
	if err := dedup.Decode(plain[:], b.Encoding, b.Data); err != nil {
		return err
	}
	if red.Fingerprint(plain[:]) != l.e.Fingerprint {
		return fmt.Errorf("the copy of another replica: %w", errFingerprint)
	}
	return k.put(l, b)
}

func (k *blockScrub) put(l *suspect, b dedup.Block) error {
	err := k.core.replaceDamaged(l.bid, l.e.Addr, &b)
	if err == nil {
		n := l.e.Addr.Segment()
		k.news.event(Event{Code: "block-repaired",
			Text: fmt.Sprintf("block %d at segment %d offset %d of %s was damaged and is replaced by an intact copy",
				l.bid, n, l.e.Addr.Offset(), k.segs.Path(n))})
	}
	return err
}

// finish ends a pass: it finds the places of all unrepaired blocks in volumes, tries once more with these places, and
// reports the remaining blocks as lost.
func (k *blockScrub) finish(ctx context.Context) error {
	if len(k.unfixed) == 0 {
		return nil
	}
	wanted := make(map[BID][]Place, len(k.unfixed))
	for _, l := range k.unfixed {
		wanted[l.bid] = nil
	}
	if err := k.findPlaces(ctx, wanted); err != nil {
		return err
	}
	for i := range k.unfixed {
		l := &k.unfixed[i]
		places := wanted[l.bid]
		if len(places) == 0 {
			continue // overwritten since
		}
		switch err := k.replace(ctx, l, places); {
		case err == nil:
			k.pass.note(func(r *ScrubResult) { r.Repaired++ })
			continue
		case errors.Is(err, errNoRoom):
			continue
		}
		k.pass.note(func(r *ScrubResult) { r.Lost++ })
		if err := k.core.markDamaged(l); err != nil {
			return err
		}
		for _, p := range places {
			k.lost.note(p)
		}
		k.news.event(Event{Code: "block-lost",
			Text: fmt.Sprintf("a damaged block has no intact copy in reach: %v (and as many as share it)", places),
			Err:  corruptAt(k.segs, "block", l.e.Addr, l.e.Sum, 0, nil)})
	}
	k.unfixed = k.unfixed[:0]
	return nil
}

// placesMax bounds the places that findPlaces lists for one block.
const placesMax = 16

// findPlaces walks all maps and lists the places of the wanted identities.
func (k *blockScrub) findPlaces(ctx context.Context, wanted map[BID][]Place) error {
	err := k.core.eachMapLeaf(ctx, k.pass.throttle, func(v vol.ID, first uint64, _ uint32, leaf []byte) {
		for i := range format.WordsPerPage {
			w := BID(format.Word(leaf, i))
			places, ok := wanted[w]
			if w == 0 || !ok {
				continue
			}
			at := vol.BlockNo(first) + vol.BlockNo(i)
			if n := len(places); n > 0 && places[n-1].Volume == v &&
				places[n-1].Start+vol.BlockNo(places[n-1].Blocks) == at {
				places[n-1].Blocks++
			} else if n < placesMax {
				places = append(places, Place{v, at, 1})
			}
			wanted[w] = places
		}
	})
	var damage *CorruptError
	if errors.As(err, &damage) {
		return nil // all maps that can be read were looked at
	}
	return err
}

// errMoved says that a block is no longer at its address.
var errMoved = errors.New("the block stands elsewhere by now")

// readAgain reads one block from the device and verifies it. The caller owns the bytes.
func (k *blockScrub) readAgain(l *suspect) ([]byte, error) {
	var now format.Entry
	held := false
	_, err := k.core.entry(l.bid, &now, func() {
		if held = now.Addr == l.e.Addr; held {
			k.segs.Hold(now.Addr)
		}
	})
	if err != nil { // the page of the identity cannot be read, the block perhaps can
		k.segs.Inspect(func() {
			if held = k.segs.Valid(l.e.Addr, uint32(l.e.Len)); held {
				k.segs.Hold(l.e.Addr)
			}
		})
	}
	if !held {
		return nil, errMoved
	}
	defer k.segs.LetGo(l.e.Addr)
	stored, err := k.open().read(l)
	return bytes.Clone(stored), err
}

// move stores intact blocks elsewhere, and mends damaged ones.
func (k *blockScrub) move(ctx context.Context, list []suspect) error {
	moves := make([]move, 0, len(list))
	for i := range list {
		l := &list[i]
		stored, err := k.readAgain(l)
		if errors.Is(err, errMoved) {
			continue
		}
		if err != nil && !errors.Is(err, errLost) {
			k.mend(ctx, l, 0, err)
			continue
		}
		m := move{bid: l.bid, old: l.e.Addr, sum: l.e.Sum, enc: l.e.Encoding, data: stored}
		if l.e.Encoding == dedup.ZstdGroup { // other members may be dead: store this one by itself
			m.enc, m.data = k.prover.red.Encode(make([]byte, 0, dedup.EncodeRoom), k.prover.plain[:], true)
			m.sum = dedup.Sum(m.data)
		}
		moves = append(moves, m)
	}
	if len(moves) == 0 {
		return nil
	}
	return k.core.moveBlocks(moves)
}

// retry looks for intact copies of lost blocks whose places are known: a node that has a copy may be back, or a device
// may read the block again.
func (k *blockScrub) retry(ctx context.Context, lost []Place) {
	for _, p := range lost {
		for no := p.Start; no < p.Start+vol.BlockNo(p.Blocks) && ctx.Err() == nil; no++ {
			l, err := k.core.blockAt(p.Volume, no)
			if errors.Is(err, ErrNoVolume) {
				break
			}
			if err != nil || l.bid == 0 || !l.e.Lost() {
				continue
			}
			if _, err = k.readAgain(&l); err == nil {
				err = k.move(ctx, []suspect{l})
			} else {
				err = k.replace(ctx, &l, []Place{{p.Volume, no, 1}})
			}
			if err != nil {
				k.news.Debug("a lost block stays lost", "volume", p.Volume, "block", no, "err", err)
			}
		}
	}
}

// roundUpTo is the least multiple of unit that is not below n.
func roundUpTo(n, unit uint64) uint64 { return (n + unit - 1) / unit * unit }
