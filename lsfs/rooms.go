package lsfs

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/twinsan/twinsan/lsfs/catalogue"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/disks"
)

// rooms holds all parts above the core. No other type knows both the store and these parts: rooms creates, starts and
// stops them, and passes on to them what callers ask of the store.
type rooms struct {
	scrub  scrubber
	phases struct {
		pages   pageScrub
		refs    refCheck
		blocks  blockScrub
		commits commitScrub
		repairs scrubRepairs
	}
	donor      atomic.Pointer[Donor]
	refetcher  refetcher
	cleaner    cleaner
	coldness   coldness
	drainer    drainer
	tiers      tiers
	merger     merger
	l2         l2
	explaining chan struct{} // held while Explain runs
}

// rooms returns the rooms of an open store.
func (s *Store) rooms() *rooms { return s.above.(*rooms) }

// furnish makes the rooms of a store that is being opened.
func (r *rooms) furnish(s *Store, c *Config) {
	r.furnishScrub(s, c)
	r.furnishMovers(s, c)
	r.furnishCleaner(s, c)
	r.furnishMerger(s, c)
	r.refetcher = refetcher{repairer: r.repairer(s), store: core{s}, members: s.members, segs: s.segs, news: s.news,
		outage: &s.damages.outage, found: r.cleaner.badFound, tourBytes: s.cfg.tourBytes(),
		setBytes: max(s.cfg.tourBytes(), setBytesMax)}
	r.refetcher.life, r.refetcher.end = context.WithCancel(context.Background())
	r.explaining = make(chan struct{}, 1)
}

func (r *rooms) repairer(s *Store) repairer { return newRepairer(s, r.askDonor) }

// askDonor is the Donor of SetDonor.
func (r *rooms) askDonor(ctx context.Context, list []Wanted) {
	if donor := r.donor.Load(); donor != nil {
		(*donor)(ctx, list)
		return
	}
	for i := range list {
		list[i].Err = ErrNoDonor
	}
}

func (r *rooms) furnishScrub(s *Store, c *Config) {
	inside, news, k, p := core{s}, s.news, &r.scrub, &r.phases
	pass := &k.scrubPass
	k.doubts, k.news = &s.doubts, news
	k.init(c, s.Failure, s.segs.Live)
	p.pages = pageScrub{core: inside, pass: pass, segs: s.segs, news: news}
	p.repairs = scrubRepairs{repairer: r.repairer(s), mark: inside.markDamaged, pass: pass, segs: s.segs, news: news,
		lost: &s.lost}
	p.blocks = blockScrub{core: inside, pass: pass, segs: s.segs, news: news, repairs: &p.repairs, reads: s.reads,
		key: c.Key}
	b := &p.blocks
	p.refs = refCheck{core: inside, pass: pass, segs: s.segs, news: news, doubts: &s.doubts, lost: &s.lost,
		dead: p.repairs.remember, least: windowLeast, most: wrongMax}
	p.commits = commitScrub{core: inside, pass: pass, segs: s.segs, blocks: b}
	k.phases = map[ScrubPhase]func(context.Context) error{
		ScrubSuperblocks: p.pages.superblocks,
		ScrubPages:       p.pages.pages,
		ScrubReferences:  p.refs.references,
		ScrubBlocks:      func(ctx context.Context) error { return scrubBlocks(ctx, b, inside) },
		ScrubCommits:     p.commits.commits,
	}
	k.begin, k.settle, k.checkpoint = p.repairs.begin, p.repairs.settle, inside.checkpoint
	k.retry = func(ctx context.Context) {
		b.retry(ctx, inside.lostNow())
		p.repairs.retryDisplaced(ctx)
	}
}

