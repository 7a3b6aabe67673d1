package state

import (
	"cmp"
	"slices"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// apply decides a compare-and-set on a volume's record: the rules of
// replication.Change, each refused with its reason. ONE-OWNER and NO-STALE rest
// on this function.
func (x *ChangeRecord) apply(e *edit) Result {
	v := e.s.Replicated(x.Volume)
	if v == nil {
		return refuse(CodeConflict, "there is no volume %d", x.Volume)
	}
	old := &v.Record
	conflict := func(format string, args ...any) Result {
		r := refuse(CodeConflict, "volume %s: "+format, append([]any{v.Name}, args...)...)
		r.Record = *old
		return r
	}
	switch {
	case old.Deleted:
		return conflict("it is deleted")
	case x.Expect != old.Epoch:
		return conflict("epoch %d was expected, it is %d", x.Expect, old.Epoch)
	case len(x.InSync) == 0:
		return conflict("nobody would be in sync")
	case !slices.Contains(x.InSync, x.Owner):
		return conflict("the owner %d would not be in sync", x.Owner)
	case x.Owner != old.Owner && !old.Has(x.Owner):
		return conflict("%s cannot own it: it is not in sync", e.s.NodeName(x.Owner))
	case x.Owner != old.Owner && slices.Contains(x.InSync, old.Owner) && x.By != old.Owner:
		// M6: for the new owner, such a record proves that the old owner has stopped serving.
		return conflict("only %s can give it away and stay in sync", e.s.NodeName(old.Owner))
	}

	inSync := slices.Clone(x.InSync)
	slices.Sort(inSync)
	for i, n := range inSync {
		if i > 0 && n == inSync[i-1] {
			return conflict("node %d is named twice", n)
		}
		if old.Has(n) {
			continue
		}
		if n != x.Grow {
			return conflict("%s would enter the in-sync set without proof", e.s.NodeName(n))
		}
	}
	if x.Grow != 0 {
		if r := x.checkGrow(e, old, inSync, conflict); r.Code != CodeOK {
			return r
		}
	}

	w := *v
	w.Record.Epoch = old.Epoch + 1
	w.Record.Owner = x.Owner
	w.Record.InSync = inSync
	e.keepHistory(&w, old.InSync)
	e.setVolume(&w)
	x.report(e, v, &w)
	e.replicaArrived(&w, x.Grow)
	return Result{ID: uint64(w.Record.Epoch), Record: w.Record}
}

// checkGrow checks the one member that the in-sync set gains (M4): the owner
// vouches for it, and it is the replica and the process that the owner filled.
func (x *ChangeRecord) checkGrow(e *edit, old *replication.Record, inSync []replication.NodeID,
	conflict func(string, ...any) Result) Result {
	name := e.s.NodeName(x.Grow)
	switch {
	case old.Has(x.Grow):
		return conflict("%s is in sync already", name)
	case !slices.Contains(inSync, x.Grow):
		return conflict("%s is to become in sync and is not in the set", name)
	case x.By != old.Owner || x.Owner != old.Owner:
		return conflict("only the owner can say that %s is in sync", name)
	}
	i := slices.IndexFunc(old.Replicas, func(p replication.Replica) bool { return p.Node == x.Grow })
	if i < 0 {
		return conflict("%s has no replica", name)
	}
	if old.Replicas[i].ID != x.GrowReplica {
		return conflict("the replica on %s is another one than the owner filled", name)
	}
	n := e.s.Node(x.Grow)
	if n == nil || n.Incarnation != x.GrowIncarnation {
		return conflict("%s was restarted since the owner filled its replica", name)
	}
	return Result{}
}

// report records what the change means to an administrator.
func (x *ChangeRecord) report(e *edit, v, w *Volume) {
	reason := ""
	if x.Reason != "" {
		reason = ": " + x.Reason
	}
	old, now := &v.Record, &w.Record
	if old.Owner != now.Owner {
		e.event(Warning, "owner-moved", "volume %s is owned by %s instead of %s%s", v.Name, e.s.NodeName(now.Owner),
			e.s.NodeName(old.Owner), reason)
	}
	for _, n := range old.InSync {
		if !now.Has(n) {
			e.event(Warning, "replica-out-of-sync", "volume %s goes on without %s (in sync: %s)%s", v.Name,
				e.s.NodeName(n), e.names(now.InSync), reason)
		}
	}
	if x.Grow != 0 {
		e.event(Info, "replica-in-sync", "volume %s is in sync on %s", v.Name, e.names(now.InSync))
	}
}

// ChangeRecord is a compare-and-set on a volume's record.
type ChangeRecord struct{ replication.Change }

func (*ChangeRecord) Kind() kind { return kindChange }
func (x *ChangeRecord) walk(c *codec) {
	c.u64(&x.Volume)
	c.u64(&x.Expect)
	c.u32(&x.Owner)
	c.list(&x.InSync, (*codec).u32)
	c.u32(&x.Grow)
	c.raw(x.GrowReplica[:])
	c.u64(&x.GrowIncarnation)
	c.u32(&x.By)
	c.text(&x.Reason)
}

// keepHistory records in w.Left which members of the earlier in-sync set have left it, and removes the entries of
// members that are back.
func (e *edit) keepHistory(w *Volume, before []replication.NodeID) {
	if e.level() < levelReplicas {
		return // encoding 2 has no field for it
	}
	w.Left = without(w.Left, func(l Left) bool { return w.Record.Has(l.Node) })
	for _, n := range before {
		if !w.Record.Has(n) {
			w.Left = append(w.Left, Left{n, w.Record.Epoch, e.env.Now})
		}
	}
}

// replicaArrived ends the operations that waited until a replica is in sync.
func (e *edit) replicaArrived(v *Volume, n replication.NodeID) {
	if n == 0 {
		return
	}
	e.endOperations(func(o *Operation) bool {
		return o.Volume == v.ID && o.To == n && o.Kind == OperationAdd
	}, OperationDone, "")
}

// Keep records how far volumes have come: an operation that, with all before it, is durable on every replica in
// sync. The owner of a volume reports it (B4).
type Keep struct{ List []replication.Kept }

func (*Keep) Kind() kind { return kindKeep }
func (x *Keep) walk(c *codec) {
	c.list(&x.List, func(c *codec, k *replication.Kept) {
		c.u64(&k.Volume)
		c.u64(&k.Epoch)
		walkOp(c, &k.Op)
	})
}

func (x *Keep) apply(e *edit) Result {
	for _, k := range x.List {
		v := e.s.Replicated(k.Volume)
		if v == nil || v.Record.Epoch != k.Epoch || v.Record.Owner != e.env.By || !v.Record.Kept.Before(k.Op) {
			continue // another node owns it since, it was deleted, or a newer operation is recorded
		}
		w := *v
		w.Record.Kept = k.Op
		e.setVolume(&w)
	}
	return Result{}
}

// AddReplica gives a volume one more replica, by compare-and-set on the epoch. The epoch rises although owner and
// in-sync set stay the same, so that every node can tell the newer list of replicas from the older one.
type AddReplica struct {
	Volume vol.ID
	Expect vol.Epoch
	Node   replication.NodeID
	ID     replication.ReplicaID // drawn by the proposer, never used before
	// Replaces is the node whose replica is dropped when the new one is in sync; 0: none.
	Replaces replication.NodeID
}

func (*AddReplica) Kind() kind { return kindAddReplica }
func (x *AddReplica) walk(c *codec) {
	c.u64(&x.Volume)
	c.u64(&x.Expect)
	c.u32(&x.Node)
	c.raw(x.ID[:])
	c.u32(&x.Replaces)
}

func (x *AddReplica) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	rec, n := &v.Record, e.s.Node(x.Node)
	name := e.s.NodeName(x.Node)
	limit := maxCopies
	if x.Replaces != 0 {
		limit++
	}
	switch {
	case x.Expect != rec.Epoch:
		return refuse(CodeConflict, "volume %s is changing its owner or its in-sync set, try again", v.Name)
	case n == nil:
		return refuse(CodeNotFound, "node %d is not a member of the cluster", x.Node)
	case n.Role != RoleData:
		return refuse(CodeInvalid, "%s is a witness and stores nothing", name)
	case replicaOn(rec, x.Node) >= 0:
		return refuse(CodeExists, "volume %s has a replica on %s already", v.Name, name)
	case !n.Stays():
		return refuse(CodeRefused, "node %s is %s: it takes no new replica", name, n.Away())
	case x.ID == (replication.ReplicaID{}) || slices.ContainsFunc(rec.Replicas, func(p replication.Replica) bool {
		return p.ID == x.ID
	}):
		return refuse(CodeInvalid, "a new replica needs an id of its own")
	case x.Replaces != 0 && replicaOn(rec, x.Replaces) < 0:
		return refuse(CodeNotFound, "volume %s has no replica on %s", v.Name, e.s.NodeName(x.Replaces))
	case len(rec.Replicas) >= limit:
		return refuse(CodeRefused, "volume %s has %d replicas, the most that is supported", v.Name, len(rec.Replicas))
	}
	for _, o := range e.s.Operations {
		if o.Running() && o.Volume == v.ID && x.Replaces != 0 && o.From == x.Replaces {
			return refuse(CodeExists, "the replica of volume %s on %s is being moved already: operation %d", v.Name,
				e.s.NodeName(x.Replaces), o.ID)
		}
	}
	w := *v
	w.Record.Epoch = nextEpoch(rec)
	w.Record.Replicas = append(slices.Clone(rec.Replicas), replication.Replica{Node: x.Node, ID: x.ID})
	slices.SortFunc(w.Record.Replicas, func(a, b replication.Replica) int { return cmp.Compare(a.Node, b.Node) })
	w.Single = v.Single && x.Replaces != 0
	e.setVolume(&w)
	o := Operation{Kind: OperationAdd, Volume: v.ID, To: x.Node}
	if x.Replaces != 0 {
		o.Kind, o.From = OperationMove, x.Replaces
		e.event(Info, "replica-added", "volume %s gets a replica on %s, which replaces the one on %s", v.Name, name,
			e.s.NodeName(x.Replaces))
	} else {
		e.event(Info, "replica-added", "volume %s gets a replica on %s", v.Name, name)
	}
	return Result{ID: e.begin(o)}
}

