package lsfs

import (
	"fmt"

	"github.com/twinsan/twinsan/vol"
)

// Place is a run of blocks of a volume.
type Place struct {
	Volume vol.ID
	Start  vol.BlockNo
	Blocks uint64
}

func (p Place) String() string {
	return fmt.Sprintf("volume %d blocks %d to %d", p.Volume, p.Start, uint64(p.Start)+p.Blocks-1)
}

// addPlace extends the last run of a list by p if p continues it. Else it appends p, unless the list has limit runs.
func addPlace(places []Place, p Place, limit int) []Place {
	if n := len(places); n > 0 && places[n-1].Volume == p.Volume &&
		places[n-1].Start+vol.BlockNo(places[n-1].Blocks) == p.Start {
		places[n-1].Blocks += p.Blocks
	} else if n < limit {
		places = append(places, p)
	}
	return places
}