func (r *rooms) furnishMovers(s *Store, c *Config) {
	all := &moving{core: core{s}, segs: s.segs, news: s.news, pool: s.id, key: c.Key, tasks: c.portions.moves,
		outage: &s.damages.outage, badFound: make(signal, 1), heads: heads{locks: map[*disks.Disk]*device.IOLock{}}}
	all.moved = func(kind uint8, bytes int) {
		s.stats.cleaner.bytes.Add(int64(bytes))
		if kind == streamCapacity {
			r.tiers.demoted.Add(int64(bytes))
		}
	}
	all.emptied = func() { s.stats.cleaner.segments.Add(1) }
	w := &r.cleaner.crew
	w.first, w.idle = &r.cleaner.mover, make(chan *mover, helpersMax)
	for _, m := range w.movers() {
		m.moving, m.helper = all, m != w.first
		m.from = segmentCopy{segs: s.segs, reads: s.reads}
		m.packing = recompressor{from: &s.ckpt.groups, put: m.put, news: s.news, packingCounts: &all.packed}
		for i := range m.out {
			m.out[i].init(&s.room, &s.log, streamCold+uint8(i))
			if m.helper {
				m.out[i].account = restsOfHelpers
			}
		}
	}
}

func (r *rooms) furnishCleaner(s *Store, c *Config) {
	inside, k := core{s}, &r.cleaner
	k.store, k.doubts, k.shortage, k.garbageMax = inside, &s.doubts, &s.shortage, int64(c.GarbageMax)
	k.cost = &s.throttle.cost
	k.victims = victims{store: inside, segs: s.segs}
	k.halt = make(chan struct{})
	cold := &r.coldness
	cold.core, cold.segs, cold.mover, cold.after, cold.now = inside, s.segs, &k.mover, c.ColdAfter, c.Now
	t := &r.tiers
	t.core, t.segs, t.heat, t.crew, t.span = inside, s.segs, &s.heat, &k.crew, &s.flashSpan
	r.drainer = drainer{core: inside, disks: s.members, segs: s.segs, crew: &k.crew, doubts: &s.doubts,
		found: map[disks.ID]uint32{}}
	k.demote, k.drain, k.tier, k.tell = t.demote, r.drainer.step, t.step, r.drainer.tell
	k.timed = []func(){inside.salvageStep, t.cool, func() { cold.step(k.may) }}
}

func (r *rooms) furnishMerger(s *Store, c *Config) {
	m := &r.merger
	m.init(c.MergeInterval)
	m.stored, m.usage, m.failure, m.news = s.stats.blocksNew.Load, core{s}.usage, s.Failure, s.news
	m.pass = func(ctx context.Context, cat fingerprintCatalogue) error { return mergePass(ctx, s, cat) }
	if c.Catalogue != "" {
		m.open = func() (fingerprintCatalogue, error) { return catalogue.Open(c.Catalogue, s.id, c.Logger) }
	}
}

// start runs the rooms. They end after the store's stop is closed and end was called.
func (r *rooms) start(s *Store) {
	trim := newTrimmer(s)
	merge := func() { r.merger.loop(s.stop) }
	scrub := func() {
		r.scrub.loop(s.stop)
		r.phases.blocks.close()
	}
	for _, loop := range []func(){r.cleaner.loop, trim.loop, r.refetcher.loop, merge, scrub} {
		s.running.Go(loop)
	}
	for range aheadAtOnce {
		if s.ahead.max > 0 {
			s.running.Go(func() { s.ahead.read(core{s}, s.stop) })
		}
	}
}

// startL2 opens the second cache, if one is configured.
func (r *rooms) startL2(s *Store) {
	if r.l2.start(core{s}, s) {
		s.second = r.l2.serve
		s.running.Go(func() { r.l2.loop(s.stop) })
	}
}

func (r *rooms) end() {
	r.scrub.end()
	r.refetcher.end()
	r.merger.stopNow()
}

func (r *rooms) endCleaning() { r.cleaner.stopNow() }

func (r *rooms) free() { r.l2.free() }

func newTrimmer(s *Store) *trimmer {
	return &trimmer{core: core{s}, chore: &s.trimmer, news: s.news, shortage: &s.shortage, stop: s.stop}
}

