package state

import (
	"cmp"
	"slices"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// walkPhysical walks a physical block, which version 1 did not name.
func walkPhysical(c *codec, bytes *uint32) {
	if c.version >= 2 {
		c.u32(bytes)
	} else if c.decoding {
		*bytes = DefaultPhysicalBytes
	}
}

func (x *CreateVolume) apply(e *edit) Result {
	return x.create(e, x.Copies == 1, func() replication.Record { return place(e.s, x.UUID, int(x.Copies), x.Away) })
}

// create makes a volume. single: it is to have one copy. choose finds its first nodes.
func (x *CreateVolume) create(e *edit, single bool, choose func() replication.Record) Result {
	s := e.s
	switch {
	case !ValidName(x.Name):
		return refuse(CodeInvalid, "%q is not a volume name: %s", x.Name, NameRule)
	case x.SizeBytes == 0 || x.SizeBytes%4096 != 0 || x.SizeBytes > MaxVolumeBytes:
		return refuse(CodeInvalid, "the size of a volume is a multiple of 4096 bytes, up to %d TiB", MaxVolumeBytes>>40)
	case x.BlockBytes != 512 && x.BlockBytes != 4096:
		return refuse(CodeInvalid, "a logical block has 512 or 4096 bytes, not %d", x.BlockBytes)
	case x.PhysicalBytes != 512 && x.PhysicalBytes != 4096:
		return refuse(CodeInvalid, "a physical block has 512 or 4096 bytes, not %d", x.PhysicalBytes)
	case x.PhysicalBytes < x.BlockBytes:
		return refuse(CodeInvalid, "a physical block of %d bytes is smaller than the logical block of %d bytes",
			x.PhysicalBytes, x.BlockBytes)
	case x.UUID == [16]byte{}:
		return refuse(CodeInvalid, "the volume has no UUID")
	case len(s.DataNodes()) == 0:
		return refuse(CodeRefused, "there is no data node")
	case x.Copies > maxCopies:
		return refuse(CodeInvalid, "a volume has up to %d copies, not %d", maxCopies, x.Copies)
	case len(x.Filling) > maxFilling || x.Filling != "" && (x.AnyHost || len(x.Hosts) > 0):
		return refuse(CodeInvalid, "no host can see volume %s before it is filled: map it afterwards", x.Name)
	case stageOf(x.Filling) == stageArriving || stageOf(x.Filling) == stageArrived:
		return refuse(CodeInvalid, "nothing of volume %s can have come yet", x.Name)
	case int(x.Copies) > len(s.DataNodes()):
		return refuse(CodeRefused, "%d copies take as many data nodes, and there are %d", x.Copies, len(s.DataNodes()))
	case s.VolumeNamed(x.Name) != nil:
		return refuse(CodeExists, "there is a volume %s already", x.Name)
	case len(s.Volumes) >= maxVolumes:
		return refuse(CodeRefused, "there are %d volumes, the most that is supported", len(s.Volumes))
	}
	for _, v := range s.Volumes {
		if v.UUID == x.UUID || v.NAA == x.NAA {
			return refuse(CodeExists, "volume %s has the same identity", v.Name)
		}
	}
	hosts, r := e.hostNames(x.Hosts)
	if r.Code != CodeOK {
		return r
	}
	rec := choose()
	rec.Volume = s.nextVolume
	rec.SizeBytes = x.SizeBytes
	rec.Epoch = 1
	rec.Dedup, rec.Compress, rec.MirroredRAM, rec.StrictReads = x.Dedup, x.Compress, x.MirroredRAM, x.StrictReads
	v := &Volume{
		ID: s.nextVolume, UUID: x.UUID, Name: x.Name, LUN: e.newLUN(), NAA: x.NAA, Serial: x.Serial,
		BlockBytes: x.BlockBytes, Thin: x.Thin, AnyHost: x.AnyHost, Hosts: hosts, Created: e.env.Now, Record: rec,
		PhysicalBytes: x.PhysicalBytes, Single: single, Filling: x.Filling,
	}
	if e.level() >= levelReplicas {
		v.Preferred = rec.Owner
	}
	s.nextVolume++
	e.setVolume(v)
	e.event(Info, "volume-created", "volume %s created: %d bytes, LUN %d, owner %s, in sync %s",
		v.Name, x.SizeBytes, v.LUN, s.NodeName(rec.Owner), e.names(rec.InSync))
	return Result{ID: uint64(v.ID)}
}

// CreateVolume makes a volume; the state machine picks its id, LUN and nodes.
type CreateVolume struct {
	Name       string
	UUID       uuid.UUID
	NAA        [8]byte
	Serial     string
	SizeBytes  uint64
	BlockBytes uint32
	Dedup      bool
	Compress   bool
	Thin       bool
	AnyHost    bool
	Hosts      []string
	// PhysicalBytes is the physical block; 4096 in version 1.
	PhysicalBytes uint32
	MirroredRAM   bool // from version 5 on
	StrictReads   bool // from version 6 on
	// Copies is the number of replicas, from version 6 on; 0: the default.
	Copies uint8
	// Away are nodes that do not serve now, from version 6 on: they are taken last.
	Away []replication.NodeID
	// Filling is the content with which the volume is about to be filled, from version 11 on; see Volume.Filling.
	Filling string
}

func (*CreateVolume) Kind() kind { return kindCreateVolume }
func (x *CreateVolume) walk(c *codec) {
	c.text(&x.Name)
	c.raw(x.UUID[:])
	c.raw(x.NAA[:])
	c.text(&x.Serial)
	c.u64(&x.SizeBytes)
	c.u32(&x.BlockBytes)
	c.flag(&x.Dedup)
	c.flag(&x.Compress)
	c.flag(&x.Thin)
	c.flag(&x.AnyHost)
	c.list(&x.Hosts, (*codec).text)
	walkPhysical(c, &x.PhysicalBytes)
	if c.version >= 5 {
		c.flag(&x.MirroredRAM)
	}
	if c.version >= 6 {
		c.flag(&x.StrictReads)
		c.u8(&x.Copies)
		c.list(&x.Away, (*codec).u32)
	}
	if c.version >= 11 {
		c.text(&x.Filling)
	}
}

// defaultCopies is the number of replicas of a volume for which no number was given. With fewer data nodes it has
// fewer.
const defaultCopies = 2

// place picks the nodes of a new volume: those with the fewest replicas, and among them the node that owns the fewest
// volumes as the owner. A node that is drained comes after all others, a node that is away last. Lower ids win ties.
func place(s *State, uuid [16]byte, copies int, away []replication.NodeID) (r replication.Record) {
	if copies == 0 {
		copies = defaultCopies
	}
	type load struct {
		id             replication.NodeID
		last           int // 1: drained, 2: away, 0: neither
		replicas, owns int
	}
	var loads []load
	for _, id := range s.DataNodes() {
		l := load{id: id}
		switch {
		case slices.Contains(away, id):
			l.last = 2
		case !s.Node(id).Stays():
			l.last = 1
		}
		for _, v := range s.Volumes {
			if v.Record.Deleted {
				continue
			}
			if v.Record.Owner == id {
				l.owns++
			}
			if slices.ContainsFunc(v.Record.Replicas, func(p replication.Replica) bool { return p.Node == id }) {
				l.replicas++
			}
		}
		loads = append(loads, l)
	}
	slices.SortStableFunc(loads, func(a, b load) int {
		return cmp.Or(cmp.Compare(a.last, b.last), cmp.Compare(a.replicas, b.replicas), cmp.Compare(a.id, b.id))
	})
	loads = loads[:min(copies, len(loads))]
	owner := slices.MinFunc(loads, func(a, b load) int {
		return cmp.Or(cmp.Compare(a.last, b.last), cmp.Compare(a.owns, b.owns), cmp.Compare(a.id, b.id))
	})
	r.Owner = owner.id
	for _, l := range loads {
		r.Replicas = append(r.Replicas, replication.Replica{Node: l.id, ID: replicaID(uuid, l.id)})
	}
	slices.SortFunc(r.Replicas, func(a, b replication.Replica) int { return cmp.Compare(a.Node, b.Node) })
	// The other replicas become in sync like any replica that returns: the owner compares (nothing, for an empty
	// volume) and takes them into the in-sync set. So a node that the record calls in sync always has its copy (B4).
	r.InSync = []replication.NodeID{owner.id}
	return r
}

// lunsInTurn is how many logical unit numbers are given out in turn. Windows supports no more.
const lunsInTurn = 255

// newLUN returns the free logical unit number that was given out longest ago, or below LevelStrictReads the lowest free
// one. A host may still have a disk that was deleted or taken away from it, with writes in its queues: they must not
// reach another volume.
func (e *edit) newLUN() uint16 {
	s := e.s
	used := make(map[uint16]bool, len(s.Volumes))
	for _, v := range s.Volumes {
		used[v.LUN] = used[v.LUN] || !v.Record.Deleted
	}
	lun := uint16(0)
	if e.level() >= LevelStrictReads {
		for i := range uint16(lunsInTurn) {
			if lun = (s.nextLUN + i) % lunsInTurn; !used[lun] {
				s.nextLUN = lun + 1
				return lun
			}
		}
	}
	for used[lun] {
		lun++
	}
	return lun
}

func (x *DeleteVolume) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	if r := e.unrelated(v); r.Code != CodeOK {
		return r
	}
	if r := e.dropVolumeSnapshots(v, x.Snapshots); r.Code != CodeOK {
		return r
	}
	e.setVolume(deleted(v))
	e.endOperations(func(o *Operation) bool { return o.Volume == v.ID }, OperationFailed, "the volume was deleted")
	e.event(Warning, "volume-deleted", "volume %s (%s) was deleted", v.Name, v.UUID)
	return Result{ID: uint64(v.ID)}
}

