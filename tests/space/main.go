// Command space measures what a store does when it is nearly full: a pool in a real
// file with direct I/O, overwritten at random without end.
//
//	go run ./tests/space bench              throughput, stalls and write amplification by fill (make bench-space)
//	go run ./tests/space soak -time 30m     95 % full, killed each minute, verified (make soak)
//	go run ./tests/space open -mapped 1T    how soon a pool of 1 TiB serves after a kill (make bench-open)
//	go run ./tests/space budget -gib 64     savings and speed with more and less RAM for metadata (make bench-budget)
//	go run ./tests/space large -tib 2       cost per operation and RAM of very large pools (make bench-64t)
//	go run ./tests/space snapshots          what snapshots cost the writes after them (make bench-snapshots)
//	go run ./tests/space writes             what a random write writes, and where (make bench-writes)
//	go run ./tests/space beside             random writes beside work on all metadata (make bench-beside)
//	go run ./tests/space searches           what the search for duplicates costs for each write
//	go run ./tests/space tiers              writes that outlast the flash before capacity disks (make bench-tiers)
//	go run ./tests/space stripes            writes to one to eight flash disks (make bench-stripes)
//	go run ./tests/space full               long writes that outrun the cleaner of slow disks (make bench-full)
//	go run ./tests/space backups            what images take in a pool and in backups (make bench-backups)
//	go run ./tests/space plot IN.json       the pictures of docs/ from what bench saved
package main

import (
	"fmt"
	"os"
)

func main() {
	if len(os.Args) < 2 {
		fmt.Fprintln(os.Stderr,
			"usage: space bench|soak|open|budget|large|snapshots|writes|beside|searches|tiers|stripes|"+
				"full|backups|plot [flags]")
		os.Exit(2)
	}
	run := map[string]func(args []string) error{"bench": bench, "soak": soak, "soaked": soaked, "open": opened,
		"budget": budgeted, "large": large, "snapshots": snapshots, "writes": writes,
		"beside": beside, "searches": searches, "tiers": tiers, "stripes": stripes,
		"full": full, "backups": backups, "plot": plot}[os.Args[1]]
	if run == nil {
		fmt.Fprintf(os.Stderr, "space: no such command: %s\n", os.Args[1])
		os.Exit(2)
	}
	if err := run(os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "space:", err)
		os.Exit(1)
	}
}
