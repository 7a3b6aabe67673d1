package lsfs

import "math/bits"

// identitySet is a set of the slots of identities. It has one word for 64 neighbours, since blocks that were stored
// together are damaged together.
type identitySet map[uint64]uint64

// setWordsMax is the size at which a set counts as full: some 36 MiB, for up to 256 GiB of blocks.
const setWordsMax = 1 << 20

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

func (s identitySet) full() bool { return len(s) >= setWordsMax }
