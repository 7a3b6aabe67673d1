package server

import (
	"sync"
	"time"
)

// perBlock are the codes of events that come for each damaged block or page. A failing disk causes millions of them.
// They would fill the system's disk with logs, and push all other events out of the journal.
var perBlock = map[string]bool{
	"store-corrupt": true, "store-block-repaired": true, "store-block-lost": true, "store-page-rebuilt": true,
	"store-metadata-lost": true, "block-repaired": true, "metadata-repaired": true,
}

// perVolume are the codes of notices that come for each volume when a node returns. They leave half of the journal's
// queue to other events.
var perVolume = map[string]bool{"resync-started": true, "resync-done": true}

// Of each code in perBlock, floodMost events are recorded in a floodWindow. The others are counted.
const floodMost, floodWindow = 10, time.Minute

// floods counts the events of each code, from the first one on until floodWindow is over.
type floods struct {
	mu     sync.Mutex
	counts map[string]int
}

// admit counts an event, and says whether to record it. If it begins a window, and events of that window are not
// admitted, summary is called with their number at its end.
func (f *floods) admit(code string, summary func(leftOut int)) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.counts == nil {
		f.counts = make(map[string]int)
	}
	if f.counts[code]++; f.counts[code] == 1 {
		time.AfterFunc(floodWindow, func() {
			if n := f.end(code); n > floodMost {
				summary(n - floodMost)
			}
		})
	}
	return f.counts[code] <= floodMost
}

// end ends the window of a code, and returns the number of its events.
func (f *floods) end(code string) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.counts[code]
	delete(f.counts, code)
	return n
}
