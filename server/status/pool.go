package status

import (
	"fmt"
	"time"

	"github.com/twinsan/twinsan/vol"
)

// RefusedLately is how long a refused write stays a problem: the host that got the error needs a look.
const RefusedLately = 10 * time.Minute

// Free space that a data directory needs: a segment of raft's log and a snapshot have to fit.
const (
	DataDirLow  = 256 << 20
	dataDirFull = 32 << 20
)

// dataDirProblems reports a data directory that hangs or fills.
func dataDirProblems(n *Member) (list []Problem) {
	if n.Stalled {
		list = append(list, Problem{Degraded, "data-dir-stalled", "node " + n.Name,
			fmt.Sprintf("the disk with the data directory of node %s does not answer", n.Name),
			"the node cannot vote, and follows no change of the cluster",
			"look at its system disk; on " + n.Name + ": journalctl -k"})
	}
	if d := n.DataDir; d != nil && d.Free < DataDirLow {
		severity := Healthy
		if d.Free < dataDirFull {
			severity = Degraded
		}
		list = append(list, Problem{severity, "data-dir-full", "node " + n.Name,
			fmt.Sprintf("the file system with the data directory of node %s has %s left", n.Name, vol.Size(d.Free)),
			"when it is full the node stops",
			"free some space there; what uses it on " + n.Name + ": du -x --max-depth=2 on data-dir"})
	}
	return list
}

// poolProblems reports what is wrong with the space of a node's pool.
func poolProblems(n *Member) []Problem {
	var list []Problem
	add := func(severity Health, code, cause, risk, remedy string) {
		list = append(list, Problem{severity, code, "node " + n.Name, cause, risk, remedy})
	}
	p := n.Pool
	if p == nil {
		return list
	}
	if p.Salvaged > 0 {
		add(Healthy, "pool-salvaged", fmt.Sprintf(
			"node %s keeps %s of salvaged blocks, to fill its copies with", n.Name, vol.Size(p.Salvaged)),
			"none: they are dropped when all its copies are in sync, or when the pool is nearly full",
			"nothing; to drop them earlier, on the stopped node: twinsan store salvage --end")
	}
	more := fmt.Sprintf("see what deleting gives back: twinsan pool explain %s; or add a disk: twinsan device add "+
		"%s DISK", n.Name, n.Name)
	used := uint64(0)
	if p.Usable > 0 {
		used = p.Live * 100 / p.Usable
	}
	switch {
	case !p.RefusedAt.IsZero() && time.Since(p.RefusedAt) < RefusedLately:
		add(Degraded, "writes-refused",
			fmt.Sprintf("node %s has refused writes for want of space, %d so far: a pool was full", n.Name, p.Refused),
			"hosts whose writes were refused may have stopped using the volume", more+"; then look at the hosts")
	case p.Overdrawn:
		remedy := fmt.Sprintf("add a disk: twinsan device add %s DISK", n.Name)
		if n.Missing > 0 {
			remedy += " --class capacity"
		}
		add(Degraded, "pool-full", fmt.Sprintf("pool of node %s has too little room for its copies", n.Name),
			"they become stale when they find no room; writes are refused only if no other node can take the volume",
			remedy)
	case used >= 95:
		add(Degraded, "pool-full", fmt.Sprintf("pool of node %s is %d %% full", n.Name, used),
			"writes that need new space are refused when it is full", more)
	case used >= 80:
		add(Healthy, "pool-filling", fmt.Sprintf("pool of node %s is %d %% full", n.Name, used),
			"writes that need new space are refused when it is full", "twinsan volume list")
	}
	return list
}
