// Package catalogue keeps the fingerprints of all stored blocks on disk, including those that dedup.Index has no room
// for.
//
// Like dedup.Index it is only a hint: entries may be missing or name blocks that are gone, so an answer has to be
// verified. The catalogue may be deleted at any time while no process has it open, and a damaged one is begun anew.
// One goroutine uses it; no write of a host waits for that.
//
// # Flow
//
// Catalogue is the type to know. It has no search for a single block: fingerprints are random, so each search would
// read a page of its own. New blocks wait on disk instead, and are compared with the known ones in one sweep:
//
//	Marks     tells which identities of some pages were added before
//	Add       sorts the other ones, and stores them as a run of waiting blocks
//	Compare   goes through all waiting blocks in the order of their keys, beside the runs of known blocks; its results
//	          are one more run of these, and the pairs of blocks with one key
//	EachPair  gives the pairs in the order of their references, so that neighbours on the disks come together
//	Replace   corrects the known block of a key, when the caller finds that it is gone
//
// A run (run.go) is a file of sorted records that never changes. A stack (stack.go) is the runs of one kind; it joins
// small runs into larger ones.
//
// # After a crash
//
// A run gets its name when it is durable. Blocks are stored before their marks, and waiting blocks are removed after
// their pairs are stored. So work may be done twice, but none is left out.
package catalogue
