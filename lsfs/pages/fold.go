package pages

import "github.com/twinsan/twinsan/lsfs/format"

// folder keeps the ring of patches short. To fold a page is to make it dirty, so that the next checkpoint writes it
// with its patches in it. A hand folds band after band, round and round. So a checkpoint writes neighbours side by side
// and changes few pages of the directory, and the segments of the last lap become empty without the cleaner.
//
// The hand makes a lap while most of the ring's limit is filled. It also makes one while a quarter of the frames get
// other pages, because an evicted page has to be read before it is folded. That does not apply in high churn.
//
// The ring may fill up all the same: its limit falls, or a start has only guessed where the hand was. Then one pass
// over all bands folds those with the oldest chains.
type folder struct {
	hand int     // the next band
	due  float64 // part of a lap that the hand is behind

	// Counted since the last call of reckon.
	grown   int // pages of the ring
	evicted int // pages

	pass   int    // bands that the pass has still to look at; it goes down
	before uint64 // it folds those with a chain from before this place
}

const (
	// Of ringParts parts of the ring's limit, a lap takes lapParts. The rest is for the time until a checkpoint frees
	// the ring's start. A cut beyond lateParts begins a pass, which frees passParts.
	ringParts, lapParts, lateParts, passParts = 16, 13, 15, 2
	// foldBands bounds the bands of one call of Fold, and foldReads the pages that it asks for: operations wait
	// meanwhile.
	foldBands, foldReads = 64, 32
)

// Fold folds the pages that are due, at most so many. It stops before a band with pages that are not in RAM, and
// collects some of these in needs. If such a page is unreadable, nothing is due any more: the ring cannot get shorter,
// so it fills up and takes no more.
func (ps *Patches) Fold(most int, needs *Needs) {
	f := &ps.folder
	if ps.chains == 0 {
		*f = folder{hand: f.hand}
		return
	}
	f.reckon(ps.ringLimit(), ps.pg.max)
	step := 1 / float64(len(ps.bands))
	fold := func(n int) bool {
		chains := ps.bands[n].chains
		most -= chains
		return chains == 0 || 0 <= most && ps.foldBand(uint32(n), needs)
	}
	for range foldBands {
		switch {
		case f.pass > 0 && (f.before <= ps.bands[f.pass-1].since || fold(f.pass-1)):
			f.pass--
		case f.pass == 0 && step/2 <= f.due && fold(f.hand):
			f.hand, f.due = (f.hand+1)%len(ps.bands), f.due-step
		default:
			return
		}
	}
}

// beginPass makes the pages due whose chains begin before a place.
func (ps *Patches) beginPass(before uint64) { ps.folder.pass, ps.folder.before = len(ps.bands), before }

// passIfLate begins a pass if a cut needs nearly all of the ring's limit.
func (ps *Patches) passIfLate(needed stretch) {
	if ps.folder.pass == 0 && ps.ringLimit()*lateParts/ringParts < needed.pages() {
		ps.beginPass(needed.from + uint64(needed.pages()*passParts/ringParts+1)*format.PageSize)
	}
}

// reckon turns the ring's growth and the evictions into work for the hand.
func (f *folder) reckon(ringLimit, frames int) {
	f.due += float64(f.grown*ringParts)/float64(max(ringLimit, 1)*lapParts) + 4*float64(f.evicted)/float64(frames)
	f.due, f.grown, f.evicted = min(f.due, 1), 0, 0
}

// foldBand folds a band once all its pages are in RAM: the start of the ring moves on only if no chain of it is left.
func (ps *Patches) foldBand(n uint32, needs *Needs) bool {
	resident, shelved := make([]uint32, 0, bandPages), make([]uint32, 0, bandPages)
	for id := n * bandPages; id < min((n+1)*bandPages, ps.pg.n); id++ {
		switch p := ps.pg.page(id); {
		case p.chain == 0:
		case p.frame != 0:
			ps.pg.use(p.frame) // it should stay until the others are read
			resident = append(resident, id)
		case ps.pg.shelf.has(id):
			shelved = append(shelved, id)
		case p.flags&unreadable != 0:
			needs.Reset()
			ps.folder.due, ps.folder.pass = 0, 0
			return false
		case len(needs.Missing) < foldReads:
			needs.Add(id)
		}
	}
	if len(needs.Missing) > 0 {
		return false
	}
	for _, id := range append(resident, shelved...) { // in this order, because expanding a page may evict a clean one
		if !ps.pg.Unshelve(id) {
			return false
		}
		ps.pg.Touch(id)
	}
	return true
}
