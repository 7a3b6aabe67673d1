package tour

import (
	"cmp"
	"slices"

	"github.com/twinsan/twinsan/vol"
)

// lane has the blocks of a tour that one disk has yet to read.
type lane struct {
	disk   uint16
	sorted []vol.BlockNo // the next ones, by spot
	zones  []*zone       // the rest; no zone is empty
}

// sortedMax bounds the sorted blocks of a lane: 2 MiB. A zone that is reduced more than fourfold may have more blocks,
// and is then passed several times.
const sortedMax = 4 * zonePages

func (l *lane) empty() bool { return len(l.sorted) == 0 && len(l.zones) == 0 }

// take removes the next blocks, at most n, and returns them in ascending order.
func (l *lane) take(n int, locate Locator) []vol.BlockNo {
	if len(l.sorted) == 0 {
		l.sorted = l.zones[0].take(sortedMax)
		sortBySpot(l.sorted, locate)
		if l.zones[0].empty() {
			l.zones = l.zones[1:]
		}
	}
	part := slices.Clone(l.sorted[:min(n, len(l.sorted))])
	l.sorted = l.sorted[len(part):]
	slices.Sort(part)
	return part
}

func sortBySpot(blocks []vol.BlockNo, locate Locator) {
	type located struct {
		spot  Spot
		block vol.BlockNo
	}
	list := make([]located, len(blocks))
	for i, spot := range locate.all(blocks) {
		list[i] = located{spot, blocks[i]}
	}
	slices.SortFunc(list, func(a, b located) int { return cmp.Compare(a.spot, b.spot) })
	for i := range list {
		blocks[i] = list[i].block
	}
}
