package link

import "sync/atomic"

// Hosts may bring short writes faster than a link carries them, until hundreds of MiB wait in its queue: seconds at
// 1 Gbit/s. Some frames are of no use that late, because their age counts: beacons and their answers (L1), and
// forwarded requests (Z3). These express frames overtake the others, and keep their order among themselves.

const (
	// expressEvery is how many bytes of other frames may be written before the express frames get their turn.
	expressEvery = 256 << 10
	// expressMax is the length of waiting express frames at which senders of data wait (Crowded).
	expressMax = 1 << 20
)

// express is what a link knows of its express frames besides their bytes, which are in its queue.
type express struct {
	spare []byte // used by the writer

	full atomic.Bool // expressMax bytes wait
	Line             // callers of WithRoom
}

// Crowded says whether an express frame with data should wait for its turn, by WithRoom.
func (l *Link) Crowded() bool { return l.express.full.Load() || l.express.Waits() }

// WithRoom calls queue when few express frames wait, or when the link is closed. Callers take turns.
func (l *Link) WithRoom(queue func()) { l.express.Pass(l.express.full.Load, l.closed, queue) }

// taken notes that the writer has taken the express frames. Called with mu.
func (x *express) taken() {
	if x.full.Swap(false) {
		x.Wake()
	}
}
