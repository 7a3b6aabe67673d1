package lsfs

import (
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// readingHosts read volumes at random beside the operations of a test. They see whole blocks, old or new, never a
// mixture.
type readingHosts struct {
	count  int
	blocks int                                         // of one read
	place  func(rng *rand.Rand, v *Volume) vol.BlockNo // it may be outside of the volume
	whole  func(block []byte) bool
}

// start lets them read until quiet is called.
func (r readingHosts) start(t *testing.T, s *Store, seed uint64) (quiet func()) {
	var group sync.WaitGroup
	stop := make(chan struct{})
	for i := range r.count {
		group.Go(func() {
			rng, buf := rand.New(rand.NewPCG(seed, uint64(i))), make([]byte, r.blocks*dedup.BlockSize)
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := r.read(t, s, rng, buf); err != nil {
					t.Error(err)
					return
				}
				if lab.Race {
					time.Sleep(time.Millisecond) // the detector finds a race without the two sides meeting in time
				}
			}
		})
	}
	return func() {
		close(stop)
		group.Wait()
	}
}

// read reads from any volume once. That may be deleted or resized meanwhile.
func (r readingHosts) read(t *testing.T, s *Store, rng *rand.Rand, buf []byte) error {
	ids := s.Volumes()
	v := s.Volume(ids[rng.IntN(len(ids))])
	if v == nil {
		return nil
	}
	if off := uint64(r.place(rng, v)) * dedup.BlockSize; !v.TryRead(off, buf) {
		if err := v.Read(t.Context(), off, buf); errors.Is(err, ErrNoVolume) || errors.Is(err, ErrRange) {
			return nil
		} else if err != nil {
			return err
		}
	}
	for ; len(buf) > 0; buf = buf[dedup.BlockSize:] {
		if !r.whole(buf[:dedup.BlockSize]) {
			return errors.New("a mixed block")
		}
	}
	return nil
}
