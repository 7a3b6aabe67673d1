package state

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/vol"
)

// ChangeRelation makes a relation, or replaces one if its revision is still the one that the caller has read. Snapshots
// of the relation live as long as it names their point.
type ChangeRelation struct {
	Relation Relation // Revision is the one that is replaced; 0: there is none
	// Create makes the volumes of a new relation that receives. They become its members, in this order.
	Create []CreateVolume
	// Grow has the sizes that the volumes are to have, in the order of the members; a smaller one changes nothing.
	Grow []uint64
	// Arrived are snapshots whose content has come from the other cluster.
	Arrived []ArrivedSnapshot
	// Release: snapshots that the relation does not name any more stay, as ordinary ones.
	Release bool
	// The event that is recorded; without a code there is none.
	Severity   Severity
	Code, Text string
}

// ArrivedSnapshot says what a snapshot holds.
type ArrivedSnapshot struct {
	ID      vol.ID
	Content string    // the name of the content, the same in all clusters
	Taken   time.Time // in the other cluster
}

func (*ChangeRelation) Kind() kind { return kindChangeRelation }
func (x *ChangeRelation) walk(c *codec) {
	x.Relation.walk(c)
	c.list(&x.Create, func(c *codec, v *CreateVolume) { v.walk(c) })
	c.list(&x.Grow, (*codec).u64)
	c.list(&x.Arrived, func(c *codec, s *ArrivedSnapshot) {
		c.u64(&s.ID)
		c.text(&s.Content)
		c.time(&s.Taken)
	})
	c.flag(&x.Release)
	c.u8(&x.Severity)
	c.text(&x.Code)
	c.text(&x.Text)
}

func (x *ChangeRelation) apply(e *edit) Result {
	old, next := e.s.Relation(x.Relation.ID), x.Relation.Edit()
	switch {
	case old == nil && next.Revision != 0, old != nil && old.Revision != next.Revision:
		return refuse(CodeConflict, "the replication was changed at this moment: try again")
	case next.ID == uuid.Nil() || next.Cluster == uuid.Nil() || next.Cluster == e.s.Cluster.UUID:
		return refuse(CodeInvalid, "a replication goes to another cluster")
	case next.Role < RelationSends || next.Role > RelationTakes || next.Term == 0:
		return refuse(CodeInvalid, "a replication has a direction")
	case next.Every < MinRelationEvery || next.Every > MaxRelationEvery || next.Every%time.Second != 0:
		return refuse(CodeInvalid, "volumes are replicated every %s to %d days, in whole seconds", MinRelationEvery,
			MaxRelationEvery/(24*time.Hour))
	case next.Keep < MinRelationKeep || next.Keep > MaxRelationKeep:
		return refuse(CodeInvalid, "a replication keeps %d to %d snapshots", MinRelationKeep, MaxRelationKeep)
	case len(next.Points) > MaxRelationKeep:
		return refuse(CodeInvalid, "a replication has %d points at most", MaxRelationKeep)
	case old == nil && len(e.s.Relations) >= maxRelations:
		return refuse(CodeRefused, "there are %d replications, the most that is supported", maxRelations)
	case old == nil && next.Sends() && e.s.RemoteCluster(next.Cluster) == nil:
		return refuse(CodeNotFound, "cluster %s is not known here\n  first: twinsan remote add", next.ClusterName)
	}
	for i := range x.Create {
		made := x.Create[i].apply(e)
		if made.Code != CodeOK {
			return made
		}
		next.Members = append(next.Members, Member{Volume: vol.ID(made.ID), Theirs: x.Create[i].Name})
	}
	if r := e.mayRelate(old, next); r.Code != CodeOK {
		return r
	}
	for i, size := range x.Grow[:min(len(x.Grow), len(next.Members))] {
		if v := e.s.Volume(next.Members[i].Volume); v.Record.SizeBytes < size {
			w := *v
			w.Record.SizeBytes = size
			e.setVolume(&w)
		}
	}
	next.Revision++
	if old == nil {
		next.Created, next.By = e.env.Now, e.env.Caller
	}
	if old == nil || old.Role != next.Role {
		next.Since = e.env.Now
	}
	if old == nil || (old.Trouble == "") != (next.Trouble == "") {
		next.TroubleSince = e.env.Now
	}
	if next.Trouble == "" {
		next.TroubleSince = time.Time{}
	}
	e.s.Relations = replace(e.s.Relations, next, func(o *Relation) bool { return o.ID == next.ID })
	e.reviewSnapshots(next, x.Arrived, x.Release)
	if x.Code != "" {
		e.event(x.Severity, x.Code, "%s", x.Text)
	}
	return Result{ID: next.Revision}
}