// SetDonor sets the source of intact copies from other replicas. Until then blocks are repaired only from this node.
func (s *Store) SetDonor(d Donor, spots DonorSpots) {
	s.rooms().refetcher.spots.Store(&spots)
	s.rooms().donor.Store(&d)
}

// StartScrub begins a pass now, or continues an interrupted one. With fullSpeed the pass takes all the device time
// that it can get. A running pass takes on that speed, and a whole one follows: damage may be newer than its progress.
// StartScrub does not wait.
func (s *Store) StartScrub(fullSpeed bool) { s.rooms().scrub.start(fullSpeed) }

// StopScrub interrupts the pass; StartScrub continues it. Until then no pass begins by itself. StopScrub does not
// wait.
func (s *Store) StopScrub() { s.rooms().scrub.stop() }

// WaitScrub waits for the end of the pass that is running or was asked for.
func (s *Store) WaitScrub(ctx context.Context) error { return s.rooms().scrub.wait(ctx) }

// Scrub returns the state of scrubbing. It does no I/O.
func (s *Store) Scrub() ScrubStatus { return s.rooms().scrub.status(core{s}.lostNow()) }

// StartMerge begins a pass over all stored blocks that merges equal ones, unless a pass is running. It does not wait.
// Without a catalogue it does nothing.
func (s *Store) StartMerge() { s.rooms().merger.start() }

// StopMerge ends the pass that is running or was asked for, between two of its steps. Merged blocks stay merged,
// and the next pass continues from there. StopMerge does not wait.
func (s *Store) StopMerge() { s.rooms().merger.stop() }

// WaitMerge waits for the end of the pass that is running or was asked for.
func (s *Store) WaitMerge(ctx context.Context) error { return s.rooms().merger.wait(ctx) }

// Merge returns the state of background deduplication. It is free.
func (s *Store) Merge() MergeStatus { return s.rooms().merger.status() }

// SeekRoom has a nearly full pool merge duplicates and pack segments without waiting for their time. It returns true
// while that may free room. A caller that can wait stores nothing meanwhile, and calls again within a fifth of a
// second. SeekRoom does no I/O.
func (s *Store) SeekRoom() bool {
	u, r := core{s}.usage(), s.rooms()
	return u.tight(mergeMargin) && r.merger.hurry(u) || u.tight(packMargin) && r.coldness.hurry()
}

// Explain walks all maps while operations go on, and returns what uses the bytes of the pool. It may miss changes made
// meanwhile; the parts add up to the pool as it is at the end. A pool of more than 16 Mi blocks is sampled; with exact
// it is walked once for each 16 Mi blocks instead. progress, which may be nil, gets the part that is done, from 0 to
// 1. Explain takes up to 100 MiB of RAM and 4 bytes for each page of metadata. One call runs at a time, others wait.
// The error is that of ctx, or of the first page that cannot be read.
func (s *Store) Explain(ctx context.Context, exact bool, progress func(done float64)) (*Explanation, error) {
	select {
	case s.rooms().explaining <- struct{}{}:
		defer func() { <-s.rooms().explaining }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	e, err := explain(ctx, core{s}, exact, explainWindow, progress)
	if err != nil {
		return nil, fmt.Errorf("explain pool %x: %w", s.id, err)
	}
	return e, nil
}

// mergePass looks at all identities once.
func mergePass(ctx context.Context, s *Store, c fingerprintCatalogue) error {
	if most := max(catalogueMin, cataloguePer*s.stored.Load()); c.Bytes() > most {
		if err := c.Reset(); err != nil {
			return err
		}
	}
	return newMergeRun(ctx, s, c).run()
}

func newMergeRun(ctx context.Context, s *Store, c fingerprintCatalogue) *mergeRun {
	return &mergeRun{
		ctx: ctx, core: core{s}, merger: &s.rooms().merger, news: s.news, cat: c, refsMax: s.refsMax - mergesMax,
		portion: s.cfg.portions.merges, stop: s.stop,
		pairs: make(map[BID]pair), limit: int(min(max(s.cfg.MetadataBytes/pairsPer, pairsMin), pairsMax)),
	}
}
