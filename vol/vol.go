// Package vol has the numbers by which every floor speaks of a volume: the volume's own, those of its blocks, and
// those of its operations. Sets of chunks are here too, and sizes in bytes as people write them.
package vol

// ID names a volume or a snapshot in the whole cluster. It is never reused; zero is no volume.
type ID uint64

// BlockNo counts the 4 KiB blocks of a volume.
type BlockNo uint64

// Epoch counts the reigns of a volume: it rises at every change of owner or in-sync set.
type Epoch uint64

// Seq numbers the operations of one volume without gaps, across epochs.
type Seq uint64

// OpID names one operation of a volume.
type OpID struct {
	Epoch Epoch
	Seq   Seq
}

// Before says whether the operation came before another one of its volume.
func (id OpID) Before(other OpID) bool {
	return id.Epoch < other.Epoch || id.Epoch == other.Epoch && id.Seq < other.Seq
}
