package lsfs

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// blockScrub reads every stored block, and has the damaged ones repaired. It is for one goroutine.
type blockScrub struct {
	core    blockStore
	pass    *scrubPass
	segs    *disks.Segments
	news    news
	repairs *scrubRepairs

	reads  *device.ReadPool
	key    dedup.Key
	prover *prover   // made at first use
	list   []suspect // the next portion
	stored uint64    // blocks of the pool, for the progress
}

// blockStore is what a scrub of blocks needs of the store.
type blockStore interface {
	entriesAt(i uint64, f func(page []byte, next uint64)) (next uint64, lost uint32, err error)
	entriesEnd() uint64
	storedBlocks() uint64
	entry(b BID, e *format.Entry, f func()) (alive bool, err error)
	blockAt(v vol.ID, no vol.BlockNo) (l suspect, err error)
	moveBlocks(moves []move) error
	report(e *CorruptError) error
}

// open returns the prover, and makes it at first use.
func (k *blockScrub) open() *prover {
	if k.prover == nil {
		k.prover = newProver(k.segs, k.reads, k.key, k.news.Logger)
	}
	return k.prover
}

func (k *blockScrub) close() {
	if k.prover != nil {
		k.prover.close()
		k.prover = nil
	}
}

// byIdentity reads the blocks from slot i on for which want returns true; want runs under the read lock. It stops at
// the present end of the identities: hosts may add blocks faster than a pass reads them. place returns where a pass
// goes on that is interrupted before a slot.
func (k *blockScrub) byIdentity(ctx context.Context, i uint64, want func(l *suspect) bool,
	place func(slot uint64) uint64) error {
	for end := pageUp(k.core.entriesEnd()); i < end; {
		began := time.Now()
		var unread error
		for bytes := 0; bytes < proverBytes && i < end && unread == nil; bytes += format.PageSize {
			// An unreadable page, with its 64 identities, counts in the phase for pages. There may be many of them: the
			// pass can be stopped at each.
			i, _, unread = k.core.entriesAt(i, func(page []byte, _ uint64) { bytes += k.hold(BID(i), page, want) })
		}
		if err := k.portion(ctx, began, place(min(i, end))); err != nil {
			return err
		}
	}
	return nil
}

// portion proves the listed blocks, releases their segments and empties the list. Then the pass rests for its work
// since began. An interrupted pass goes on at next.
func (k *blockScrub) portion(ctx context.Context, began time.Time, next uint64) error {
	list := k.list
	k.list = k.list[:0]
	n := k.prove(ctx, list)
	for j := range list {
		if l := &list[j]; !l.nowhere {
			k.segs.LetGo(l.e.Addr)
		}
	}
	if err := k.storeWell(ctx, list); err != nil {
		return err
	}
	var read uint64
	k.pass.note(func(r *ScrubResult) { r.Blocks += uint64(len(list)); read = r.Blocks })
	took := time.Since(began)
	if k.repairs.due() { // before the rest, which takes hours after many refused reads
		if err := k.repairs.settle(ctx); err != nil {
			return err
		}
	}
	k.pass.pin(len(k.repairs.waiting) > 0)
	k.pass.at(next, progress(read, k.stored, doneReferences, doneBlocks))
	return k.pass.throttle(ctx, n, took)
}

// hold lists the wanted blocks of a page of identities and holds their segments. It returns their stored bytes. The
// caller has Store.mu.
func (k *blockScrub) hold(first BID, page []byte, want func(l *suspect) bool) (bytes int) {
	for n := 0; page != nil && n < format.EntriesPerPage; n++ {
		e := format.EntryAt(page, n)
		if format.EntryAddr(e) == 0 {
			continue
		}
		k.list = append(k.list, suspect{bid: identityAt(first, n, e)})
		l := &k.list[len(k.list)-1]
		format.ParseEntry(e, &l.e)
		if l.nowhere = !placed(k.segs, &l.e); !want(l) {
			k.list = k.list[:len(k.list)-1]
			continue
		}
		if l.nowhere {
			continue
		}
		k.segs.Hold(l.e.Addr)
		if n := len(k.list); n < 2 || !sameGroup(&l.e, &k.list[n-2].e) {
			bytes += int(l.e.Len)
		}
	}
	return bytes
}

// placed says whether an identity names a place of the pool.
func placed(segs *disks.Segments, e *format.Entry) bool {
	return e.Len > 0 && segs.Valid(e.Addr, uint32(e.Len))
}

// prove reads blocks whose segments are held, and repairs the damaged ones. It returns the bytes that it read.
func (k *blockScrub) prove(ctx context.Context, list []suspect) int {
	var wrong []repair
	n := k.open().prove(list, func(l *suspect, found uint32, why error) {
		l.wrong = true
		wrong = append(wrong, k.damaged(l, found, why))
	})
	k.repairs.mend(ctx, wrong)
	return n
}

// storeWell stores again those blocks that are marked as damaged but were read intact: that removes the mark.
func (k *blockScrub) storeWell(ctx context.Context, list []suspect) error {
	list = slices.DeleteFunc(list, func(l suspect) bool { return l.wrong || !l.e.Damaged })
	if err := k.move(ctx, list); !errors.Is(err, errNoRoom) {
		return err
	}
	return nil // the next pass does it
}

// damaged reports a block, and returns its repair. found is the checksum of the stored bytes.
func (k *blockScrub) damaged(l *suspect, found uint32, why error) repair {
	if !errors.Is(why, errLost) { // a block that was lost before says nothing about the device
		_ = k.core.report(corruptBlockOf(k.segs, l.bid, &l.e, found, why))
	}
	return repair{suspect: *l}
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
			k.repairs.mend(ctx, []repair{k.damaged(l, 0, err)})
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
				one := []repair{{suspect: l, places: []Place{{p.Volume, no, 1}}}}
				k.repairs.replace(ctx, one)
				k.repairs.tell(one)
				err = one[0].err
			}
			if err != nil {
				k.news.Debug("a lost block stays lost", "volume", p.Volume, "block", no, "err", err)
			}
		}
	}
}

// roundUpTo is the least multiple of unit that is not below n.
func roundUpTo(n, unit uint64) uint64 { return (n + unit - 1) / unit * unit }
