package lsfs

import "math/bits"

// identitySet is a set of the slots of identities. It has one word for 64 neighbours, since blocks that were stored
// together are damaged together.
type identitySet map[uint64]uint64

const (
	// setWordBytes is the most RAM that a word takes.
	setWordBytes = 36
	// setBytesMax is the size at which a set counts as full. That is for up to 256 GiB of blocks.
	setBytesMax = setWordBytes << 20
)

func (s identitySet) add(b BID) { s[b.slot()/64] |= 1 << (b.slot() % 64) }

func (s identitySet) has(b BID) bool { return s[b.slot()/64]&(1<<(b.slot()%64)) != 0 }

func (s identitySet) remove(b BID) {
	word := b.slot() / 64
	if s[word] &^= 1 << (b.slot() % 64); s[word] == 0 {
		delete(s, word)
	}
}

func (s identitySet) count() (n uint64) {
	for _, word := range s {
		n += uint64(bits.OnesCount64(word))
	}
	return n
}

func (s identitySet) bytes() int { return len(s) * setWordBytes }

func (s identitySet) full() bool { return setBytesMax <= s.bytes() }
