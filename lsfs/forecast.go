package lsfs

// forecast decides whether a replay reads all pages in order, instead of the needed ones by themselves. That takes less
// time for each page, but hosts mostly write to a small part of a pool.
//
// The longer a replay runs, the more often a commit finds its pages in RAM. So the number of commits for each page that
// was read grows, nearly in a straight line. A forecast draws it through the last two points, to the end of the log.
type forecast struct {
	pages  int64        // missing when the replay begins
	length func() int64 // commits of the log, roughly; the first call reads the device
	seeks  bool         // pages stand on a rotating disk, where too low a forecast costs minutes: the line stays level
	last   replayed     // zero before the first point
}

// replayed is a point of a replay: so many commits have read so many pages.
type replayed struct{ commits, read int64 }

func (r replayed) perPage() float64 { return float64(r.commits) / float64(r.read) }

const (
	// forecastSample: the first point is where one page in so many was read. Each further one needs twice as many.
	forecastSample = 64
	// forecastLate: if one page in so many was read at the first point, a second one would come late or never. The
	// line through the first one is then level.
	forecastLate = 4
	// preloadPart: all pages are read if the forecast is one missing page in so many. The two ways take about the same
	// time at one in three, and after random writes a forecast is about half of the truth.
	preloadPart = 6
)

// wantsAll is asked from time to time, with the commits that are replayed and the pages that are still missing.
func (f *forecast) wantsAll(commits, missing int64) bool {
	was, now := f.last, replayed{commits, f.pages - missing}
	if now.read <= f.pages/forecastSample || now.read < 2*was.read {
		return false
	}
	f.last = now
	first := was.commits == 0
	if first && now.read < f.pages/forecastLate || f.length() <= commits {
		return false
	}
	perPage := now.perPage()
	if !first && !f.seeks {
		growth := max(0, perPage-was.perPage())
		perPage += growth * float64(f.length()-commits) / float64(commits-was.commits)
	}
	return missing/preloadPart < int64(float64(f.length())/perPage)-now.read
}
