package backup

import (
	"bytes"
	"testing"
)

// Objects from a target are authenticated before they are parsed, except for headers. The parsers take anything all the
// same: a key may be in wrong hands, and a version of this program may write nonsense.
func FuzzParsers(f *testing.F) {
	list := &packs{numbers: map[packID]uint32{}}
	pack := list.number(packID{runID{1}, 7})
	table := packTable{segments: []packSegment{{segmentData, extent{0, 100}, 3}, {segmentMap, extent{100, 50}, 0}},
		prints: extent{150, 90}}
	runs := []run{{1, 2, place{pack, 5}}, {9, 1, place{}}}
	m := volumeMap{sectionMin, []sectionMap{{3, []layer{{pack, 1, extent{0, 20}}}}}}
	f.Add(byte(0), table.append(nil))
	f.Add(byte(1), appendRuns(nil, runs, list))
	f.Add(byte(2), appendMap(nil, m, list))
	f.Add(byte(3), appendSlots(nil, func(slot int) bool { return slot == 2 || slot > 200 }))
	f.Add(byte(4), appendPrints(nil, 1, []print{{1}, {}, {2}}))
	f.Add(byte(5), appendSamples(nil, packID{runID{1}, 7}, []uint64{32, 64}))
	f.Add(byte(6), append([]byte(manifestMagic), make([]byte, 20)...))
	f.Fuzz(func(t *testing.T, kind byte, b []byte) {
		list := &packs{numbers: map[packID]uint32{}}
		switch kind % 7 {
		case 0:
			if table, err := parsePackTable(b); err == nil {
				again, err := parsePackTable(table.append(nil))
				if err != nil || len(again.segments) != len(table.segments) || again.prints != table.prints {
					t.Fatalf("%+v became %+v, %v", table, again, err)
				}
				table.cut(b, table.prints)
			}
		case 1:
			runs, err := parseRuns(b, sectionMin, list)
			if err != nil {
				return
			}
			s := make(section, sectionMin)
			s.paint(runs)
			again, err := parseRuns(appendRuns(nil, runs, list), sectionMin, list)
			if err != nil {
				t.Fatal(err)
			}
			other := make(section, sectionMin)
			other.paint(again)
			for i := range s {
				if s[i] != other[i] {
					t.Fatalf("block %d at %+v became %+v", i, s[i], other[i])
				}
			}
		case 2:
			if m, err := parseMap(b, list); err == nil {
				text := appendMap(nil, m, list)
				if again, err := parseMap(text, list); err != nil || !bytes.Equal(appendMap(nil, again, list), text) {
					t.Fatalf("%+v became %+v, %v", m, again, err)
				}
			}
		case 3:
			if c, err := parseContent(b); err == nil {
				for slot := range segmentBlocks {
					c.block(slot)
				}
			}
		case 4:
			parsePrints(b, func(segment, slot int, _ print) {
				if segmentsMax <= segment || segmentBlocks <= slot {
					t.Fatalf("segment %d, slot %d", segment, slot)
				}
			})
		case 5:
			parseSamples(b, func(packID, uint64) {})
		case 6:
			parseManifestHeader(b)
			parsePackName(string(b))
			ParseKey(string(b))
		}
	})
}
