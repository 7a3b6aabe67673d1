package replication

import (
	"math"

	"github.com/twinsan/twinsan/lsfs/tour"
	"github.com/twinsan/twinsan/replication/wire"
)

// tourLength decides when a resync stops collecting blocks for a tour, and sends them. Long tours are fastest. But
// collecting one takes minutes, which are lost if the link breaks. So after an attempt that has sent nothing, tours
// begin short and grow (Y10).
type tourLength struct {
	seen, most int // blocks that were looked at for this tour
}

const (
	shortTour, longTour = surveyedChunks * wire.ChunkBlocks, math.MaxInt / tourGrowth
	tourGrowth          = 16
)

// ends counts blocks that were looked at, and says whether the tour is to be sent now.
func (l *tourLength) ends(t *tour.Tour, blocks int) bool {
	if l.seen += blocks; l.seen < l.most && !t.Full() {
		return false
	}
	l.seen, l.most = 0, min(l.most*tourGrowth, longTour)
	return true
}
