package backup

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

// tidying removes small objects that nobody needs, at the end of a Prune.
type tidying struct {
	r    *Repository
	run  runID // of the Prune
	seen *survey
	// idle: no run may use any pack.
	idle bool
	// backups exist, and deleted ones that are true can be removed.
	backups, deleted map[string]bool
	// there are the packs that are left.
	there map[packID]bool
	// needed are the runs whose small objects somebody may need.
	needed map[string]bool
	gone   []string // names of objects
}

func (t *tidying) do(ctx context.Context) error {
	for id, deleted := range t.deleted {
		if deleted {
			t.gone = append(t.gone, manifestFolder+id)
		}
	}
	t.runs()
	// An object that explains packs stays as long as they do. An object that explains a missing backup stays as long as
	// others know that backup.
	t.there = map[packID]bool{}
	err := t.r.store.List(ctx, packFolder, func(o Object) error {
		if id, ok := parsePackName(o.Name); ok {
			t.needed[id.run.String()], t.there[id] = true, true
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, find := range []func(context.Context) error{t.samples, t.marks, t.words} {
		if err := find(ctx); err != nil {
			return err
		}
	}
	for _, name := range t.gone {
		if err := t.r.store.Delete(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// runs finds the records of runs that can go.
func (t *tidying) runs() {
	t.needed = map[string]bool{}
	for _, run := range t.seen.running {
		id := run.id.String()
		_, listed := t.seen.backups[id]
		_, deleted := t.seen.deleted[id]
		switch {
		case run.age > resumeAge, !run.alive && run.prunes(),
			run.record.Complete && (listed || deleted) && run.age > t.r.limits.settle:
			t.gone = append(t.gone, run.name)
		default:
			t.needed[id] = true
		}
	}
}

// marks finds the marks of damaged packs that can go.
func (t *tidying) marks(ctx context.Context) error {
	marks, err := t.r.marks(ctx)
	for pack, m := range marks {
		id := t.r.packs.id(pack)
		if !t.there[id] && !slices.ContainsFunc(m.Backups, func(b string) bool { return t.backups[b] }) {
			t.gone = append(t.gone, id.mark())
		}
	}
	return err
}

// words finds the objects that can go of those which say that a run was ended, or a backup deleted.
func (t *tidying) words(ctx context.Context) error {
	for id := range t.backups {
		b, err := t.r.head(ctx, id)
		if err != nil {
			return err
		}
		if b != nil {
			for _, known := range b.Known {
				t.needed[known] = true
			}
		}
	}
	ended, err := t.r.names(ctx, endedFolder)
	if err != nil || !t.idle {
		return err
	}
	for folder, names := range map[string]map[string]time.Time{endedFolder: ended, deletedFolder: t.seen.deleted} {
		for id, modified := range names {
			if _, listed := t.seen.backups[id]; !listed && !t.needed[id] && t.seen.now.Sub(modified) > 24*time.Hour {
				t.gone = append(t.gone, folder+id)
			}
		}
	}
	return nil
}

const (
	// mergedSamples has the samples of many runs. They are put together when there are more than samplesCount objects,
	// since each process reads all of them.
	mergedSamples = "merged"
	samplesCount  = 64
	samplesBytes  = 1 << 20
)

// samples finds the samples that can go: those of runs without packs, and those that it has merged.
func (t *tidying) samples(ctx context.Context) error {
	recorded := map[string]bool{}
	for _, run := range t.seen.running {
		recorded[run.id.String()] = run.alive || !run.record.Complete
	}
	var small []Object
	err := t.r.store.List(ctx, sampleFolder, func(o Object) error {
		run, _, _ := strings.Cut(strings.TrimPrefix(o.Name, sampleFolder), "/")
		switch {
		case run != mergedSamples && !t.needed[run]:
			t.gone = append(t.gone, o.Name)
		case !recorded[run] && o.Size < samplesBytes/2:
			small = append(small, o)
		}
		return nil
	})
	if err != nil || len(small) <= samplesCount {
		return err
	}
	var merged []byte
	count := 0
	put := func() error {
		name := fmt.Sprintf("%s%s/%v-%d", sampleFolder, mergedSamples, t.run, count)
		count++
		text := merged
		merged = nil
		return t.r.store.Put(ctx, name, t.r.secrets.seal(nil, text, name, 0))
	}
	for _, o := range small {
		b, err := t.r.store.Get(ctx, o.Name, 0, o.Size)
		if err == nil {
			b, err = t.r.secrets.open(b, o.Name, 0)
		}
		if lost(err) {
			continue // the fault may be in the reading
		}
		if err != nil {
			return err
		}
		packs := map[packID][]uint64{}
		parseSamples(b, func(id packID, p uint64) {
			if t.there[id] {
				packs[id] = append(packs[id], p)
			}
		})
		for id, prints := range packs {
			merged = appendSamples(merged, id, prints)
		}
		if len(merged) >= samplesBytes {
			if err := put(); err != nil {
				return err
			}
		}
		t.gone = append(t.gone, o.Name)
	}
	if len(merged) > 0 {
		err = put()
	}
	return err
}