// RemoveReplica removes a replica from a volume, in sync or not, by compare-and-set on the epoch. The owner's own
// replica is never removed: either it is the last one in sync, or another member of the set can become owner first.
type RemoveReplica struct {
	Volume vol.ID
	Expect vol.Epoch
	Node   replication.NodeID
}

func (*RemoveReplica) Kind() kind { return kindRemoveReplica }
func (x *RemoveReplica) walk(c *codec) {
	c.u64(&x.Volume)
	c.u64(&x.Expect)
	c.u32(&x.Node)
}

func (x *RemoveReplica) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	name := e.s.NodeName(x.Node)
	switch {
	case replicaOn(&v.Record, x.Node) < 0:
		return refuse(CodeNotFound, "volume %s has no replica on %s", v.Name, name)
	case x.Expect != v.Record.Epoch:
		return refuse(CodeConflict, "volume %s is changing its owner or its in-sync set, try again", v.Name)
	case v.Record.Has(x.Node) && len(v.Record.InSync) == 1:
		return refuse(CodeRefused, "the replica of volume %s on %s is its last good copy", v.Name, name)
	case v.Record.Owner == x.Node:
		return refuse(CodeRefused, "%s owns volume %s\n  let another node own it first: twinsan volume move %s "+
			"--to NODE", name, v.Name, v.Name)
	}
	e.takeOff(v, x.Node)
	e.event(Info, "replica-removed", "volume %s has no replica on %s any more", v.Name, name)
	return Result{ID: uint64(v.ID)}
}