// deleted returns what is recorded of a volume until every node has freed its replica.
func deleted(v *Volume) *Volume {
	w := *v
	w.Hosts, w.ReadOnly, w.AnyHost, w.Restoring = nil, nil, false, 0
	w.Record.Deleted = true
	w.Record.Owner, w.Record.InSync = 0, nil
	// A change of owner or in-sync set that is still on its way must fail.
	w.Record.Epoch++
	w.Preferred, w.Left = 0, nil
	return &w
}

// DeleteVolume records the deletion of a volume, which cannot be restored.
type DeleteVolume struct {
	Volume    vol.ID
	Snapshots bool // delete its snapshots too; if false, a volume with snapshots is refused
}

func (*DeleteVolume) Kind() kind { return kindDeleteVolume }
func (x *DeleteVolume) walk(c *codec) {
	c.u64(&x.Volume)
	if c.version >= 3 {
		c.flag(&x.Snapshots)
	}
}

func (x *VolumeFreed) apply(e *edit) Result {
	v := e.s.Volume(x.Volume)
	if v == nil {
		return Result{} // every node has freed its replica
	}
	if !v.Record.Deleted {
		return refuse(CodeRefused, "volume %s is not deleted", v.Name)
	}
	e.dropReplica(v, x.Node)
	return Result{}
}