// mayRelate refuses volumes that cannot have their part in a relation.
func (e *edit) mayRelate(old, next *Relation) Result {
	if len(next.Members) == 0 || len(next.Members) > MaxSnapshotGroup {
		return refuse(CodeInvalid, "1 to %d volumes are replicated together", MaxSnapshotGroup)
	}
	same := func(a, b Member) bool { return a.Volume == b.Volume }
	if old != nil && !slices.EqualFunc(old.Members, next.Members, same) {
		return refuse(CodeInvalid, "the volumes of a replication stay the same")
	}
	for i, m := range next.Members {
		v, r := e.volume(m.Volume)
		if v == nil {
			return r
		}
		other := e.s.RelationOf(m.Volume)
		switch {
		case other != nil && other != old:
			return refuse(CodeExists, "volume %s is replicated already\n  see: twinsan replicate list", v.Name)
		case slices.ContainsFunc(next.Members[:i], func(o Member) bool { return o.Volume == m.Volume }):
			return refuse(CodeInvalid, "volume %s is named twice", v.Name)
		case old == nil && v.stage() != "":
			return refuse(CodeRefused, "volume %s still gets content from its backup\n  wait for the end: twinsan op "+
				"list", v.Name)
		case !next.Open() && (v.AnyHost || len(v.Hosts) > 0):
			return refuse(CodeRefused, "volume %s is seen by %s, and its content is about to come from the other "+
				"cluster\n  stop what uses it, then: twinsan volume hosts %[1]s --none", v.Name, v.audience())
		case !next.Open() && v.Restoring != 0:
			return refuse(CodeRefused, "volume %s is being rolled back; try again in a moment", v.Name)
		case old == nil && v.whole().Code != CodeOK:
			return v.whole()
		}
	}
	return Result{}
}

// reviewSnapshots drops or releases the snapshots that a relation does not name any more, and says what the snapshots
// hold that have arrived. Snapshots that were ever locked stay.
func (e *edit) reviewSnapshots(r *Relation, arrived []ArrivedSnapshot, release bool) {
	var gone []vol.ID
	e.s.Snapshots = slices.Clone(e.s.Snapshots)
	for i, s := range e.s.Snapshots {
		if !s.Replicated || !r.member(s.Volume) {
			continue
		}
		next := *s
		if j := slices.IndexFunc(arrived, func(a ArrivedSnapshot) bool { return a.ID == s.ID }); j >= 0 {
			next.Content, next.Created = arrived[j].Content, arrived[j].Taken
		}
		if !r.names(s.Name) && s.State == SnapshotReady {
			used, _ := e.s.Using(s.ID)
			if next.Replicated = false; !release && used == nil && s.LockedUntil.IsZero() {
				gone = append(gone, s.ID)
			}
		}
		e.s.Snapshots[i] = &next
	}
	if len(gone) > 0 {
		e.dropSnapshots(func(s *Snapshot) bool { return slices.Contains(gone, s.ID) })
	}
}

// RemoveRelation ends a relation in this cluster. The other one keeps its side. Copies that have never had a whole
// content stay incomplete: no host can see them.
type RemoveRelation struct {
	ID       uuid.UUID
	Revision uint64
}

func (*RemoveRelation) Kind() kind { return kindRemoveRelation }
func (x *RemoveRelation) walk(c *codec) {
	c.raw(x.ID[:])
	c.u64(&x.Revision)
}

