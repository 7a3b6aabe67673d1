package pages

import (
	"maps"
	"sync"
	"time"

	"github.com/twinsan/twinsan/lsfs/format"
)

// failures remembers the places at which reading a page has failed slowly. A disk may take seconds to refuse a read,
// and serves nobody meanwhile. A page leads to hundreds of blocks, and callers ask for these one by one.
//
// After two such failures in a row, readers get the last error without a read, for failureShare times as long as that
// read took and for failureLongest at most. The committing role gets it only for as long as the read took: its error
// may stop the store.
type failures struct {
	mu sync.Mutex
	at map[format.DirEntry]failure
}

type failure struct {
	err   error
	again bool // the read before has failed too
	ended time.Time
	took  time.Duration
}

// stands says whether the error still stands in for a read.
func (x failure) stands(share time.Duration) bool {
	return time.Since(x.ended) < min(share*x.took, failureLongest)
}

const (
	// failureSlow is the least time of a failure that counts. All 512 blocks of a leaf then cost a second at most.
	failureSlow    = 2 * time.Millisecond
	failureShare   = 20
	failureLongest = time.Minute
	// failuresMax bounds the places. Further ones are read each time (BOUNDED).
	failuresMax = 1024
)

// recent returns the error that stands in for a read, or nil.
func (f *failures) recent(e format.DirEntry, committing bool) error {
	share := time.Duration(failureShare)
	if committing {
		share = 1
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if x := f.at[e]; x.again && x.stands(share) {
		return x.err
	}
	return nil
}

// note records the result of a read that began at the given time.
func (f *failures) note(e format.DirEntry, began time.Time, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, again := f.at[e]
	if delete(f.at, e); err == nil {
		return
	}
	if len(f.at) == failuresMax {
		maps.DeleteFunc(f.at, func(_ format.DirEntry, x failure) bool { return !x.stands(failureShare) })
	}
	if took := time.Since(began); failureSlow <= took && len(f.at) < failuresMax {
		f.at[e] = failure{err, again, time.Now(), took}
	}
}
