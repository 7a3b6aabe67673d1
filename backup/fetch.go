package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
)

// table returns the table of a pack.
func (r *Repository) table(ctx context.Context, pack uint32) (*packTable, error) {
	if t, ok := r.tables.get(pack); ok {
		return t, nil
	}
	name := r.packs.id(pack).name()
	b, err := r.store.Get(ctx, name, 0, packRoom)
	if err != nil {
		return nil, err
	}
	t, err := r.parseHeader(b, name)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	r.tables.put(pack, t)
	return t, nil
}

func (r *Repository) parseHeader(b []byte, name string) (*packTable, error) {
	if len(b) < packHeader || string(b[:3]) != packMagic[:3] {
		return nil, ErrDamaged
	}
	if b[3] > Version {
		return nil, fmt.Errorf("it has format version %d, and this program reads up to %d: use a newer twinsan", b[3],
			Version)
	}
	end := packHeader + int64(binary.LittleEndian.Uint32(b[4:]))
	if int64(len(b)) < end {
		return nil, ErrDamaged
	}
	text, err := r.secrets.open(bytes.Clone(b[packHeader:end]), name, partTable)
	if err != nil {
		return nil, err
	}
	t, err := parsePackTable(text)
	t.start = end
	return &t, err
}

// text returns one sealed text of a pack. locate finds it in the table. A pack may be rewritten between the reads of
// its table and of the text: then it is read once more.
func (r *Repository) text(ctx context.Context, pack uint32, part int, locate func(*packTable) extent) ([]byte, error) {
	name := r.packs.id(pack).name()
	for again := false; ; again = true {
		t, err := r.table(ctx, pack)
		if err != nil {
			return nil, err
		}
		x := locate(t)
		if x.length == 0 {
			err = ErrDamaged
		} else {
			var b []byte
			if b, err = r.store.Get(ctx, name, t.start+int64(x.offset), int64(x.length)); err != nil {
				return nil, err
			}
			if b, err = r.secrets.open(b, name, part); err == nil {
				return b, nil
			}
		}
		r.tables.drop(pack)
		if again {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
}

// segment returns an unpacked segment.
func (r *Repository) segment(ctx context.Context, pack uint32, segment int, kind segmentKind) ([]byte, error) {
	b, err := r.text(ctx, pack, segment, func(t *packTable) extent {
		if len(t.segments) <= segment || t.segments[segment].kind != kind {
			return extent{}
		}
		return t.segments[segment].extent
	})
	if err != nil {
		return nil, err
	}
	if b, err = r.decoder.DecodeAll(b, nil); err != nil {
		return nil, r.damaged(pack)
	}
	return b, nil
}

// content returns a segment with blocks.
func (r *Repository) content(ctx context.Context, pack uint32, segment int) (*content, error) {
	b, err := r.segment(ctx, pack, segment, segmentData)
	if err != nil {
		return nil, err
	}
	c, err := parseContent(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.packs.id(pack).name(), err)
	}
	return c, nil
}

// layer returns the runs of a layer of a section with a number of blocks.
func (r *Repository) layer(ctx context.Context, l layer, blocks uint64) ([]run, error) {
	key := layerText{l.pack, l.segment}
	b, ok := r.texts.get(key)
	if !ok {
		var err error
		if b, err = r.segment(ctx, l.pack, int(l.segment), segmentMap); err != nil {
			return nil, err
		}
		r.texts.put(key, b)
	}
	if len(b) < int(l.offset)+int(l.length) {
		return nil, fmt.Errorf("%s: %w", r.packs.id(l.pack).name(), ErrDamaged)
	}
	runs, err := parseRuns(b[l.offset:][:l.length], blocks, &r.packs)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", r.packs.id(l.pack).name(), err)
	}
	return runs, nil
}

// section puts the layers of a section together.
func (r *Repository) section(ctx context.Context, layers []layer, s section) error {
	for _, l := range layers {
		runs, err := r.layer(ctx, l, uint64(len(s)))
		if err != nil {
			return err
		}
		s.paint(runs)
	}
	return nil
}

func (r *Repository) damaged(pack uint32) error {
	return fmt.Errorf("%s: %w", r.packs.id(pack).name(), ErrDamaged)
}