// VolumeFreed says that a node has freed its replica of a deleted volume.
type VolumeFreed struct {
	Volume vol.ID
	Node   replication.NodeID
}

func (*VolumeFreed) Kind() kind { return kindVolumeFreed }
func (x *VolumeFreed) walk(c *codec) {
	c.u64(&x.Volume)
	c.u32(&x.Node)
}

func (x *ResizeVolume) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	old := v.Record.SizeBytes
	switch {
	case x.SizeBytes%4096 != 0 || x.SizeBytes > MaxVolumeBytes:
		return refuse(CodeInvalid, "the size of a volume is a multiple of 4096 bytes, up to %d TiB", MaxVolumeBytes>>40)
	case x.SizeBytes < old:
		return refuse(CodeRefused, "volume %s has %d bytes; shrinking to %d would destroy data", v.Name, old,
			x.SizeBytes)
	case x.SizeBytes == old:
		return Result{ID: uint64(v.ID)}
	case v.Restoring != 0:
		return refuse(CodeRefused, "volume %s is being rolled back; try again in a moment", v.Name)
	}
	if r := e.open(v); r.Code != CodeOK {
		return r
	}
	w := *v
	w.Record.SizeBytes = x.SizeBytes
	e.setVolume(&w)
	e.event(Info, "volume-resized", "volume %s grew from %d to %d bytes", v.Name, old, x.SizeBytes)
	return Result{ID: uint64(v.ID)}
}

