// Package pages keeps the metadata of a store in pages of 4 KiB. It caches them in RAM, arranges them in trees, shares
// them between trees, and gives each checkpoint the state of one moment to write. It knows neither volumes nor the
// meaning of a word in a page.
//
// Pager is the type to know. A page has a number that never changes. The page directory says where the newest
// checkpoint wrote the page, and how many places lead to it. Tree leads from an index to a place in a leaf. Needs
// collects the pages that a change will use, so that they are read before the change is logged. Cut is the state that
// a running checkpoint writes. Pages that were copied from each other may form a family (Siblings). Patches
// holds the small changes of pages, which a checkpoint writes in place of the pages. Amendments does the same for the
// directory. The shelf keeps pages of words in half a frame each. Such a page counts as missing, but comes back without
// a read.
//
// # Lock
//
// A pager has no lock of its own. A walk from a volume through its map to identities and segments takes one lock,
// once: the owner of all of these passes it to New. The caller of a method holds that lock, for writing if the method
// changes anything, unless the comment says that the method takes the lock itself. Such methods read from a device,
// and do not hold the lock meanwhile. So a caller that misses a page releases the lock, faults the page in, and walks
// again.
package pages
