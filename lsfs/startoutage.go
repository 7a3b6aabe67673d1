package lsfs

import (
	"context"
	"errors"
	"fmt"
)

// A start may do without unreadable pages: it ends the log before one, and skips or replaces metadata. The next
// checkpoint makes that permanent. So the start first makes sure that the read errors last.

// errAnswers: a page that the start has done without can be read now.
var errAnswers = errors.New("a disk answers again")

// loadTries bounds how often a pool is loaded. The last try accepts a page that is unreadable only now and then.
const loadTries = 3

// load opens a pool and brings its state to the end of the log. It writes nothing, and starts no background work.
func load(ctx context.Context, c Config) (*Store, error) {
	for try := 1; ; try++ {
		if s, err := loadOnce(ctx, c, try == loadTries); !errors.Is(err, errAnswers) {
			return s, err
		}
	}
}

// rereads is how often a start asks for a page again: a bad contact fails reads at random.
const rereads = 3

// errorsLast repeats the last refused read of a page. The error is errAnswers if that succeeds, and ErrOutage if the
// disk has an outage. That is looked for first, because it may end meanwhile.
func (s *loader) errorsLast() error {
	at := s.disk.damages.refused.Load()
	if at == nil {
		return nil
	}
	d, off := s.segs.Locate(*at)
	if inOutage(d) {
		return fmt.Errorf("%s: %w; check its cable, then start the node again", d.Path(), ErrOutage)
	}
	for i := 0; i < rereads && !s.lastTry; i++ {
		if readOnePage(d, off) == nil {
			s.news.Warn("read errors have passed, the pool is loaded again", "device", d.Path())
			return errAnswers
		}
	}
	return nil
}
