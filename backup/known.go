package backup

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"
)

const (
	// printsMax is the most fingerprints of packs that a Writer keeps, about 25 MiB.
	printsMax = 1 << 19
	// freeReads is what reading lists of fingerprints may cost before any block was found, in blocks.
	freeReads = 2048
)

// refresh reads what other runs have added.
func (r *Repository) refresh(ctx context.Context) error {
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(readers)
	err := r.store.List(ctx, sampleFolder, func(o Object) error {
		r.samples.mu.Lock()
		known := r.samples.read[o.Name]
		r.samples.mu.Unlock()
		if !known {
			work.Go(func() error { return r.readSamples(ctx, o) })
		}
		return nil
	})
	return errors.Join(work.Wait(), err)
}

func (r *Repository) readSamples(ctx context.Context, o Object) error {
	b, err := r.store.Get(ctx, o.Name, 0, o.Size)
	if err != nil && !lost(err) {
		return err
	}
	// Without a sample blocks travel again. That is no reason to fail.
	if b, err = r.secrets.open(b, o.Name, 0); err == nil {
		parseSamples(b, func(id packID, p uint64) { r.samples.add(p, r.packs.number(id)) })
	}
	r.samples.mu.Lock()
	r.samples.read[o.Name] = true
	r.samples.mu.Unlock()
	return nil
}

// known finds blocks that the repository has already. A Writer has one.
type known struct {
	r   *Repository
	run runID
	// avoid are packs that Prune may remove, or that are damaged.
	avoid map[uint32]bool
	at    map[print]place
	// lists are the packs whose fingerprints are in at, the oldest first; count is the number of fingerprints.
	lists []*printList
	count int
	// packs has the fingerprints of each pack that was read, and nil for a pack that could not be read.
	packs map[uint32]*printList
	// cost is that of reading lists, in blocks that could have been sent instead, and hits are the blocks that were
	// found.
	cost, hits int
}

type printList struct {
	pack   uint32
	prints []print
	// last is the last segment with blocks.
	last int
}

func newKnown(r *Repository, run runID) *known {
	return &known{r: r, run: run, avoid: map[uint32]bool{}, at: map[print]place{}, packs: map[uint32]*printList{}}
}

// find returns where a block is stored already.
func (k *known) find(ctx context.Context, p print) (at place, ok bool, err error) {
	if at, ok = k.at[p]; !ok {
		if !sampled(p.head(), sampleBits) {
			return at, false, nil
		}
		// A list costs as much as some blocks. Where blocks of many packs are mixed, reading lists does not pay.
		pack := k.r.samples.find(p.head())
		if pack == 0 || k.cost > freeReads+k.hits {
			return at, false, nil
		}
		if err := k.read(ctx, pack); err != nil {
			return at, false, err
		}
		if at, ok = k.at[p]; !ok {
			return at, false, nil
		}
	}
	k.hits++
	if list := k.packs[at.pack]; list != nil && at.segment() == list.last {
		// Content of one run goes on in its next pack.
		id := k.r.packs.id(at.pack)
		if id.number++; id.run != k.run {
			return at, true, k.read(ctx, k.r.packs.number(id))
		}
	}
	return at, true, nil
}

// read adds the fingerprints of a pack. It leaves out a pack that is gone or damaged.
func (k *known) read(ctx context.Context, pack uint32) error {
	if _, ok := k.packs[pack]; ok || k.avoid[pack] {
		return nil
	}
	k.packs[pack] = nil
	k.cost += 16
	b, err := k.r.text(ctx, pack, partPrints, func(t *packTable) extent { return t.prints })
	if err != nil {
		if lost(err) {
			err = nil
		}
		return err
	}
	list := &printList{pack: pack}
	if parsePrints(b, func(segment, slot int, p print) {
		list.add(k, p, place{pack, uint32(segment<<8 | slot)})
	}) == nil {
		k.cost += len(list.prints) / 64
		k.keep(list)
	}
	return nil
}

func (l *printList) add(k *known, p print, at place) {
	k.at[p] = at
	l.prints = append(l.prints, p)
	l.last = at.segment()
}

// keep takes a list, and drops the oldest ones when there are too many.
func (k *known) keep(list *printList) {
	k.lists, k.packs[list.pack] = append(k.lists, list), list
	for k.count += len(list.prints); k.count > k.r.limits.prints && len(k.lists) > 1; {
		old := k.lists[0]
		k.lists = k.lists[1:]
		k.count -= len(old.prints)
		for _, p := range old.prints {
			if k.at[p].pack == old.pack {
				delete(k.at, p)
			}
		}
		delete(k.packs, old.pack)
	}
}

// leftovers finds the packs that an interrupted run has stored.
func (k *known) leftovers(ctx context.Context, run runID) error {
	listed := map[packID]bool{}
	err := k.r.store.List(ctx, fmt.Sprintf("%s%v/", sampleFolder, run), func(o Object) error {
		b, err := k.r.store.Get(ctx, o.Name, 0, o.Size)
		if err == nil {
			if b, err = k.r.secrets.open(b, o.Name, 0); err == nil {
				err = parseSamples(b, func(id packID, _ uint64) { listed[id] = true })
			}
		}
		if err != nil && !lost(err) {
			return err
		}
		return nil
	})
	if err != nil {
		return err
	}
	return k.r.store.List(ctx, fmt.Sprintf("%s%v/", packFolder, run), func(o Object) error {
		id, ok := parsePackName(o.Name)
		if !ok || listed[id] {
			return nil
		}
		pack := k.r.packs.number(id)
		if err := k.read(ctx, pack); err != nil {
			return err
		}
		if list := k.packs[pack]; list != nil {
			for _, p := range list.prints {
				if p := p.head(); sampled(p, sampleBits) {
					k.r.samples.add(p, pack)
				}
			}
		}
		return nil
	})
}