// ResizeVolume grows a volume.
type ResizeVolume struct {
	Volume    vol.ID
	SizeBytes uint64
}

func (*ResizeVolume) Kind() kind { return kindResizeVolume }
func (x *ResizeVolume) walk(c *codec) {
	c.u64(&x.Volume)
	c.u64(&x.SizeBytes)
}

// setPolicy changes a policy in the record of a volume. If the value has changed, it calls say to record the event.
func (e *edit) setPolicy(id vol.ID, policy func(*replication.Record) *bool, on bool, say func(volume string)) Result {
	v, r := e.volume(id)
	if v == nil {
		return r
	}
	w := *v
	if at := policy(&w.Record); *at != on {
		*at = on
		e.setVolume(&w)
		say(v.Name)
	}
	return Result{ID: uint64(v.ID)}
}

// SetWritePolicy says when a write to a volume may be acknowledged.
type SetWritePolicy struct {
	Volume      vol.ID
	MirroredRAM bool // see replication.Record
}

func (*SetWritePolicy) Kind() kind { return kindWritePolicy }
func (x *SetWritePolicy) walk(c *codec) {
	c.u64(&x.Volume)
	c.flag(&x.MirroredRAM)
}

func (x *SetWritePolicy) apply(e *edit) Result {
	return e.setPolicy(x.Volume, func(r *replication.Record) *bool {
		return &r.MirroredRAM
	}, x.MirroredRAM, func(volume string) {
		if x.MirroredRAM {
			e.event(Warning, "write-policy",
				"volume %s acknowledges writes before they are flushed: if all its nodes lose power at once, hosts "+
					"lose what they did not flush themselves", volume)
		} else {
			e.event(Info, "write-policy", "volume %s acknowledges writes when they are on stable storage", volume)
		}
	})
}

// SetStrictReads says whether reads of a volume rely on the owner's lease.
type SetStrictReads struct {
	Volume vol.ID
	Strict bool // see replication.Record
}

func (*SetStrictReads) Kind() kind { return kindStrictReads }
func (x *SetStrictReads) walk(c *codec) {
	c.u64(&x.Volume)
	c.flag(&x.Strict)
}

func (x *SetStrictReads) apply(e *edit) Result {
	return e.setPolicy(x.Volume, func(r *replication.Record) *bool {
		return &r.StrictReads
	}, x.Strict, func(volume string) {
		if x.Strict {
			e.event(Info, "strict-reads", "reads of volume %s are confirmed by all copies in sync", volume)
		} else {
			e.event(Info, "strict-reads", "reads of volume %s rely on the lease of its owner", volume)
		}
	})
}

// Reserve sets whether the pools keep room for a whole volume. The caller has checked that they have the room.
type Reserve struct {
	Volume  vol.ID
	Reserve bool
}

func (*Reserve) Kind() kind { return kindReserve }
func (x *Reserve) walk(c *codec) {
	c.u64(&x.Volume)
	c.flag(&x.Reserve)
}

func (x *Reserve) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	if v.Reserved != x.Reserve {
		w := *v
		w.Reserved = x.Reserve
		e.setVolume(&w)
		if x.Reserve {
			e.event(Info, "volume-reserved", "the pools keep room for all of volume %s", v.Name)
		} else {
			e.event(Info, "volume-reserved", "the pools do not keep room for volume %s any more", v.Name)
		}
	}
	return Result{ID: uint64(v.ID)}
}
