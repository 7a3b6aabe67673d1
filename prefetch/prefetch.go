// Package prefetch asks the processor to load memory that will be needed soon.
//
// The tables of a large pool are far beyond the processor's caches, so each access waits for RAM. The processor can
// wait for about ten accesses at once, but only if it knows their addresses in time.
package prefetch

import "unsafe"

// Line begins to load the cache line at p, and returns at once. It is no read in the sense of Go's memory model, so it
// needs no lock, and it never faults.
func Line[T any](p *T) { line(unsafe.Pointer(p)) }
