package backup

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"

	"github.com/twinsan/twinsan/compress"
)

// Part of the format, do not change.
const (
	manifestFolder = "backups/"
	manifestMagic  = "TWM\x01"
	manifestHeader = 12
	knownMax       = 32

	partHead = 0
	partMap  = 1
)

// layer is where encoded runs of a section stand: in a segment of the kind map.
type layer struct {
	pack    uint32
	segment uint32
	extent
}

// volumeMap leads to every block of a volume. Sections without layers are zero and left out.
type volumeMap struct {
	// blocks is the number of blocks of a section.
	blocks   uint64
	sections []sectionMap
}

// sectionMap has the layers of one section, the oldest first.
type sectionMap struct {
	number uint64
	layers []layer
}

// manifest is the object that makes a backup exist:
//
//	 0  "TWM", version u8 (1)
//	 4  bytes of the sealed head u32, bytes of the sealed map u32
//	12  sealed head: JSON of Backup
//	..  sealed map, see appendMap
func (r *Repository) manifest(b *Backup, m volumeMap) ([]byte, error) {
	head, err := json.Marshal(b)
	if err != nil {
		return nil, err
	}
	name := manifestFolder + b.ID
	out := append([]byte(manifestMagic), make([]byte, manifestHeader-len(manifestMagic))...)
	out = r.secrets.seal(out, head, name, partHead)
	binary.LittleEndian.PutUint32(out[4:], uint32(len(out)-manifestHeader))
	end := len(out)
	out = r.secrets.seal(out, compress.New().Frame(appendMap(nil, m, &r.packs)), name, partMap)
	binary.LittleEndian.PutUint32(out[8:], uint32(len(out)-end))
	return out, nil
}

func parseManifestHeader(b []byte) (head, sections int64, err error) {
	if len(b) < manifestHeader || string(b[:3]) != manifestMagic[:3] {
		return 0, 0, ErrDamaged
	}
	if b[3] > Version {
		return 0, 0, fmt.Errorf("a backup has format version %d, and this program reads up to %d: use a newer twinsan",
			b[3], Version)
	}
	head, sections = int64(binary.LittleEndian.Uint32(b[4:])), int64(binary.LittleEndian.Uint32(b[8:]))
	if objectMax < head || objectMax < sections {
		return 0, 0, ErrDamaged
	}
	return head, sections, nil
}

// appendMap encodes the map of a volume:
//
//	blocks of a section uvarint
//	number of packs uvarint; for each: run [16], number uvarint
//	for each section with layers: number less that of the section before (the first: plus 1), number of layers;
//	for each layer its pack (0: the first in the list), segment, offset and length in it; all uvarints
func appendMap(b []byte, m volumeMap, packs *packs) []byte {
	index, list := map[uint32]uint64{}, []uint32{}
	for _, s := range m.sections {
		for _, l := range s.layers {
			if _, ok := index[l.pack]; !ok {
				index[l.pack] = uint64(len(list))
				list = append(list, l.pack)
			}
		}
	}
	b = binary.AppendUvarint(b, m.blocks)
	b = binary.AppendUvarint(b, uint64(len(list)))
	for _, p := range list {
		id := packs.id(p)
		b = append(b, id.run[:]...)
		b = binary.AppendUvarint(b, uint64(id.number))
	}
	before := ^uint64(0)
	for _, s := range m.sections {
		b = binary.AppendUvarint(b, s.number-before)
		b = binary.AppendUvarint(b, uint64(len(s.layers)))
		before = s.number
		for _, l := range s.layers {
			b = binary.AppendUvarint(b, index[l.pack])
			b = binary.AppendUvarint(b, uint64(l.segment))
			b = binary.AppendUvarint(b, uint64(l.offset))
			b = binary.AppendUvarint(b, uint64(l.length))
		}
	}
	return b
}

func parseMap(b []byte, packs *packs) (m volumeMap, err error) {
	n := numbers{b: b}
	m.blocks = n.next(sectionMax)
	if m.blocks < sectionMin || m.blocks&(m.blocks-1) != 0 {
		return m, ErrDamaged
	}
	var list []uint32
	for range n.next(uint64(len(b))) {
		id := packID{}
		copy(id.run[:], n.bytes(len(id.run)))
		if id.number = uint32(n.next(1<<32 - 1)); n.bad {
			return m, ErrDamaged
		}
		list = append(list, packs.number(id))
	}
	before := ^uint64(0)
	for len(n.b) > 0 {
		s := sectionMap{number: before + n.next(1<<40)}
		if s.number == before || 1<<40 < s.number {
			return m, ErrDamaged
		}
		before = s.number
		for range n.next(layersMax) {
			l := layer{}
			if at := n.next(uint64(len(list))); at < uint64(len(list)) {
				l.pack = list[at]
			} else {
				return m, ErrDamaged
			}
			l.segment = uint32(n.next(segmentsMax - 1))
			l.extent = extent{uint32(n.next(objectMax)), uint32(n.next(objectMax))}
			s.layers = append(s.layers, l)
		}
		m.sections = append(m.sections, s)
	}
	if n.bad {
		return m, ErrDamaged
	}
	return m, nil
}

func (r *Repository) parseHead(b []byte, length int64, id string) (*Backup, error) {
	if int64(len(b)) < manifestHeader+length {
		return nil, ErrDamaged
	}
	text, err := r.secrets.open(bytes.Clone(b[manifestHeader:manifestHeader+length]), manifestFolder+id, partHead)
	if err != nil {
		return nil, err
	}
	head := &Backup{}
	if err := json.Unmarshal(text, head); err != nil || head.ID != id {
		return nil, ErrDamaged
	}
	return head, nil
}

func (r *Repository) parseManifest(b []byte, id string) (*Backup, volumeMap, error) {
	length, rest, err := parseManifestHeader(b)
	if err != nil {
		return nil, volumeMap{}, err
	}
	if int64(len(b)) != manifestHeader+length+rest {
		return nil, volumeMap{}, ErrDamaged
	}
	head, err := r.parseHead(b, length, id)
	if err != nil {
		return nil, volumeMap{}, err
	}
	text, err := r.secrets.open(b[manifestHeader+length:], manifestFolder+id, partMap)
	if err != nil {
		return nil, volumeMap{}, err
	}
	if text, err = r.decoder.DecodeAll(text, nil); err != nil {
		return nil, volumeMap{}, ErrDamaged
	}
	m, err := parseMap(text, &r.packs)
	return head, m, err
}
