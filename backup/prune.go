package backup

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
)

// Prune frees the space of deleted backups and interrupted runs, and returns the bytes.
//
// It works in two steps, because backups that run elsewhere may just be using a block again that no backup needs. First
// it lists the packs that it would remove (an object in avoidFolder); from then on no run uses them. It removes them
// when all runs have ended that may not have seen the list: after some minutes, or in a later Prune. Packs that a run
// has used in the meantime stay. The list goes when everybody sees the removal.
//
// Packs may be removed only while their list exists. rivals.go keeps that true beside other Prunes.
func (r *Repository) Prune(ctx context.Context) (freed uint64, err error) {
	p, err := r.appear(ctx, pruneRuns, runRecord{What: "pruning"})
	if err != nil {
		return 0, err
	}
	defer p.leave(true) // a record that stays expires
	c := &cleaner{r: r, presence: p, ended: map[string]bool{}}
	if err := c.plan(ctx); err != nil {
		return 0, err
	}
	if len(c.lists) > 0 || len(c.deleted) > 0 {
		if err := sleep(ctx, r.limits.settle); err != nil {
			return 0, err
		}
		if err := c.carryOut(ctx); err != nil {
			return c.freed.Load(), err
		}
	}
	if t, ok := r.store.(interface{ tidy(context.Context) error }); ok {
		err = t.tidy(ctx)
	}
	return c.freed.Load(), err
}

// cleaner is one Prune.
type cleaner struct {
	r        *Repository
	presence *presence
	// backups exist. The objects of deleted backups can be removed, and no new backup builds on a deleted one.
	backups, deleted map[string]bool
	// ended are runs that can complete nothing any more.
	ended map[string]bool
	// lists are the lists of packs to avoid, of this Prune and earlier ones.
	lists []*avoidList
	// damaged are the names of lists that nobody can read. They go when everybody sees that of this Prune.
	damaged []string
	sizes   map[uint32]int64
	freed   atomic.Uint64
}

// plan finds packs that can go, and lists them for all runs that begin from now on.
func (c *cleaner) plan(ctx context.Context) error {
	s, err := c.r.survey(ctx, c.presence)
	if err != nil {
		return err
	}
	if err := c.sort(ctx, &s); err != nil {
		return err
	}
	ended, err := c.r.names(ctx, endedFolder)
	if err != nil {
		return err
	}
	spare := map[runID]bool{}
	for _, run := range s.running {
		id := run.id.String()
		if !run.alive && !run.record.Complete {
			if _, ok := ended[id]; !ok {
				if err := c.r.end(ctx, run.id); err != nil {
					return err
				}
			}
			c.ended[id] = true
		}
		// The next run of the volume uses what an interrupted one has sent.
		spare[run.id] = run.alive || !run.record.Complete && run.age < resumeAge
		ended[id] = s.now
	}
	packs, err := c.packs(ctx, spare, func(run runID) bool {
		id := run.String()
		_, a := s.backups[id]
		_, b := s.deleted[id]
		_, c := ended[id]
		return a || b || c
	})
	if err != nil {
		return err
	}
	if c.lists, err = c.r.avoidLists(ctx); err != nil {
		return err
	}
	for _, l := range c.lists {
		for _, name := range l.Packs {
			if id, ok := parsePackName(name); ok {
				delete(packs, c.r.packs.number(id))
			}
		}
	}
	maps.DeleteFunc(packs, func(pack uint32, _ int64) bool { return spare[c.r.packs.id(pack).run] })
	waste, err := c.choose(ctx, packs)
	if err != nil {
		return err
	}
	// The packs that damaged lists may name are listed anew. carryOut removes only what no backup needs, of these packs
	// too.
	c.lists = slices.DeleteFunc(c.lists, func(l *avoidList) bool {
		if l.damaged {
			c.damaged, waste = append(c.damaged, l.name), append(waste, l.Packs...)
		}
		return l.damaged
	})
	if len(waste)+len(c.damaged) == 0 {
		return nil
	}
	l := &avoidList{name: avoidFolder + c.presence.id.String(), Packs: waste}
	c.lists = append(c.lists, l)
	return c.r.putAvoid(ctx, l)
}

// sort finds out which backups exist, and which are deleted and needed by no run.
func (c *cleaner) sort(ctx context.Context, s *survey) error {
	if c.deleted == nil {
		c.deleted = map[string]bool{}
		for id := range s.deleted {
			if _, ok := s.backups[id]; ok {
				gone, err := c.r.isDeleted(ctx, id)
				if err != nil {
					return err
				}
				c.deleted[id] = gone
			}
		}
	}
	for _, run := range s.running {
		if _, ok := s.backups[run.id.String()]; !ok && c.deleted[run.record.Since] && run.age <= resumeAge {
			c.deleted[run.record.Since] = false
		}
	}
	c.backups = map[string]bool{}
	for id := range s.backups {
		if !c.deleted[id] {
			c.backups[id] = true
		}
	}
	return nil
}

