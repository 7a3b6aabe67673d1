package lsfs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// Donor gets intact copies of blocks from other replicas: it sets Block or Err of each entry. The caller verifies them
// against the fingerprints. Donor may block, and may be called concurrently.
type Donor func(ctx context.Context, list []Wanted)

// ErrNoDonor is the error of a Wanted block for which no other replica could be asked.
var ErrNoDonor = errors.New("no other node is in reach")

// Wanted is a block that a Donor is asked for.
type Wanted struct {
	Fingerprint dedup.Fingerprint
	Places      []Place // some of its places in volumes and snapshots; there may be none

	Block dedup.Block
	Err   error
}

// repairer replaces damaged blocks by intact copies: from RAM, from an equal block of this pool, or from another
// replica. A replica finds a block by its fingerprint only while its index has it, which in a large pool is rare. Else
// it needs a place of the block, and finding places takes a walk of all maps (byPlace). A repairer is for one
// goroutine.
type repairer struct {
	core  repairStore
	donor *atomic.Pointer[Donor]
	red   *dedup.Reducer
	plain [dedup.BlockSize]byte
	ops   int64 // for yield
}

// repairStore is what repairing blocks needs of the store.
type repairStore interface {
	entry(b BID, e *format.Entry, f func()) (alive bool, err error)
	holders() []*Volume
	leafWalk(throttle readThrottle, f func(v vol.ID, first uint64, leaf uint32, data []byte)) *leafWalk
	cachedBlock(b BID, block []byte) bool
	ReadFingerprint(ctx context.Context, fp *dedup.Fingerprint, buf []byte) (dedup.Block, error)
	replaceDamaged(list ...intactCopy) error
	yield(worked time.Duration, ops int64, stop <-chan struct{}) int64
}

// repair is the attempt to replace one block.
type repair struct {
	suspect
	places []Place // at most placesMax
	err    error   // nil: it is replaced; errNoRoom: there is an intact copy, but no room for it
}

// copyless says whether the attempt has found no intact copy.
func (r *repair) copyless() bool { return r.err != nil && !errors.Is(r.err, errNoRoom) }

const (
	// So many blocks are fetched at once, and so many are stored with one commit, for which operations wait.
	fetchedTogether, storedTogether = 512, 128
	// placesMax bounds the runs of places that are listed for one block.
	placesMax = 16
)

// replace attempts all repairs of a list.
func (k *repairer) replace(ctx context.Context, list []repair) {
	for part := range slices.Chunk(list, fetchedTogether) {
		blocks := k.fetch(ctx, part)
		for at := 0; at < len(part); at += storedTogether {
			k.store(part[at:min(at+storedTogether, len(part))], blocks[at:])
		}
	}
}

// store verifies the copies that were found for a list, and stores them with one commit.
func (k *repairer) store(list []repair, blocks []dedup.Block) {
	var copies []intactCopy
	for i := range list {
		r := &list[i]
		if r.err == nil {
			r.err = k.verify(&blocks[i], &r.e.Fingerprint)
		}
		if r.err == nil {
			copies = append(copies, intactCopy{r.bid, r.e.Addr, blocks[i]})
		}
	}
	if len(copies) == 0 {
		return
	}
	err := k.core.replaceDamaged(copies...)
	for i := range list {
		if list[i].err == nil {
			list[i].err = err
		}
	}
}

// fetch gets a copy of each block, or else sets its error.
func (k *repairer) fetch(ctx context.Context, list []repair) []dedup.Block {
	blocks := make([]dedup.Block, len(list))
	var wanted []Wanted
	var of []int
	for i := range list {
		r := &list[i]
		blocks[i], r.err = k.ownCopy(ctx, &r.suspect)
		if r.err != nil && r.e.Fingerprint != (dedup.Fingerprint{}) { // a missing identity has no fingerprint
			wanted, of = append(wanted, Wanted{Fingerprint: r.e.Fingerprint, Places: r.places}), append(of, i)
		}
	}
	if donor := k.donor.Load(); donor != nil && len(wanted) > 0 {
		(*donor)(ctx, wanted)
		for j, i := range of {
			blocks[i], list[i].err = wanted[j].Block, wanted[j].Err
		}
	}
	return blocks
}