// takeOff removes a replica that is not the owner's, and raises the epoch. So a pending change of the in-sync set,
// which was made for the old list of replicas, is refused. A running operation that was to bring this replica fails; an
// operation that was to drop it is done.
func (e *edit) takeOff(v *Volume, n replication.NodeID) {
	if replicaOn(&v.Record, n) < 0 {
		return
	}
	w := *v
	w.Record.Epoch = nextEpoch(&v.Record)
	w.Record.Replicas = without(v.Record.Replicas, func(p replication.Replica) bool { return p.Node == n })
	w.Record.InSync = without(v.Record.InSync, func(m replication.NodeID) bool { return m == n })
	w.Left = without(v.Left, func(l Left) bool { return l.Node == n })
	if w.Preferred == n {
		w.Preferred = 0
	}
	e.setVolume(&w)
	e.endOperations(func(o *Operation) bool { return o.Volume == v.ID && o.From == n }, OperationDone, "")
	e.endOperations(func(o *Operation) bool {
		return o.Volume == v.ID && o.To == n
	}, OperationFailed, "the replica was removed")
}

// CancelOperation cancels an operation and removes the replica that it has made.
type CancelOperation struct{ ID uint64 }

func (*CancelOperation) Kind() kind      { return kindCancelOperation }
func (x *CancelOperation) walk(c *codec) { c.u64(&x.ID) }

func (x *CancelOperation) apply(e *edit) Result {
	o := e.s.Operation(x.ID)
	switch {
	case o == nil:
		return refuse(CodeNotFound, "there is no operation %d", x.ID)
	case !o.Running():
		return refuse(CodeRefused, "operation %d has ended", x.ID)
	}
	if o.Kind == OperationBackup || o.Kind == OperationRestore {
		return e.cancelBackup(o)
	}
	v, r := e.volume(o.Volume)
	if v == nil {
		return r
	}
	if v.Record.Owner == o.To {
		return refuse(CodeRefused, "%s owns volume %s already: the operation is about to end", e.s.NodeName(o.To),
			v.Name)
	}
	e.endOperations(func(w *Operation) bool { return w.ID == x.ID }, OperationCancelled, "")
	e.takeOff(v, o.To)
	e.event(Info, "operation-cancelled", "operation %d was cancelled: volume %s gets no replica on %s", x.ID, v.Name,
		e.s.NodeName(o.To))
	return Result{ID: x.ID}
}

