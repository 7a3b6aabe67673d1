package backup

import (
	"context"
	"fmt"
)

// Range is a part of a volume, in bytes.
type Range struct{ Offset, Length uint64 }

// Content is the content of one backup, to be read in any order. Its methods may be called at the same time. It keeps
// some segments in RAM, 16 MiB at most, so that blocks that were saved together are read once.
type Content struct {
	r        *Repository
	size     uint64
	m        volumeMap
	sections *lru[uint64, section]
	segments *lru[place, *content]
}

// Content opens a backup. It does not hold the backup: the caller sees to it that nobody deletes it.
func (r *Repository) Content(ctx context.Context, id string) (*Content, error) {
	b, m, err := r.open(ctx, id)
	if err != nil {
		return nil, err
	}
	return &Content{r: r, size: b.Size, m: m, sections: newLRU[uint64, section](4),
		segments: newLRU[place, *content](16)}, nil
}

// Ranges returns the parts of the volume that may have content, in order. Everything else is zero.
func (c *Content) Ranges() (list []Range) {
	for _, s := range c.m.sections {
		start := s.number * c.m.blocks * blockBytes
		if c.size <= start {
			break // the last section ends behind the volume
		}
		length := min(c.m.blocks*blockBytes, c.size-start)
		if n := len(list); n > 0 && list[n-1].Offset+list[n-1].Length == start {
			list[n-1].Length += length
		} else {
			list = append(list, Range{start, length})
		}
	}
	return list
}

// ReadAt fills dst with the content from an offset on; both are multiples of 4096. Bytes behind the end of the backup
// are zero. lost are the parts of dst whose content is lost at the target.
func (c *Content) ReadAt(ctx context.Context, dst []byte, offset uint64) (lost []Range, err error) {
	if offset%blockBytes != 0 || len(dst)%blockBytes != 0 {
		return nil, fmt.Errorf("content is read in blocks of %d bytes, and not %d bytes at %d", blockBytes, len(dst),
			offset)
	}
	clear(dst)
	first, end := offset/blockBytes, (offset+uint64(len(dst)))/blockBytes
	w := &window{}
	for _, part := range c.m.sections {
		start := part.number * c.m.blocks
		if start+c.m.blocks <= first {
			continue
		}
		if end <= start {
			break
		}
		s, err := c.section(ctx, part)
		if err != nil {
			return nil, err
		}
		for at := max(first, start); at < min(end, start+c.m.blocks); at++ {
			switch {
			case s == nil:
				lost = addLost(lost, at*blockBytes)
			case s[at-start].pack != 0:
				w.at, w.places = append(w.at, at), append(w.places, s[at-start])
			}
		}
	}
	x := &reading{r: c.r, tolerant: true, buffers: make(chan []byte, 1), cache: c.segments}
	x.buffers <- nil
	if err := x.fill(ctx, w); err != nil {
		return nil, err
	}
	for i, at := range w.at {
		if w.places[i].pack == 0 {
			lost = addLost(lost, at*blockBytes)
			continue
		}
		copy(dst[(at-first)*blockBytes:], w.data[i*blockBytes:][:blockBytes])
	}
	return lost, nil
}

// section returns the map of a section, or nil if that is lost.
func (c *Content) section(ctx context.Context, part sectionMap) (section, error) {
	if s, ok := c.sections.get(part.number); ok {
		return s, nil
	}
	s := make(section, c.m.blocks)
	if err := c.r.section(ctx, part.layers, s); lost(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	c.sections.put(part.number, s)
	return s, nil
}

// addLost adds a block.
func addLost(list []Range, offset uint64) []Range {
	if n := len(list); n > 0 && list[n-1].Offset+list[n-1].Length == offset {
		list[n-1].Length += blockBytes
		return list
	}
	return append(list, Range{offset, blockBytes})
}
