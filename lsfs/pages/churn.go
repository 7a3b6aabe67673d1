package pages

// churn tells whether pages leave RAM soon after they have come. Then only busy pages and those on the shelf get
// patches. Few others would get a second one, and many would be read again only to be folded.
type churn struct {
	high           bool
	changes, reads int // of lines and of pages, since high was set
}

// changesPerRead: with fewer changes of lines for each page that is read, churn is high. A random write makes four.
const changesPerRead = 16

// judge sets high anew, once the counts are large enough. Reads do not matter while all pages fit the frames.
func (c *churn) judge(pages, frames int) {
	if frames <= c.changes+c.reads*changesPerRead {
		*c = churn{high: frames < pages && c.changes < c.reads*changesPerRead}
	}
}

// busyWrites: a page is busy once so many checkpoints have written it while it kept its frame.
const busyWrites = 2

// countWrite counts a write of the page in a frame. Frame 0 is allowed.
func (fs *frames) countWrite(f uint32) { *fs.writes.At(f) = min(*fs.writes.At(f)+1, busyWrites) }

func (fs *frames) busy(f uint32) bool { return *fs.writes.At(f) == busyWrites }
