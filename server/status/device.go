package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// EventDeviceFailed is the code of the event that names a disk which has stopped the store of its node.
const EventDeviceFailed = "device-failed"

// DeviceStalled is the state of a device that has not answered for some seconds.
const DeviceStalled disks.State = "stalled"

// missingBytes sums up the blocks that lost devices still hold.
func missingBytes(devices []Device) (n uint64) {
	for _, d := range devices {
		if disks.State(d.State) == disks.Lost {
			n += d.Live
		}
	}
	return n
}

// NeededForRepair returns why a volume's copy on a node may hold blocks that no other good copy has, or "". Those
// copies are in sync, but their nodes have lost devices.
func NeededForRepair(s *Status, v *Volume, node string) string {
	good := GoodBeside(v, node)
	whole := func(name string) bool { m := MemberNamed(s, name); return m == nil || m.Missing == 0 }
	here := func(r Replica) bool { return r.Node == node }
	if len(good) == 0 || slices.ContainsFunc(good, whole) || !slices.ContainsFunc(v.Replicas, here) {
		return ""
	}
	return fmt.Sprintf("node %s has not fetched all blocks of its lost device yet", good[0])
}

// deviceProblems judges the devices of a cluster.
func deviceProblems(devices []Device) (list []Problem) {
	for _, d := range devices {
		name := fmt.Sprintf("device %s of node %s", d.Path, d.Node)
		switch disks.State(d.State) {
		case disks.Failed:
			list = append(list, Problem{Degraded, EventDeviceFailed, name,
				fmt.Sprintf("%s failed (%d errors)", name, d.Errors),
				"the node has stopped its store", "replace the disk: docs/failures.md, A device fails"})
		case disks.Lost:
			list = append(list, lostProblem(d))
		case disks.OK:
			if d.Damaged > 0 {
				list = append(list, Problem{Healthy, "device-damages", name,
					fmt.Sprintf("%s has returned %d damaged blocks", name, d.Damaged),
					"a damaged block has one copy until it is repaired from the other node; a disk that damages more " +
						"is about to fail",
					fmt.Sprintf("read all of it: twinsan scrub start %s --full-speed; if more is damaged: twinsan "+
						"device replace %s %s NEW", d.Node, d.Node, d.Path)})
			}
		case DeviceStalled:
			list = append(list, Problem{Degraded, "device-stalled", name,
				fmt.Sprintf("%s does not answer", name),
				"hosts wait; after 15 s the node gives its volumes up, if another one has a good copy and its " +
					"disks answer",
				fmt.Sprintf("look at the disk, its cable and its controller; on %s: journalctl -k", d.Node)})
		case disks.Slow:
			list = append(list, Problem{Healthy, "device-slow", name,
				fmt.Sprintf("%s is slow: %s a read, %s a write, %s a flush", name, d.ReadLatency.Round(1e5),
					d.WriteLatency.Round(1e5), d.FlushLatency.Round(1e5)),
				"it may be about to fail; volumes that have another good copy are served without this node",
				fmt.Sprintf("twinsan device replace %s %s NEW", d.Node, d.Path)})
		case disks.Draining, disks.Leaving:
			if d.Stuck != "" {
				list = append(list, Problem{Degraded, "device-drain-stuck", name,
					fmt.Sprintf("%s cannot be drained: %s", name, d.Stuck),
					"it cannot be removed", fmt.Sprintf("twinsan device keep %s %s", d.Node, d.Path)})
			}
		}
	}
	return list
}

// lostProblem reports a device that was given up. A halted pool keeps it in the list after its repair.
func lostProblem(d Device) Problem {
	name := fmt.Sprintf("device %s of node %s", d.UUID, d.Node)
	next := cmp.Or(d.Stuck, "keep the other nodes up: the blocks are being fetched from them. "+
		"If the number does not fall: twinsan device list")
	if d.Live == 0 && d.Stuck != "" {
		return Problem{Degraded, "device-lost", name, name + " was given up, and its data is repaired",
			"it cannot leave the pool yet", next}
	}
	return Problem{Degraded, "device-lost", name,
		fmt.Sprintf("%s was given up, and %s of its data is not repaired yet", name, vol.Size(d.Live)),
		"these blocks have no second copy", next}
}

// linkProblems reports the slow links of the node called self.
func linkProblems(self string, paces []replication.Pace, name func(replication.NodeID) string) (list []Problem) {
	for _, p := range paces {
		if p.Device == "" && p.Slow {
			list = append(list, Problem{Healthy, "link-slow",
				fmt.Sprintf("nodes %s and %s", min(self, name(p.Peer)), max(self, name(p.Peer))),
				fmt.Sprintf("the sync link between nodes %s and %s is slow: %s a round trip, usual are %s", self,
					name(p.Peer), p.Now.Round(100*time.Microsecond), p.Usual.Round(100*time.Microsecond)),
				"every write waits for it", "look at cables, switch ports and their error counters; see " +
					"docs/devices.md, Slow disks and links"})
		}
	}
	return list
}
