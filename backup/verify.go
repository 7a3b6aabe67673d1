package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
)

const (
	// allSegments stands for the segments of a pack that is missing or has no readable table.
	allSegments = segmentsMax << 8
)

// Report is what Verify has found.
type Report struct {
	// Bytes is what was read of packs.
	Bytes uint64
	// Damaged are objects that are missing or not what was stored.
	Damaged []Damage
	// Lost are backups that are missing at the target, though nobody has deleted them. Only a Verify of all backups
	// looks for them.
	Lost []string
}

// Damage is one damaged object.
type Damage struct {
	Object string
	Err    error
	// Backups have content there. The rest of them can be read.
	Backups []Backup
}

// Verify reads everything that one backup needs, or all of them if id is empty. progress may be nil; it is told how
// many packs were read of how many. Later backups send again what is damaged: the next one of a volume whose last
// backup is damaged has to be whole, and Begin says so.
func (r *Repository) Verify(ctx context.Context, id string, progress func(done, total int)) (Report, error) {
	v := &verification{r: r, bad: map[string]*Damage{}, segments: map[place]bool{}, whole: map[uint32]bool{},
		verified: map[string]bool{}, progress: progress}
	err := v.run(ctx, id)
	out := Report{Bytes: v.bytes, Lost: v.lost}
	for _, d := range v.bad {
		out.Damaged = append(out.Damaged, *d)
	}
	slices.SortFunc(out.Damaged, func(a, b Damage) int { return strings.Compare(a.Object, b.Object) })
	return out, err
}

type verification struct {
	r        *Repository
	lost     []string
	progress func(int, int)
	// marks are those that earlier runs have left, and verified the backups that this run reads.
	marks    map[uint32]damagedPack
	verified map[string]bool

	mu    sync.Mutex
	bytes uint64
	done  int
	// bad are the damaged objects by name that the verified backups need.
	bad map[string]*Damage
	// segments are the damaged segments of packs, also those that other backups need or none. whole are marked packs
	// without any damage.
	segments map[place]bool
	whole    map[uint32]bool
}

func (v *verification) run(ctx context.Context, id string) (err error) {
	ids := []string{id}
	if id == "" {
		if ids, err = v.r.ids(ctx); err != nil {
			return err
		}
	}
	for _, id := range ids {
		v.verified[id] = true
	}
	if v.marks, err = v.r.marks(ctx); err != nil {
		return err
	}
	packs := 0
	err = v.r.store.List(ctx, packFolder, func(Object) error { packs++; return nil })
	if err != nil {
		return err
	}
	groups := uint32(packs/v.r.limits.counted + 1)
	for group := range groups {
		u := newUsage(v.r, func(pack uint32) bool { return pack%groups == group })
		for _, id := range ids {
			if err := v.maps(ctx, u, id); err != nil {
				return err
			}
		}
		if err := v.packs(ctx, u); err != nil {
			return err
		}
	}
	if err := v.leaveMarks(ctx); err != nil || id != "" {
		return err
	}
	v.lost, err = v.r.Lost(ctx)
	return err
}

func (v *verification) note(object string, err error) *Damage {
	v.mu.Lock()
	defer v.mu.Unlock()
	d := v.bad[object]
	if d == nil {
		d = &Damage{Object: object, Err: err}
		v.bad[object] = d
	}
	return d
}

// maps counts what a backup needs.
func (v *verification) maps(ctx context.Context, u *usage, id string) error {
	_, m, err := v.r.open(ctx, id)
	if lost(err) {
		v.note(manifestFolder+id, err)
		return nil
	}
	if err != nil {
		return err
	}
	return u.addMap(ctx, m, func(l layer, err error) error {
		v.damaged(l.pack, int(l.segment), err)
		return nil
	})
}

func (v *verification) damaged(pack uint32, segment int, err error) {
	v.note(v.r.packs.id(pack).name(), err)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.segments[place{pack, uint32(segment) << 8}] = true
}

// packs reads the segments that are needed.
func (v *verification) packs(ctx context.Context, u *usage) error {
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(uploads)
	for pack := range u.packs {
		work.Go(func() error {
			err := v.pack(ctx, u, pack)
			v.mu.Lock()
			defer v.mu.Unlock()
			if v.done++; v.progress != nil && err == nil {
				v.progress(v.done, max(v.done, len(u.packs)))
			}
			return err
		})
	}
	return work.Wait()
}