// Prefer sets the node that should own a volume.
type Prefer struct {
	Volume vol.ID
	Node   replication.NodeID // 0: none
}

func (*Prefer) Kind() kind { return kindPrefer }
func (x *Prefer) walk(c *codec) {
	c.u64(&x.Volume)
	c.u32(&x.Node)
}

func (x *Prefer) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	if x.Node != 0 && replicaOn(&v.Record, x.Node) < 0 {
		return refuse(CodeRefused, "%s has no replica of volume %s", e.s.NodeName(x.Node), v.Name)
	}
	w := *v
	w.Preferred = x.Node
	e.setVolume(&w)
	return Result{ID: uint64(v.ID)}
}

// Promote makes a replica the only good copy of its volume, whatever the other replicas hold (B3). The others get
// new ids: when their nodes come back, they discard the old data and never merge it.
type Promote struct {
	Volume  vol.ID
	Expect  vol.Epoch
	Node    replication.NodeID
	Lineage uuid.UUID
	// Others are the new ids of all other replicas.
	Others []replication.Replica
	Why    string // for the record: what was known of the copies
}

func (*Promote) Kind() kind { return kindPromote }
func (x *Promote) walk(c *codec) {
	c.u64(&x.Volume)
	c.u64(&x.Expect)
	c.u32(&x.Node)
	c.raw(x.Lineage[:])
	c.list(&x.Others, func(c *codec, p *replication.Replica) {
		c.u32(&p.Node)
		c.raw(p.ID[:])
	})
	c.text(&x.Why)
}

func (x *Promote) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	rec := &v.Record
	switch {
	case x.Expect != rec.Epoch:
		return refuse(CodeConflict, "volume %s is changing its owner or its in-sync set, look at it again", v.Name)
	case replicaOn(rec, x.Node) < 0:
		return refuse(CodeNotFound, "volume %s has no replica on %s", v.Name, e.s.NodeName(x.Node))
	// With Kept set the copy may have come back older than it was (B4): then it may be promoted.
	case rec.Owner == x.Node && len(rec.InSync) == 1 && rec.Kept == (vol.OpID{}):
		return refuse(CodeRefused, "%s is the only good copy of volume %s already", e.s.NodeName(x.Node), v.Name)
	case rec.Epoch == 1:
		return refuse(CodeRefused, "volume %s has never been served: there is nothing on it", v.Name)
	case v.LacksContent(e.s.NodeName(x.Node)) != "":
		return refuse(CodeRefused, "%s", v.LacksContent(e.s.NodeName(x.Node)))
	case x.Lineage == uuid.Nil() || x.Lineage == v.Lineage:
		return refuse(CodeInvalid, "a promoted volume needs a lineage of its own")
	}
	w := *v
	w.Record.Replicas = slices.Clone(rec.Replicas)
	for i, p := range w.Record.Replicas {
		if p.Node == x.Node {
			continue
		}
		at := slices.IndexFunc(x.Others, func(q replication.Replica) bool { return q.Node == p.Node })
		if at < 0 || x.Others[at].ID == (replication.ReplicaID{}) ||
			slices.ContainsFunc(rec.Replicas, func(q replication.Replica) bool { return q.ID == x.Others[at].ID }) {
			return refuse(CodeInvalid, "the replica on %s needs a new id", e.s.NodeName(p.Node))
		}
		w.Record.Replicas[i].ID = x.Others[at].ID
	}
	before := e.names(rec.InSync)
	w.Record.Epoch++
	w.Record.Owner, w.Record.InSync = x.Node, []replication.NodeID{x.Node}
	w.Record.Forced, w.Record.Kept = true, vol.OpID{}
	w.Lineage, w.Left, w.Preferred = x.Lineage, nil, 0
	e.setVolume(&w)
	e.replaceContent(v.ID)
	// The promoted copy may lack a snapshot that was being saved, or parts that had been restored.
	e.dropJobs(func(j *BackupJob) bool { return j.Volume == v.ID && j.Snapshot != 0 }, OperationFailed,
		"the volume was promoted by force")
	e.dropJobs(func(j *BackupJob) bool { return j.Volume == v.ID }, OperationFailed,
		"the volume was promoted by force and may lack restored parts: delete it, and restore it again")
	e.endOperations(func(o *Operation) bool {
		return o.Volume == v.ID
	}, OperationFailed, "the volume was promoted by force")
	e.event(Error, "volume-promoted",
		"volume %s was promoted by force on %s; in sync were %s, whose data is discarded. %s", v.Name,
		e.s.NodeName(x.Node), before, x.Why)
	return Result{ID: uint64(w.Record.Epoch), Record: w.Record}
}