// packs lists all packs with their sizes. A run that has packs must be explained: if its backup exists and is not
// listed, the target does not list everything, and nothing may be removed.
func (c *cleaner) packs(ctx context.Context, spare map[runID]bool, explained func(runID) bool) (map[uint32]int64,
	error) {
	c.sizes = map[uint32]int64{}
	lost, err := c.r.Lost(ctx)
	if err == nil && len(lost) > 0 {
		err = missing(lost[0])
	}
	if err != nil {
		return nil, err
	}
	unknown := map[runID]bool{}
	err = c.r.store.List(ctx, packFolder, func(o Object) error {
		if id, ok := parsePackName(o.Name); ok {
			c.sizes[c.r.packs.number(id)] = o.Size
			if !explained(id.run) {
				unknown[id.run], spare[id.run] = true, true
			}
		}
		return nil
	})
	if err != nil || len(unknown) == 0 {
		return maps.Clone(c.sizes), err
	}
	// They may have begun a moment ago.
	s, err := c.r.survey(ctx, c.presence)
	for _, run := range s.running {
		delete(unknown, run.id)
	}
	for run := range unknown {
		if err == nil {
			err = fmt.Errorf("the target does not list yet what belongs to the packs of %v: nothing is removed\n"+
				"  try again in some minutes", run)
		}
	}
	return maps.Clone(c.sizes), err
}

func missing(id string) error {
	return fmt.Errorf("backup %s is missing at the target, and nobody has deleted it: nothing is removed\n"+
		"  find out what happened there; if the backup is lost, delete it", id)
}

// choose returns the names of the packs that backups need no more, or only a part of.
func (c *cleaner) choose(ctx context.Context, packs map[uint32]int64) (waste []string, err error) {
	groups := uint32(len(packs)/c.r.limits.counted + 1)
	for group := range groups {
		u := newUsage(c.r, func(pack uint32) bool { return pack%groups == group })
		for id := range c.backups {
			if err := u.add(ctx, id); err != nil {
				return nil, err
			}
		}
		for pack, size := range packs {
			if !u.want(pack) {
				continue
			}
			wasted, err := u.wasted(ctx, pack, size)
			if err != nil {
				return nil, err
			}
			if wasted {
				waste = append(waste, c.r.packs.id(pack).name())
			}
		}
	}
	return waste, nil
}

// carryOut removes what nobody needs, and nobody can begin to need.
func (c *cleaner) carryOut(ctx context.Context) error {
	s, err := c.r.survey(ctx, c.presence)
	if err != nil {
		return err
	}
	if err := c.forgetDropped(ctx); err != nil {
		return err
	}
	if err := c.presence.prevail(ctx, s.running, c.ended); err != nil {
		return err
	}
	if err := c.sort(ctx, &s); err != nil {
		return err
	}
	for _, name := range c.damaged {
		if err := c.r.store.Delete(ctx, name); err != nil {
			return err
		}
	}
	busy := s.busy(c.ended)
	ready := map[uint32]*avoidList{}
	var done []*avoidList
	for _, l := range c.lists {
		if !l.Settled {
			l.Runs, l.Settled = busy, true
			if len(busy) > 0 {
				if err := c.r.putAvoid(ctx, l); err != nil {
					return err
				}
			}
		}
		if slices.ContainsFunc(l.Runs, func(id string) bool { return slices.Contains(busy, id) }) {
			continue
		}
		done = append(done, l)
		for _, name := range l.Packs {
			if id, ok := parsePackName(name); ok {
				ready[c.r.packs.number(id)] = l
			}
		}
	}
	if err := c.remove(ctx, ready); err != nil {
		return err
	}
	if len(done) > 0 {
		// A run that begins now may still see the old packs. The lists keep it from using them.
		if err := sleep(ctx, c.r.limits.settle); err != nil {
			return err
		}
	}
	for _, l := range done {
		if err := c.presence.mayPrune(ctx); err != nil {
			return err
		}
		if err := c.r.store.Delete(ctx, l.name); err != nil {
			return err
		}
	}
	t := &tidying{r: c.r, run: c.presence.id, seen: &s, idle: len(busy) == 0, backups: c.backups,
		deleted: c.deleted}
	return t.do(ctx)
}

// forgetDropped forgets the lists that an earlier Prune has dropped since plan, or just before.
func (c *cleaner) forgetDropped(ctx context.Context) error {
	there, err := c.r.names(ctx, avoidFolder)
	c.lists = slices.DeleteFunc(c.lists, func(l *avoidList) bool {
		_, ok := there[path.Base(l.name)]
		return !ok
	})
	return err
}

// remove deletes and rewrites packs.
func (c *cleaner) remove(ctx context.Context, ready map[uint32]*avoidList) error {
	list := slices.Collect(maps.Keys(ready))
	for part := range slices.Chunk(list, c.r.limits.counted) {
		wanted := map[uint32]bool{}
		for _, pack := range part {
			wanted[pack] = true
		}
		u := newUsage(c.r, func(pack uint32) bool { return wanted[pack] })
		for id := range c.backups {
			if err := u.add(ctx, id); err != nil {
				return err
			}
		}
		work, ctx := errgroup.WithContext(ctx)
		work.SetLimit(uploads)
		for _, pack := range part {
			work.Go(func() error { return c.shrink(ctx, u, pack, ready[pack]) })
		}
		if err := work.Wait(); err != nil {
			return err
		}
	}
	return nil
}

// shrink removes a pack of a list, or the part of it that is not needed.
func (c *cleaner) shrink(ctx context.Context, u *usage, pack uint32, l *avoidList) error {
	size, ok := c.sizes[pack]
	if !ok {
		return nil
	}
	var rest []byte
	if len(u.packs[pack]) > 0 {
		var err error
		if rest, err = u.rest(ctx, pack, size); rest == nil || err != nil {
			return err
		}
	}
	if err := c.presence.mayRemove(ctx, l); err != nil {
		return err
	}
	defer c.r.tables.drop(pack)
	var err error
	if name := c.r.packs.id(pack).name(); rest == nil {
		err = c.r.store.Delete(ctx, name)
	} else {
		err = c.r.store.Put(ctx, name, rest)
	}
	if err == nil {
		c.freed.Add(uint64(max(size-int64(len(rest)), 0)))
	}
	return err
}