func (v *verification) pack(ctx context.Context, u *usage, pack uint32) error {
	name := v.r.packs.id(pack).name()
	b, err := v.r.store.Get(ctx, name, 0, objectMax)
	var t *packTable
	if err == nil {
		t, err = v.r.parseHeader(b, name)
	}
	if err != nil && !lost(err) {
		return err
	}
	v.mu.Lock()
	v.bytes += uint64(len(b))
	v.mu.Unlock()
	if err != nil {
		v.damaged(pack, segmentsMax, err)
		return nil
	}
	whole := true
	for i := range max(len(t.segments), len(u.packs[pack])) {
		needed := u.count(pack, i) > 0
		if !needed && (len(t.segments) <= i || t.segments[i].kind == segmentGone) {
			continue
		}
		err := v.segment(u, t, b, pack, i)
		if err == nil {
			continue
		}
		whole = false
		if needed {
			v.damaged(pack, i, err)
			continue
		}
		// Other backups may need it, or use its blocks again.
		v.mu.Lock()
		v.segments[place{pack, uint32(i) << 8}] = true
		v.mu.Unlock()
	}
	if _, marked := v.marks[pack]; marked && whole {
		v.mu.Lock()
		v.whole[pack] = true
		v.mu.Unlock()
	}
	return nil
}

func (v *verification) segment(u *usage, t *packTable, object []byte, pack uint32, i int) error {
	if len(t.segments) <= i {
		return ErrDamaged
	}
	s := t.segments[i]
	text, err := v.r.secrets.open(bytes.Clone(t.cut(object, s.extent)), v.r.packs.id(pack).name(), i)
	if err == nil {
		text, err = v.r.decoder.DecodeAll(text, nil)
	}
	if err != nil {
		return ErrDamaged
	}
	if s.kind != segmentData {
		return nil // it was parsed with the object that refers to it
	}
	c, err := parseContent(text)
	for slot := 0; slot < segmentBlocks && err == nil; slot++ {
		if u.has(pack, i, slot) && c.at[slot] == 0 {
			err = ErrDamaged
		}
	}
	return err
}

// leaveMarks leaves word of damaged packs for later runs, and which backups suffer. Findings of an earlier Verify stay
// for the backups that this one has not read.
func (v *verification) leaveMarks(ctx context.Context) error {
	if len(v.bad)+len(v.segments)+len(v.whole) == 0 {
		return nil
	}
	all, err := v.r.List(ctx)
	if err != nil {
		return err
	}
	marks := map[uint32]*damagedPack{}
	for p := range v.segments {
		marks[p.pack] = &damagedPack{}
	}
	for _, b := range all {
		if d := v.bad[manifestFolder+b.ID]; d != nil {
			d.Backups = append(d.Backups, b)
			continue
		}
		hurt, err := v.hurt(ctx, b.ID, marks)
		if err != nil {
			return err
		}
		for pack, m := range marks {
			if hurt[pack] {
				if d := v.bad[v.r.packs.id(pack).name()]; d != nil {
					d.Backups = append(d.Backups, b)
				}
			}
			if hurt[pack] || v.remembered(pack, b.ID) {
				m.Backups = append(m.Backups, b.ID)
			}
		}
	}
	for pack, m := range marks {
		text, err := json.Marshal(m)
		if err != nil {
			return err
		}
		name := v.r.packs.id(pack).mark()
		if err := v.r.store.Put(ctx, name, v.r.secrets.seal(nil, text, name, 0)); err != nil {
			return err
		}
	}
	for pack := range v.whole {
		if marks[pack] != nil || slices.ContainsFunc(all, func(b Backup) bool { return v.remembered(pack, b.ID) }) {
			continue
		}
		if err := v.r.store.Delete(ctx, v.r.packs.id(pack).mark()); err != nil {
			return err
		}
	}
	return nil
}

// remembered returns true if an earlier Verify has found out that a backup suffers from a pack, and this one does not
// read the backup.
func (v *verification) remembered(pack uint32, id string) bool {
	return !v.verified[id] && slices.Contains(v.marks[pack].Backups, id)
}

// hurt returns the packs among the marked ones where a backup needs a damaged segment.
func (v *verification) hurt(ctx context.Context, id string, marks map[uint32]*damagedPack) (map[uint32]bool, error) {
	if len(marks) == 0 {
		return nil, nil
	}
	_, m, err := v.r.open(ctx, id)
	if err != nil {
		if lost(err) || errors.Is(err, ErrNoBackup) {
			err = nil
		}
		return nil, err
	}
	hurt := map[uint32]bool{}
	u := newUsage(v.r, func(pack uint32) bool { return marks[pack] != nil })
	err = u.addMap(ctx, m, func(layer, error) error { return nil })
	for pack, bits := range u.packs {
		for i := range bits {
			bad := v.segments[place{pack, uint32(i) << 8}] || v.segments[place{pack, allSegments}]
			if bad && u.count(pack, i) > 0 {
				hurt[pack] = true
			}
		}
	}
	return hurt, err
}
