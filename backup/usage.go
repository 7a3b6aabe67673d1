package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	mathbits "math/bits"

	"github.com/zeebo/blake3"

	"github.com/twinsan/twinsan/compress"
)

// usage says which segments and blocks of packs some backups need.
type usage struct {
	r *Repository
	// want chooses the packs that are counted.
	want func(pack uint32) bool
	// packs has for each segment a bit for each slot. A segment with layers has one bit.
	packs map[uint32][][segmentBlocks / 64]uint64
	// seen are sections that were counted, by their layers: backups share most of them.
	seen map[[16]byte]struct{}
}

// usagePacks is how many packs are counted at once, which takes 60 MiB.
const usagePacks = 100_000

// wasteMin is the share of a pack that must be unused before it is rewritten: 1 / wasteMin.
const wasteMin = 4

func newUsage(r *Repository, want func(uint32) bool) *usage {
	return &usage{r: r, want: want, packs: map[uint32][][segmentBlocks / 64]uint64{}, seen: map[[16]byte]struct{}{}}
}

func (u *usage) mark(p place) {
	if !u.want(p.pack) {
		return
	}
	bits := u.packs[p.pack]
	if n := p.segment() + 1; len(bits) < n {
		bits = append(bits, make([][segmentBlocks / 64]uint64, n-len(bits))...)
		u.packs[p.pack] = bits
	}
	bits[p.segment()][p.slot()/64] |= 1 << (p.slot() % 64)
}

func (u *usage) has(pack uint32, segment, slot int) bool {
	bits := u.packs[pack]
	return segment < len(bits) && bits[segment][slot/64]>>(slot%64)&1 == 1
}

// count returns how many blocks of a segment are needed.
func (u *usage) count(pack uint32, segment int) (n int) {
	if bits := u.packs[pack]; segment < len(bits) {
		for _, b := range bits[segment] {
			n += mathbits.OnesCount64(b)
		}
	}
	return n
}

// add counts a backup. Without its whole map nobody can tell what it needs, so any damage there is an error.
func (u *usage) add(ctx context.Context, id string) error {
	_, m, err := u.r.open(ctx, id)
	if errors.Is(err, ErrNoBackup) {
		if gone, err2 := u.r.isDeleted(ctx, id); gone || err2 != nil {
			return err2
		}
	}
	if err == nil {
		err = u.addMap(ctx, m, func(_ layer, err error) error { return err })
	}
	if lost(err) || errors.Is(err, ErrNoBackup) {
		return fmt.Errorf("the map of backup %s cannot be read, so nobody knows what it needs: delete it (%w)", id, err)
	}
	return err
}

// addMap counts what a map leads to. damaged is called for layers that are lost.
func (u *usage) addMap(ctx context.Context, m volumeMap, damaged func(layer, error) error) error {
	s := make(section, m.blocks)
	for _, part := range m.sections {
		key := part.key()
		if _, ok := u.seen[key]; ok {
			continue
		}
		u.seen[key] = struct{}{}
		clear(s)
		for _, l := range part.layers {
			u.mark(place{l.pack, l.segment << 8})
			runs, err := u.r.layer(ctx, l, m.blocks)
			if lost(err) {
				err = damaged(l, err)
			}
			if err != nil {
				return err
			}
			s.paint(runs)
		}
		for _, p := range s {
			if p.pack != 0 {
				u.mark(p)
			}
		}
	}
	return nil
}

// key names the content of a section: sections with the same layers are equal.
func (s *sectionMap) key() [16]byte {
	b := make([]byte, 0, 12*len(s.layers))
	for _, l := range s.layers {
		for _, v := range []uint32{l.pack, l.segment, l.offset} {
			b = binary.LittleEndian.AppendUint32(b, v)
		}
	}
	sum := blake3.Sum256(b)
	return [16]byte(sum[:16])
}

