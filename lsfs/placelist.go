package lsfs

// placesMax bounds the runs of places that are listed for one block.
const placesMax = 16

// placeList collects the places of blocks, in the order in which the blocks are met.
type placeList struct {
	repairs []repair
	index   map[BID]int
}

func (l *placeList) add(b suspect, p Place) {
	if l.index == nil {
		l.index = make(map[BID]int)
	}
	i, ok := l.index[b.bid]
	if !ok {
		i = len(l.repairs)
		l.index[b.bid], l.repairs = i, append(l.repairs, repair{suspect: b})
	}
	l.repairs[i].places = addPlace(l.repairs[i].places, p, placesMax)
}

func (l *placeList) has(b BID) bool {
	_, ok := l.index[b]
	return ok
}

// take empties the list.
func (l *placeList) take() []repair {
	repairs := l.repairs
	*l = placeList{}
	return repairs
}
