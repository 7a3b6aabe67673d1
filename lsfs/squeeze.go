//go:build simruntime

package lsfs

import "math/rand/v2"

// Squeeze takes about one in oneIn pages of metadata out of RAM, as the other pages of a large pool would. Half of them
// go to the shelf. It exists only for the ordeal of package replication, whose pools fit the smallest cache.
func Squeeze(s *Store, r *rand.Rand, oneIn int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := uint32(1); id < s.pg.End(); id++ {
		switch r.IntN(2 * oneIn) {
		case 0:
			s.pg.Evict(id)
		case 1:
			s.pg.Shelve(id)
		}
	}
}