// ownCopy looks for the content of a block in the cache, and among the other blocks of this pool.
func (k *repairer) ownCopy(ctx context.Context, l *suspect) (dedup.Block, error) {
	plain := k.plain[:]
	if k.core.cachedBlock(l.bid, plain) && k.red.Fingerprint(plain) == l.e.Fingerprint {
		enc, data := k.red.Encode(make([]byte, 0, dedup.EncodeRoom), plain, l.e.Encoding != dedup.Raw)
		return dedup.Block{Fingerprint: l.e.Fingerprint, Encoding: enc, Data: data, Sum: dedup.Sum(data)}, nil
	}
	if l.e.Lost() { // an equal block may have been written since
		return k.core.ReadFingerprint(ctx, &l.e.Fingerprint, make([]byte, dedup.BlockSize))
	}
	return dedup.Block{}, ErrNotFound
}

// verify checks that a copy has the content of a fingerprint.
//
// CHECKED: wherever a copy comes from, it replaces only a block with its content.
func (k *repairer) verify(b *dedup.Block, fp *dedup.Fingerprint) error {
	if err := dedup.Verify(b); err != nil || len(b.Data) == 0 {
		return fmt.Errorf("the copy of the block: %w", errors.Join(errChecksum, err))
	}
	if err := dedup.Decode(k.plain[:], b.Encoding, b.Data); err != nil {
		return err
	}
	if k.red.Fingerprint(k.plain[:]) != *fp {
		return fmt.Errorf("the copy of the block: %w", errFingerprint)
	}
	return nil
}

// placeRepairs says what byPlace repairs, and takes the results.
type placeRepairs struct {
	// blocks loses each block for which there was a copy. The others are tried again at their next places.
	blocks identitySet
	// damaged says whether a block still needs the repair. nowhere is set if its identity does not exist.
	damaged  func(l *suspect) bool
	throttle readThrottle
	// done gets the attempts. An error ends the walk.
	done func(list []repair) error
}

// byPlace walks the maps of all volumes and snapshots, and repairs blocks as it meets them. It goes on after a page
// that cannot be read, and leaves operations half of the time.
func (k *repairer) byPlace(ctx context.Context, job placeRepairs) error {
	var met placeList
	w := k.core.leafWalk(job.throttle, func(v vol.ID, first uint64, _ uint32, leaf []byte) {
		for i := range format.WordsPerPage {
			if b := BID(format.Word(leaf, i)); b != 0 && job.blocks.has(b) {
				met.add(b, Place{v, vol.BlockNo(first) + vol.BlockNo(i), 1})
			}
		}
	})
	defer w.close()
	err := w.eachLiveLeaf(ctx, k.core.holders(), func(*Volume) (more bool, err error) {
		if len(met.repairs) >= fetchedTogether {
			err = k.attempt(ctx, job, met.take())
		}
		return len(job.blocks) > 0, err
	})
	if err != nil {
		return err
	}
	return k.attempt(ctx, job, met.take())
}

// attempt repairs blocks that a walk has met.
func (k *repairer) attempt(ctx context.Context, job placeRepairs, met []repair) error {
	began, list := time.Now(), met[:0]
	for _, r := range met {
		alive, err := k.core.entry(r.bid, &r.e, nil)
		if r.nowhere = !alive; err == nil && !job.damaged(&r.suspect) {
			job.blocks.remove(r.bid)
			continue
		}
		list = append(list, r)
	}
	k.replace(ctx, list)
	for i := range list {
		if ctx.Err() != nil && list[i].err != nil {
			return ctx.Err() // and not the want of a copy
		}
		if !list[i].copyless() {
			job.blocks.remove(list[i].bid)
		}
	}
	err := job.done(list)
	k.ops = k.core.yield(time.Since(began), k.ops, ctx.Done())
	return err
}

// placeList collects the places of blocks, in the order in which the blocks are met.
type placeList struct {
	repairs []repair
	index   map[BID]int
}

func (l *placeList) add(b BID, p Place) {
	if l.index == nil {
		l.index = make(map[BID]int)
	}
	i, ok := l.index[b]
	if !ok {
		i = len(l.repairs)
		l.index[b], l.repairs = i, append(l.repairs, repair{suspect: suspect{bid: b}})
	}
	l.repairs[i].places = addPlace(l.repairs[i].places, p)
}

// take empties the list.
func (l *placeList) take() []repair {
	repairs := l.repairs
	*l = placeList{}
	return repairs
}

// addPlace adds a run to the places of a block, if it continues the last one or if there is room.
func addPlace(places []Place, p Place) []Place {
	if n := len(places); n > 0 && places[n-1].Volume == p.Volume &&
		places[n-1].Start+vol.BlockNo(places[n-1].Blocks) == p.Start {
		places[n-1].Blocks += p.Blocks
	} else if n < placesMax {
		places = append(places, p)
	}
	return places
}