// wasted returns true if a pack is not needed, or if rewriting it pays.
func (u *usage) wasted(ctx context.Context, pack uint32, size int64) (bool, error) {
	used := 0
	for segment := range u.packs[pack] {
		used += u.count(pack, segment)
	}
	const full = packSegments * segmentBlocks
	if used == 0 {
		return true, nil
	}
	if size < u.r.limits.rewrite || used > full-full/wasteMin {
		return false, nil
	}
	t, err := u.r.table(ctx, pack)
	if err != nil {
		if lost(err) {
			err = nil
		}
		return false, err
	}
	there, need := int64(0), int64(0)
	for i, s := range t.segments {
		there += int64(s.length)
		need += int64(s.length) * int64(u.count(pack, i)) / int64(max(1, s.blocks))
	}
	return need < there-there/wasteMin, nil
}

// rest returns a pack without what nobody needs, to take the place of the old one; nil: the old one stays. Segments and
// slots keep their numbers, so no map changes, and an old version that a target gives out is right as well. If anything
// that was read is damaged, the old pack stays: the fault may be in the reading, and the object at the target whole.
func (u *usage) rest(ctx context.Context, pack uint32, size int64) ([]byte, error) {
	if wasted, err := u.wasted(ctx, pack, size); err != nil || !wasted {
		return nil, err
	}
	id := u.r.packs.id(pack)
	b, err := u.r.store.Get(ctx, id.name(), 0, objectMax)
	if err == nil {
		b, err = u.shrunk(b, pack, id)
	}
	if lost(err) {
		return nil, nil
	}
	return b, err
}

// shrunk returns a pack without what nobody needs. It opens all that it keeps.
func (u *usage) shrunk(b []byte, pack uint32, id packID) ([]byte, error) {
	name := id.name()
	t, err := u.r.parseHeader(b, name)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	n := newPack(id, pack, make([]byte, 0, len(b)+packRoom))
	n.prints = make([][]print, len(t.segments))
	prints, err := u.r.secrets.open(bytes.Clone(t.cut(b, t.prints)), name, partPrints)
	if err == nil {
		err = parsePrints(prints, func(segment, slot int, p print) {
			if segment < len(n.prints) && u.has(pack, segment, slot) {
				for len(n.prints[segment]) <= slot {
					n.prints[segment] = append(n.prints[segment], print{})
				}
				n.prints[segment][slot] = p
			}
		})
	}
	if err != nil {
		return nil, err
	}
	compressor := compress.New()
	for i, s := range t.segments {
		used := u.count(pack, i)
		if used == 0 {
			n.table.segments = append(n.table.segments, packSegment{})
			continue
		}
		sealed := t.cut(b, s.extent)
		text, err := u.r.secrets.open(bytes.Clone(sealed), name, i)
		if err != nil {
			return nil, err
		}
		if s.kind == segmentData && used < s.blocks {
			if text, err = u.needed(pack, i, text); err != nil {
				return nil, err
			}
			sealed = u.r.secrets.seal(nil, compressor.Frame(text), name, i)
			s.blocks = used
		}
		s.extent = extent{uint32(len(n.buf) - packRoom), uint32(len(sealed))}
		n.buf = append(n.buf, sealed...)
		n.table.segments = append(n.table.segments, s)
	}
	return n.finish(u.r.secrets), nil
}

// needed returns the text of a segment with the blocks that are needed.
func (u *usage) needed(pack uint32, segment int, packed []byte) ([]byte, error) {
	text, err := u.r.decoder.DecodeAll(packed, nil)
	if err != nil {
		return nil, ErrDamaged
	}
	c, err := parseContent(text)
	if err != nil {
		return nil, err
	}
	has := func(slot int) bool { return c.at[slot] != 0 && u.has(pack, segment, slot) }
	out := appendSlots(nil, has)
	for slot := range segmentBlocks {
		if has(slot) {
			out = append(out, c.block(slot)...)
		}
	}
	return out, nil
}
