package lsfs

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
)

// commitScrub verifies the headers and records of all commits in segments that are in use. Only the cleaner and a
// start read them. So it repairs a damaged commit by making it unnecessary for both. It stores everything live in the
// segment elsewhere, found through identities and the directory instead of records. Then a checkpoint lets replay
// begin behind the commit.
type commitScrub struct {
	core   commitStore
	pass   *scrubPass
	segs   *disks.Segments
	blocks *blockScrub
}

// commitStore is what a scrub of commits needs of the store.
type commitStore interface {
	reader(ahead uint32) *logReader
	holdSealed(n uint32) (held, bad bool)
	liveBytes(n uint32) uint32
	logEnds(n uint32) bool
	metadataAt(f func(at format.Addr))
	rewriteMetadata(in func(segment uint32) bool) error
	eachEntryPage(stop <-chan struct{}, f func(first BID, page []byte)) error
	checkpoint() error
	report(e *CorruptError) error
	health
}

func (k *commitScrub) commits(ctx context.Context) error {
	move := make(map[uint32]bool)
	found := uint64(0)
	var vague []remnant
	r := k.core.reader(format.PageSize)
	defer device.FreeAligned(r.buf)
	count := k.segs.Count()
	for n := uint32(k.pass.next()); n < count; n++ {
		held, bad := k.core.holdSealed(n)
		if !held {
			continue
		}
		start := time.Now()
		read, damaged, err := k.prove(r, n, &vague)
		if err == nil {
			err = k.core.Failure()
		}
		k.segs.LetGo(format.MakeAddr(n, 0))
		if err != nil {
			if k.core.Failure() != nil {
				return k.core.Failure()
			}
			_ = k.core.report(corruptAt(k.segs, "commit", format.MakeAddr(n, 0), 0, 0, err))
			damaged++
		}
		found += uint64(damaged)
		if damaged > 0 || bad {
			move[n] = true
		}
		if err := k.pass.throttle(ctx, read, time.Since(start)); err != nil {
			return err
		}
		k.pass.pin(len(move) > 0 || len(vague) > 0)
		k.pass.at(uint64(n), progress(uint64(n), uint64(count), doneBlocks, 1))
	}
	used, err := k.inUse(ctx, r, vague)
	if err != nil {
		return err
	}
	for _, x := range used {
		_ = k.core.report(x.err)
		found++
		move[x.from.Segment()] = true
	}
	if len(move) == 0 {
		return nil
	}
	left := k.evacuate(ctx, move)
	if left != nil && !errors.Is(left, errNoRoom) { // without room the next pass tries again
		return left
	}
	// From this checkpoint on, replay begins behind the damaged commits.
	if err := k.core.checkpoint(); err != nil {
		return err
	}
	k.pass.damaged(found, left == nil)
	return nil
}

// remnant is an incomplete commit that is not known to have been durable. Either it was damaged, or the power failed
// while it was written: then nothing in it is in use.
type remnant struct {
	from, to format.Addr
	err      *CorruptError
}

// inUse returns the remnants of the list that hold anything in use. Their segments may have been written anew
// meanwhile, so it looks for each remnant once more.
func (k *commitScrub) inUse(ctx context.Context, r *logReader, list []remnant) (used []remnant, err error) {
	if len(list) == 0 {
		return nil, nil
	}
	met := make([]bool, len(list))
	look := func(a format.Addr) {
		for i := range list {
			met[i] = met[i] || list[i].from <= a && a < list[i].to
		}
	}
	k.core.metadataAt(look)
	if slices.ContainsFunc(list, func(x remnant) bool { return k.core.liveBytes(x.from.Segment()) > 0 }) {
		err = k.core.eachEntryPage(ctx.Done(), func(_ BID, page []byte) {
			for i := range format.EntriesPerPage {
				look(format.EntryAddr(format.EntryAt(page, i)))
			}
		})
	}
	for i := range list {
		if met[i] && k.standsStill(r, &list[i]) {
			used = append(used, list[i])
		}
	}
	return used, errors.Join(err, ctx.Err())
}

// standsStill reports whether a remnant is still in its segment.
func (k *commitScrub) standsStill(r *logReader, x *remnant) bool {
	n := x.from.Segment()
	if held, _ := k.core.holdSealed(n); !held {
		return false
	}
	defer k.segs.LetGo(x.from)
	var now []remnant
	r.n = 0 // its buffer may hold the segment as it was before
	_, _, err := k.prove(r, n, &now)
	return err != nil || slices.ContainsFunc(now, func(y remnant) bool { return y.from == x.from })
}

// prove walks the commits of a sealed segment, and counts the damaged ones. If a header is missing, but one of the
// same generation follows, a commit is damaged. A loss of power that cut the log may leave such a gap too: then no
// later commit says that the missing one was durable, and nothing from there on is in use. Such commits are added to
// vague, and so are the incomplete commits of streams beside the log.
func (k *commitScrub) prove(r *logReader, n uint32, vague *[]remnant) (read, damaged int, err error) {
	p := &proof{commitScrub: k, r: r, segment: n, vague: vague, gap: format.NoSegment, next: format.NoSegment}
	if err = p.walk(); err == nil {
		err = p.end()
	}
	return p.read, p.damaged, err
}

// evacuate stores everything live in some segments elsewhere.
func (k *commitScrub) evacuate(ctx context.Context, segments map[uint32]bool) error {
	var blocks []suspect
	err := k.core.eachEntryPage(ctx.Done(), func(first BID, page []byte) {
		for i := range format.EntriesPerPage {
			e := format.EntryAt(page, i)
			if a := format.EntryAddr(e); !segments[a.Segment()] || !k.segs.Valid(a, uint32(format.EntryLen(e))) {
				continue
			}
			l := suspect{bid: identityAt(first, i, e)}
			if format.ParseEntry(e, &l.e); !l.e.Damaged { // else this pass has tried it, and counted it
				blocks = append(blocks, l)
			}
		}
	})
	if err == nil {
		err = ctx.Err()
	}
	for len(blocks) > 0 && err == nil {
		n := min(len(blocks), 128)
		err = k.blocks.move(ctx, blocks[:n])
		blocks = blocks[n:]
	}
	if err != nil {
		return err
	}
	return k.core.rewriteMetadata(func(segment uint32) bool { return segments[segment] })
}
