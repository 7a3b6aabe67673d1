package lsfs

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// Donor gets intact copies of blocks from other replicas: it sets Block or Err of each entry. The caller verifies them
// against the fingerprints. Donor may block, and may be called concurrently.
type Donor func(ctx context.Context, list []Wanted)

// DonorBlocks is how many neighbours in the list of a Donor are worth one read of it.
const DonorBlocks = readBlocks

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
// goroutine, except for fetch.
type repairer struct {
	core   repairStore
	donor  Donor
	key    dedup.Key
	pauses yielding
}

func newRepairer(s *Store, donor Donor) repairer {
	return repairer{core: core{s}, donor: donor, key: s.cfg.Key}
}

// repairStore is what repairing blocks needs of the store.
type repairStore interface {
	entry(b BID, e *format.Entry, f func()) (alive bool, err error)
	fetchEntries(list []BID)
	holders() []*Volume
	leafWalk(throttle readThrottle, f func(v vol.ID, first uint64, leaf uint32, data []byte)) *leafWalk
	cachedBlock(b BID, block []byte) bool
	ReadFingerprint(ctx context.Context, fp *dedup.Fingerprint, buf []byte) (dedup.Block, error)
	replaceDamaged(list ...intactCopy) error
	flashDebt(n int64) time.Duration
	cleanerDebt(n int64) time.Duration
	yield(y *yielding, worked time.Duration, stop <-chan struct{})
}

// repair is the attempt to replace one block.
type repair struct {
	suspect
	places []Place     // at most placesMax
	copy   dedup.Block // set by the attempt
	err    error       // nil: it is replaced; errNoRoom: there is an intact copy, but no room for it
}

// copyless says whether the attempt has found no intact copy.
func (r *repair) copyless() bool { return r.err != nil && !errors.Is(r.err, errNoRoom) }

// So many blocks are fetched at once by replace, and so many are stored with one commit, for which operations wait.
const fetchedTogether, storedTogether = 2 * DonorBlocks, 128

// replace attempts all repairs of a list.
func (k *repairer) replace(ctx context.Context, list []repair) {
	for part := range slices.Chunk(list, fetchedTogether) {
		k.fetch(ctx, part)
		k.storeAll(part)
	}
}

// rest is a readThrottle that leaves operations half of the time.
func (k *repairer) rest(ctx context.Context, _ int, took time.Duration) error {
	k.core.yield(&k.pauses, took, ctx.Done())
	return ctx.Err()
}

// storeAll stores the copies that fetch has found.
func (k *repairer) storeAll(list []repair) {
	var found []*repair
	for i := range list {
		if list[i].err == nil {
			found = append(found, &list[i])
		}
	}
	for together := range slices.Chunk(found, storedTogether) {
		k.store(together)
	}
}

// store stores the copies of a list with one commit. A block whose identity cannot be read makes that commit fail, so
// store then tries each half. It does the same without room for all: a few repairs may free a segment.
func (k *repairer) store(list []*repair) {
	copies, bytes := make([]intactCopy, len(list)), 0
	for i, r := range list {
		copies[i] = intactCopy{r.bid, r.e.Addr, r.copy}
		bytes += len(r.copy.Data)
	}
	// Else repairs use up the free segments, and only hosts are throttled for it.
	time.Sleep(k.core.flashDebt(int64(bytes)) + min(k.core.cleanerDebt(int64(bytes)), cleanTick))
	err := k.core.replaceDamaged(copies...)
	if half := len(list) / 2; half > 0 && (errors.As(err, new(*CorruptError)) || errors.Is(err, errNoRoom)) {
		k.store(list[:half])
		if err = list[half-1].err; !errors.Is(err, errNoRoom) {
			k.store(list[half:])
			return
		}
		list = list[half:] // these would find no room either
	}
	for _, r := range list {
		r.err = err
	}
}

// fetch gets a verified copy of each block, or else sets its error. Concurrent calls are allowed.
func (k *repairer) fetch(ctx context.Context, list []repair) {
	red, plain := dedup.NewReducer(k.key), make([]byte, dedup.BlockSize)
	var wanted []Wanted
	var of []*repair
	for i := range list {
		r := &list[i]
		r.copy, r.err = k.ownCopy(ctx, &r.suspect, plain, red)
		if r.err != nil && r.e.Fingerprint != (dedup.Fingerprint{}) { // a missing identity has no fingerprint
			wanted, of = append(wanted, Wanted{Fingerprint: r.e.Fingerprint, Places: r.places}), append(of, r)
		}
	}
	if len(wanted) > 0 {
		k.donor(ctx, wanted)
	}
	for i, r := range of {
		r.copy, r.err = wanted[i].Block, wanted[i].Err
	}
	for i := range list {
		if r := &list[i]; r.err == nil {
			r.err = decodeCopy(plain, &r.copy, &r.e.Fingerprint, red)
		}
	}
}

// ownCopy looks for the content of a block in the cache, and among the other blocks of this pool. plain is scratch.
func (k *repairer) ownCopy(ctx context.Context, l *suspect, plain []byte, red *dedup.Reducer) (dedup.Block, error) {
	if k.core.cachedBlock(l.bid, plain) && red.Fingerprint(plain) == l.e.Fingerprint {
		enc, data := red.Encode(make([]byte, 0, dedup.EncodeRoom), plain, l.e.Encoding != dedup.Raw)
		return dedup.Block{Fingerprint: l.e.Fingerprint, Encoding: enc, Data: data, Sum: dedup.Sum(data)}, nil
	}
	if l.e.Lost() { // an equal block may have been written since
		return k.core.ReadFingerprint(ctx, &l.e.Fingerprint, make([]byte, dedup.BlockSize))
	}
	return dedup.Block{}, ErrNotFound
}
