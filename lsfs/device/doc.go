// Package device reads and writes block devices and preallocated files in
// aligned pieces, past the page cache where the device or its file system allows it.
//
// The store sees only [Device]; [Open] returns a real one, and the package devicetest one that
// fails on demand. [ReadPool] turns many scattered reads into system calls without a goroutine per
// read. Memory for direct I/O comes from [AlignedBuffer].
//
// # Flow
//
// A write is one pwrite of the caller's aligned buffer, a Flush one fdatasync. Nothing is buffered
// or reordered here: after WriteAt the data is in the device's cache (or, without direct I/O, the
// system's), and after Flush it is on stable storage. WriteThrough does both for one write, in one system call
// ([Through]).
//
// # Locks
//
// A device holds a read lock for the length of each operation and the write lock
// in Close, so that no descriptor is reused under a running system call. The
// ReadPool's mutex guards its queue, is never held across I/O, and no other lock
// is taken under it. A batch that goes past the ring holds a read lock of the pool,
// for which Close waits.
//
// # Invariants
//
// One owner: a device that is open for writing is open once on this machine.
//
// DURABLE: after a Flush has failed the fate of every write since the last good flush is unknown,
// and the system reports such a failure only once. The device therefore refuses every later write
// and flush with [ErrPoisoned], until it is opened again and its real content is replayed.
package device
