package lsfs

// growth says when a pool has filled so far that the search for duplicates cannot wait for its hour. A new copy of
// data that the other node stores once may need several times that room until it is merged.
//
// A pass is due when the pool has grown, since the last one began, by more than the room that is left. So a pool that
// fills with unique data takes seven passes more, and one that is only overwritten takes none.
type growth struct {
	known  bool
	lowest int64 // the lowest level since the last pass began
}

// leastGrowth is the divisor of the usable size that gives the least growth for a pass.
const leastGrowth = 100

// due takes the pool's usage, and the bytes that merging has freed so far. These count as used: a resync may take them
// as soon as they are free. A pool that is full at its start is due at once.
func (g *growth) due(u usage, merged int64) bool {
	level, least := u.charged+merged, u.usable/leastGrowth
	if !g.known {
		g.known, g.lowest = true, level-least
	}
	g.lowest = min(g.lowest, level)
	return level-g.lowest >= max(u.room(), least)
}

// begin notes that a pass begins.
func (g *growth) begin(u usage, merged int64) { g.known, g.lowest = true, u.charged+merged }
