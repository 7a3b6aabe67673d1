package state

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// Limits of the state. A mutation that would exceed one is refused.
const (
	maxNodes   = 16
	maxVolumes = 1024
	maxHosts   = 1024
	maxTokens  = 64
	// keepRequests is how many answers are remembered, to recognise repeated commands. A command is repeated only until
	// the deadline of its caller, for some seconds. No control plane takes this many commands in that time.
	keepRequests = 2048
	// MaxVolumeBytes is the largest size of a volume.
	MaxVolumeBytes = 1 << 46
)

// DefaultPhysicalBytes is the block size of the store. A write that is smaller, or not aligned to it, costs a read
// first.
const DefaultPhysicalBytes = 4096

// Volume is what the cluster knows of a volume. Its size, policies, owner and in-sync set are in Record. A deleted
// volume (Record.Deleted) stays until every replica has been freed. Its name is free at once; its LUN is given out
// again after all other free ones.
type Volume struct {
	ID         vol.ID
	UUID       uuid.UUID
	Name       string
	LUN        uint16
	NAA        [8]byte // NAA type 3h, locally assigned
	Serial     string
	BlockBytes uint32 // logical block: 512 or 4096
	Thin       bool
	AnyHost    bool     // every initiator sees it
	Hosts      []string // names, sorted
	Created    time.Time
	Record     replication.Record
	// PhysicalBytes is the physical block: BlockBytes to 4096.
	PhysicalBytes uint32
	// ReadOnly are those of Hosts whose writes are refused, sorted.
	ReadOnly []string
	// Restoring is the snapshot to which the volume is being rolled back; 0: none.
	Restoring vol.ID
	// Restored counts the rollbacks: hosts are told when it rises.
	Restored uint64
	// Preferred is the node that should own the volume; 0: none.
	Preferred replication.NodeID
	// Left says when replicas fell out of sync that were in sync before.
	Left []Left
	// Lineage names the history of the volume's content since it was promoted by
	// force; zero: it never was (B3).
	Lineage uuid.UUID
	// Single: the volume is to have one replica, so a node that joins gets none.
	Single bool
	// Reserved: every pool with a copy keeps room for all of it.
	Reserved bool
	// Filling names the content with which the volume is being filled, as its writer names it; empty: it is whole.
	Filling string
}

// SeenBy says whether a host of this name sees the volume.
func (v *Volume) SeenBy(host string) bool {
	return v.AnyHost || slices.Contains(v.Hosts, host)
}

// audience lists the hosts that see a volume, for a message.
func (v *Volume) audience() string {
	var who []string
	if v.AnyHost {
		who = append(who, "every initiator")
	}
	for _, h := range v.Hosts {
		if slices.Contains(v.ReadOnly, h) {
			h += " (read-only)"
		}
		who = append(who, h)
	}
	if len(who) == 0 {
		return "no host"
	}
	return strings.Join(who, ", ")
}

func (v *Volume) walk(c *codec) {
	c.u64(&v.ID)
	c.raw(v.UUID[:])
	c.text(&v.Name)
	c.u16(&v.LUN)
	c.raw(v.NAA[:])
	c.text(&v.Serial)
	c.u32(&v.BlockBytes)
	c.flag(&v.Thin)
	c.flag(&v.AnyHost)
	c.list(&v.Hosts, (*codec).text)
	c.time(&v.Created)
	walkRecord(c, &v.Record)
	c.u32(&v.PhysicalBytes)
	c.list(&v.ReadOnly, (*codec).text)
	c.u64(&v.Restoring)
	c.u64(&v.Restored)
	c.u32(&v.Preferred)
	c.list(&v.Left, func(c *codec, l *Left) { l.walk(c) })
	c.raw(v.Lineage[:])
	c.flag(&v.Single)
	v.walkReserved(c)
	if c.version >= 11 {
		c.text(&v.Filling)
	}
}

// walkReserved walks what version 8 added to a volume.
func (v *Volume) walkReserved(c *codec) {
	if c.version >= 8 {
		c.flag(&v.Reserved)
	}
}

func walkRecord(c *codec, r *replication.Record) {
	c.u64(&r.Volume)
	c.u64(&r.SizeBytes)
	c.u64(&r.Epoch)
	c.u32(&r.Owner)
	c.list(&r.InSync, (*codec).u32)
	c.list(&r.Replicas, func(c *codec, p *replication.Replica) {
		c.u32(&p.Node)
		c.raw(p.ID[:])
	})
	c.flag(&r.Dedup)
	c.flag(&r.Compress)
	c.flag(&r.Forced)
	c.flag(&r.Deleted)
	if c.version >= 3 {
		c.u64(&r.Origin)
	}
	if c.version >= 5 {
		c.flag(&r.MirroredRAM)
	}
	if c.version >= 6 {
		c.flag(&r.StrictReads)
	}
	if c.version >= 7 {
		walkOp(c, &r.Kept)
	}
}

func walkOp(c *codec, op *vol.OpID) {
	c.u64(&op.Epoch)
	c.u64(&op.Seq)
}

// Left records when a replica fell out of sync. Its data is from that time.
type Left struct {
	Node  replication.NodeID
	Epoch vol.Epoch // the first epoch without this replica in the in-sync set
	Time  time.Time
}

func (l *Left) walk(c *codec) {
	c.u32(&l.Node)
	c.u64(&l.Epoch)
	c.time(&l.Time)
}

// maxCopies is how many replicas a volume may have; one more while one of them is
// being replaced.
const maxCopies = 3

// replicaID derives the id of a replica that is made together with its volume, or when its node joins. The id must
// differ from that of every other replica, and be the same on all nodes that apply the command.
func replicaID(volume uuid.UUID, n replication.NodeID) (id replication.ReplicaID) {
	b := append([]byte("twinsan replica"), volume[:]...)
	sum := sha256.Sum256(binary.BigEndian.AppendUint32(b, uint32(n)))
	copy(id[:], sum[:])
	return id
}

// replicaOn returns the index of a node's replica in a record, or -1.
func replicaOn(r *replication.Record, n replication.NodeID) int {
	return slices.IndexFunc(r.Replicas, func(p replication.Replica) bool { return p.Node == n })
}

// nextEpoch returns the next epoch of a record whose list of replicas changes. Epoch 1 stays until the owner has begun
// to serve: an owner that finds a later epoch and has no copy has lost its copy (B4).
func nextEpoch(r *replication.Record) vol.Epoch {
	if r.Epoch == 1 {
		return 1
	}
	return r.Epoch + 1
}