func (x *RemoveRelation) apply(e *edit) Result {
	r := e.s.Relation(x.ID)
	switch {
	case r == nil:
		return refuse(CodeNotFound, "there is no such replication\n  see: twinsan replicate list")
	case r.Revision != x.Revision:
		return refuse(CodeConflict, "the replication was changed at this moment: try again")
	case !r.Open() && len(r.Points) > 0:
		return refuse(CodeRefused, "volume %s is a copy; it has to take over first", e.s.relationName(r))
	}
	e.s.Relations = without(e.s.Relations, func(o *Relation) bool { return o == r })
	end := r.Edit()
	end.Points, end.Next = nil, Point{}
	e.reviewSnapshots(end, nil, false)
	var names []string
	for _, m := range r.Members {
		v := e.s.Volume(m.Volume)
		if v == nil || v.Record.Deleted {
			continue
		}
		names = append(names, v.Name)
		if !r.Open() {
			w := *v
			w.Filling = "a copy from cluster " + r.ClusterName
			e.setVolume(&w)
		}
	}
	e.event(Warning, "replicate-removed", "volumes %s are not replicated with cluster %s any more",
		strings.Join(names, ", "), r.ClusterName)
	return Result{}
}

// open refuses a change to a volume that is a read-only copy of another cluster's volume.
func (e *edit) open(v *Volume) Result {
	r := e.s.RelationOf(v.ID)
	if r == nil || r.Open() {
		return Result{}
	}
	name := v.Name
	look := fmt.Sprintf("twinsan snapshot list %s", name)
	if p := r.Newest(); p.Name != "" {
		look = fmt.Sprintf("twinsan volume clone %s@%s %s-look", name, p.Name, name)
	}
	return refuse(CodeRefused, "volume %s is a read-only copy of a volume in cluster %s\n  look into it: %s; use it "+
		"instead of the other one: twinsan replicate failover %[1]s", name, e.s.OtherCluster(r), look)
}

// unrelated refuses to delete a volume that is replicated.
func (e *edit) unrelated(v *Volume) Result {
	if r := e.s.RelationOf(v.ID); r != nil {
		return refuse(CodeRefused, "volume %s is replicated with cluster %s\n  end that first: twinsan replicate "+
			"remove %[1]s", v.Name, e.s.OtherCluster(r))
	}
	return Result{}
}

// replaceContent notes that a volume has been given another content than the one that its relation knows of, perhaps an
// older one.
func (e *edit) replaceContent(id vol.ID) {
	r := e.s.RelationOf(id)
	if r == nil {
		return
	}
	next := r.Edit()
	next.Revision++
	if !r.Sends() {
		next.Turn++ // a node that is filling the copies or rolling them back has to begin anew
		next.At, next.Next, next.Base = "", Point{}, ""
	} else if r.Open() || r.At == "" {
		e.holdBack(r, next)
	} // else the other cluster has everything already, and is about to take over
	e.s.Relations = replace(e.s.Relations, next, func(o *Relation) bool { return o == r })
}

// holdBack pauses a relation whose volumes may have become older than their copies: the next snapshots would push the
// newer ones out of the other cluster. A planned switch ends for the same reason.
func (e *edit) holdBack(r, next *Relation) {
	next.Paused = true
	if next.Role = RelationSends; next.Role != r.Role {
		next.Since = e.env.Now
	}
	newest := "no complete snapshot"
	if p := r.Newest(); p.Name != "" {
		newest = fmt.Sprintf("snapshot %s of %s", p.Name, Moment(p.Taken))
	}
	name := e.s.relationName(r)
	e.event(Warning, "replicate-held", "the replication of volume %s to cluster %s is paused, because the volume was "+
		"promoted by force and may be older than its copy: the other cluster has %s. To go on with the content here: "+
		"twinsan replicate resume %[1]s. To use the copy, there: twinsan replicate failover %[1]s", name, r.ClusterName,
		newest)
}
