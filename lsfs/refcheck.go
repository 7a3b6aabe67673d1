package lsfs

import (
	"context"
	"errors"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// refCheck compares the reference counts of all identities with the maps (REFS), and the live bytes of segments with
// the identities (LIVE), while operations go on. It corrects wrong counts: a count that is too high is a leak, one that
// is too low would free data that is in use.
//
// It checks one window of identities at a time. A walk of all maps counts the references in each leaf once; refPass
// knows what changed meanwhile. The walk misses a leaf if a clone makes it reachable from a place that the walk has
// passed. So the walk is repeated, over leaves not counted yet, until no clone came in between.
type refCheck struct {
	core   refStore
	pass   *scrubPass
	segs   *disks.Segments
	news   news
	doubts *doubts
	lost   *lostList
	dead   func(l suspect) // called for each identity that a map names and that does not exist
	least  uint64          // windowLeast
	most   int             // wrongMax

	blind   bool // some identities cannot be read
	cramped bool // there is no room to correct harmless counts, so they are not listed
	erred   bool // some counter was corrected
}

// refStore is what counting references needs of the store.
type refStore interface {
	entriesAt(i uint64, f func(page []byte, next uint64)) (next uint64, lost uint32, err error)
	entriesEnd() uint64
	ended(b BID) bool
	identityPageCount() uint64
	identityWindow(low, limit, stride uint64) *slotWindow
	eachCountedLeaf(ctx context.Context, throttle readThrottle, skip func(leaf uint32) bool,
		f func(v vol.ID, first uint64, leaf uint32, data []byte)) error
	watchRefs(r *refPass)
	correctCounts(ctx context.Context, wrong []wrongCount) (corrected, error)
	recountMapped(ctx context.Context, throttle readThrottle) (wrong []string, whole bool, err error)
	checkpoint() error
	yield(y *yielding, worked time.Duration, stop <-chan struct{})
	health
}

const (
	// walksMax bounds the walks for one window. If clones keep coming, the window is left for the next pass.
	walksMax = 6
	// A window has at least windowLeast identities: 80 MiB. In a large pool it takes 20 MiB for each TiB of blocks.
	windowLeast = 64 << 20
	// wrongMax bounds the wrong counts that one comparison lists; the next one finds the rest.
	wrongMax = 100_000
	// checksMax bounds the checks that one pass adds for doubtful counters.
	checksMax = 3
	// correctedTold bounds the events of one correction; the log lists all.
	correctedTold = 16
)

// errBusy: clones came faster than the maps could be walked.
var errBusy = errors.New("maps change too fast")

// references proves and corrects all counts. After it has found a count too low, the store frees no space until one
// complete check finds all counts right. The second check follows at once: the next pass may be weeks away, and a busy
// pool does not have that much room.
func (k *refCheck) references(ctx context.Context) error {
	right, err := k.prove(ctx, k.pass.next())
	if err == nil && !right && k.doubts.low.Load() {
		k.pass.at(0, donePages)
		right, err = k.prove(ctx, 0)
	}
	if err == nil && right && k.doubts.low.Swap(false) {
		k.news.event(Event{Code: "reclaim-resumed",
			Text: "all reference counts are right: space is freed again"})
		if err = k.core.checkpoint(); err == nil && k.cramped { // its superblocks tell the next start
			_, err = k.prove(ctx, 0) // now the cleaner makes room
		}
	}
	if err == nil && k.pass.recounting() {
		err = k.recount(ctx)
	}
	return err
}

// recount ends the doubt that counters are too high, if one more check finds nothing to correct. The first check does
// not suffice: it skips the identities that change meanwhile, and overwriting is what leaves them behind.
func (k *refCheck) recount(ctx context.Context) error {
	for range checksMax {
		k.erred = false
		k.pass.at(0, donePages)
		right, err := k.prove(ctx, 0)
		if err != nil {
			return err
		}
		wrong, whole, err := k.core.recountMapped(ctx, k.pass.throttle)
		k.tell(wrong)
		if err != nil || !right || !whole || k.cramped {
			return err
		}
		if !k.erred {
			k.pass.recounted()
			break
		}
	}
	return nil
}

// prove checks the identities from a slot to the present end. right means that it has checked all identities, and that
// no count was too low.
func (k *refCheck) prove(ctx context.Context, at uint64) (right bool, err error) {
	low, whole, end := uint64(0), at == 0, pageUp(k.core.entriesEnd())
	k.blind, k.cramped = false, false
	for first := true; at < end; first = false {
		w := k.core.identityWindow(at, windowPages(k.core.identityPageCount(), k.least), 1)
		k.blind = k.blind || w.unread != nil
		d := newDanglers(nil, k.most)
		wrong, err := k.window(ctx, w, first, d)
		if err == nil && len(wrong)+len(d.words) > 0 {
			// Correct only counts that a second look finds wrong, too.
			var again []wrongCount
			d = newDanglers(wrong, k.most)
			if again, err = k.window(ctx, w, first, d); err == nil {
				var done corrected
				done, err = k.correct(ctx, d.separate(inBoth(wrong, again)))
				if low += done.low; err == nil && (done.changed > 0 || len(done.left) > 0) && k.most <= len(wrong) {
					continue // there may be more in this window
				}
			}
		}
		var damage *CorruptError
		if errors.Is(err, errBusy) || errors.As(err, &damage) && k.core.Failure() == nil {
			// If a map cannot be read, no count can be trusted: correct nothing.
			k.news.Warn("reference counts are left for the next scrub", "bid", at, "err", err)
			low++ // the counts are not proven right
		} else if err != nil {
			return false, err
		}
		at = min(w.end, end)
		k.pass.at(at, progress(at, end, donePages, doneReferences))
	}
	return low == 0 && whole && !k.blind, nil
}

// inBoth returns the wrong counts that two looks have in common. For a segment it compares only the error: the live
// bytes may have changed between the looks.
func inBoth(a, b []wrongCount) (both []wrongCount) {
	key := func(w wrongCount) wrongCount {
		if w.bid == 0 && w.page == 0 {
			w.have, w.want = 0, w.want-w.have
		}
		return w
	}
	seen := make(map[wrongCount]bool, len(b))
	for _, w := range b {
		seen[key(w)] = true
	}
	for _, w := range a {
		if seen[key(w)] {
			both = append(both, w)
		}
	}
	return both
}

// window counts the references to the identities of a window, and lists the wrong counts. With live it also sums up the
// live bytes of segments, over all identities. Words that name ended identities go to d as well.
func (k *refCheck) window(ctx context.Context, w *slotWindow, live bool, d *danglers) (wrong []wrongCount, err error) {
	r, dangling := newRefPass(w), k.doubts.dangling.Load()
	if live {
		r.live = make([]uint32, k.segs.Count())
	}
	// The read lock is enough to change r here: no other goroutine counts.
	count := func(v vol.ID, first uint64, id uint32, leaf []byte) {
		r.see(id)
		for i := range format.WordsPerPage {
			b := BID(format.Word(leaf, i))
			switch n, ok := r.slots.number(b.slot()); {
			case b == 0:
			case b == unknownBlock:
				k.lost.note(Place{v, vol.BlockNo(first) + vol.BlockNo(i), 1}, 0)
			case ok:
				if r.counts.add(n); d.outdated(b) {
					d.add(b)
				}
			case dangling && w.spans(b.slot()) && k.core.ended(b): // its page is gone, not newer than the window
				d.add(b)
			}
		}
	}
	k.core.watchRefs(r)
	defer k.core.watchRefs(nil)
	for walk := 0; ; walk++ {
		if walk == walksMax {
			return nil, errBusy
		}
		r.shared.Store(false)
		if err := k.core.eachCountedLeaf(ctx, k.pass.throttle, r.has, count); err != nil {
			return nil, err
		}
		if !r.shared.Load() {
			return k.compare(ctx, r)
		}
	}
}

// compare compares the counts of identities with those of a window.
func (k *refCheck) compare(ctx context.Context, r *refPass) (wrong []wrongCount, err error) {
	i, end := r.window.low&^(format.EntriesPerPage-1), r.window.end
	if r.live != nil {
		i = 0
	}
	var y yielding
	for i != lastSlot && (i < end || r.live != nil) && len(wrong) < k.most {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		began := time.Now()
		next, lost, err := k.core.entriesAt(i, func(page []byte, next uint64) {
			wrong = append(wrong, k.comparePage(r, i, page)...)
			if r.summed = BID(next); next == lastSlot && r.live != nil {
				wrong = append(wrong, k.compareLive(r)...)
			}
		})
		if err != nil {
			if lost == 0 || !unreadable(err) {
				return nil, err
			}
			r.blind, k.blind = true, true
			if r.unnamed(i) {
				wrong = append(wrong, wrongCount{bid: BID(i), page: lost})
			}
		}
		k.core.yield(&y, time.Since(began), ctx.Done())
		i = next
	}
	return wrong, nil
}

// comparePage compares the identities of the page that begins with slot first. The caller has Store.mu.
func (k *refCheck) comparePage(r *refPass, first uint64, page []byte) (wrong []wrongCount) {
	var e format.Entry
	for n := 0; page != nil && n < format.EntriesPerPage; n++ {
		bid := BID(first) + BID(n)
		format.ParseEntry(format.EntryAt(page, n), &e)
		if r.live != nil && e.Addr != 0 && k.segs.Valid(e.Addr, uint32(e.Len)) && int(e.Addr.Segment()) < len(r.live) {
			r.live[e.Addr.Segment()] += e.Share()
		}
		if want, ok := r.counted(uint64(bid)); ok && (e.Addr == 0 && want != 0 || e.Addr != 0 && e.Refs != want) {
			w := wrongCount{bid: makeBID(uint64(bid), e.Generation), have: e.Refs, want: want, ended: e.Addr == 0}
			if !k.cramped || !w.harmless() {
				wrong = append(wrong, w)
			}
		}
	}
	return wrong
}

// compareLive compares the live bytes of all segments with the sums. The caller has Store.mu.
func (k *refCheck) compareLive(r *refPass) (wrong []wrongCount) {
	for n, seg := range k.segs.All() {
		if have := seg.Live(); int(n) < len(r.live) && have != r.live[n] && !r.blind {
			wrong = append(wrong, wrongCount{segment: n, have: have, want: r.live[n]})
		}
	}
	r.live = nil
	return wrong
}

// correct sets the wrong counters to what the maps say, and reports them.
func (k *refCheck) correct(ctx context.Context, wrong []wrongCount) (corrected, error) {
	known := k.doubts.dangling.Load() // then ended identities are no sign of a low count
	for _, w := range wrong {
		if w.have < w.want && !(w.ended && known) && !k.doubts.low.Swap(true) {
			k.news.event(Event{Code: "refs-low",
				Text: "a reference count is too low: no space is freed until a scrub has verified all counts",
				Err:  corruptAt(k.segs, "identity", 0, w.want, w.have, nil)})
		}
	}
	done, err := k.core.correctCounts(ctx, wrong)
	if len(done.left) > 0 {
		k.cramped = true
		k.doubts.high.Store(true)
	}
	for _, b := range done.dead {
		k.dead(suspect{bid: b, nowhere: true})
		k.pass.pin(true)
	}
	told := make([]string, len(done.wrong))
	for i, w := range done.wrong {
		told[i] = w.String()
	}
	k.tell(told)
	return done, err
}

// tell counts and reports corrections.
func (k *refCheck) tell(corrections []string) {
	k.erred = k.erred || len(corrections) > 0
	k.pass.note(func(r *ScrubResult) { r.Counters += uint64(len(corrections)) })
	for i, what := range corrections {
		k.news.Warn("counter corrected", "what", what)
		if i < correctedTold {
			k.news.event(Event{Code: "counter-corrected", Text: what})
		}
	}
}
