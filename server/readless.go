package server

import (
	"context"

	"github.com/twinsan/twinsan/lsfs/disks"
)

// readless is how many successive looks must find that all reads of a disk have failed. Its node then fetches every
// block from the other nodes and stores it anew, in vain.
const readless = 3

// watchReads looks for disks that cannot be read any more. On a quiet node all reads may go to a few bad sectors, so a
// suspect disk is tried elsewhere.
func (n *Node) watchReads() func(context.Context) {
	reads := readTallies{}
	return func(ctx context.Context) {
		for _, d := range n.store.Devices() {
			if reads.failing(&d) && !n.store.DeviceReadable(d.ID) {
				n.diskFailed(ctx, d.Path, "nothing can be read from it")
			}
		}
	}
}

// readTallies follows the reads of all disks.
type readTallies map[disks.ID]*readTally

// failing looks at a disk, and returns whether all reads fail. That is no failure of a disk that was given up: the node
// has to go on, and fetch its blocks.
func (all readTallies) failing(d *disks.Info) bool {
	if all[d.ID] == nil {
		all[d.ID] = &readTally{}
	}
	return d.State != disks.Lost && all[d.ID].failing(d.Usage.Reads, d.Usage.ReadErrors)
}

// readTally has the counters of a disk at the last look.
type readTally struct {
	reads, errors int64
	looks         int // successive looks at which all reads had failed
}

// failing takes the current counters of a disk, and returns whether all reads fail.
func (t *readTally) failing(reads, errors int64) bool {
	all, bad := reads-t.reads, errors-t.errors
	t.reads, t.errors = reads, errors
	switch {
	case bad < all:
		t.looks = 0
	case bad > 0:
		t.looks++
	}
	return t.looks >= readless
}
