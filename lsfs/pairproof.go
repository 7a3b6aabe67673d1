package lsfs

import (
	"slices"

	"github.com/twinsan/twinsan/dedup"
)

// proofsMax is how many pairs are read at once: one step of a read. The blocks of a duplicate image are neighbours, so
// a rotating disk seeks twice for all of them.
const proofsMax = readBlocks / 2

// proofBlock is one block of a pair that is being compared.
type proofBlock struct {
	intact      bool // it was read, and has its checksum
	fingerprint dedup.Fingerprint
	plain       [dedup.BlockSize]byte
}

// proveWords proves the pairs that the words name, unless an attempt was made before. It returns how many of them
// cannot be merged.
func (f *mergeRun) proveWords() (failed int, err error) {
	var unread []BID
	for _, m := range f.words {
		if p := f.pairs[BID(m.From)]; !p.read {
			p.read = true
			f.pairs[BID(m.From)] = p
			unread = append(unread, BID(m.From), p.to)
		}
	}
	for list := range slices.Chunk(unread, 2*proofsMax) {
		if err := f.readProofs(list); err != nil {
			return failed, err
		}
		for i := 0; i < len(list); i += 2 {
			if !f.prove(list[i], list[i+1], &f.proofs[i], &f.proofs[i+1]) {
				failed++
			}
		}
	}
	return failed, nil
}

// readProofs reads blocks into f.proofs. A block that is dead or damaged is not an error: the scrub repairs it.
func (f *mergeRun) readProofs(list []BID) error {
	f.proofs = slices.Grow(f.proofs[:0], len(list))[:len(list)]
	for i := range f.proofs {
		f.proofs[i].intact = false
	}
	n, err := f.core.readBlocks(f.ctx, list, func(_ *readContext, l *located, stored []byte) (err error) {
		b := &f.proofs[l.index]
		if l.e.Encoding == dedup.ZstdGroup {
			copy(b.plain[:], stored)
		} else {
			err = dedup.Decode(b.plain[:], l.e.Encoding, stored)
		}
		b.intact, b.fingerprint = err == nil, l.e.Fingerprint
		return err
	})
	if n > 0 && err != nil {
		return f.core.Failure()
	}
	return err
}

// prove marks a pair as proven if its blocks are equal. That holds as long as both identities live, because their
// content never changes.
func (f *mergeRun) prove(from, to BID, a, b *proofBlock) bool {
	if !a.intact || !b.intact {
		return false
	}
	if a.plain != b.plain {
		// One of them does not fit its fingerprint. The pair is tried again, and merges once a scrub has repaired it.
		f.news.Error("blocks with one fingerprint differ: start a scrub", "bid", from, "other", to)
		return false
	}
	f.pairs[from] = pair{to: to, read: true, proven: true}
	f.core.recallBlock(&b.fingerprint, to)
	return true
}
