package state

import (
	"slices"
	"strings"
	"uuid"
)

// SetRemote adds another cluster or, with Change, replaces what is known of one. The token comes sealed.
type SetRemote struct {
	Remote Remote
	Change bool
}

func (*SetRemote) Kind() kind { return kindSetRemote }
func (x *SetRemote) walk(c *codec) {
	x.Remote.walk(c)
	c.flag(&x.Change)
}

func (x *SetRemote) apply(e *edit) Result {
	r := x.Remote
	old := e.s.Remote(r.Name)
	same := e.s.RemoteCluster(r.Cluster)
	switch {
	case !ValidName(r.Name):
		return refuse(CodeInvalid, "%q is not a name for another cluster: %s", r.Name, NameRule)
	case len(r.Addresses) == 0 || len(r.Addresses) > maxAddresses || r.Cluster == uuid.Nil() || len(r.CA) == 0 ||
		len(r.Token) == 0 || !validWindows(r.Windows):
		return refuse(CodeInvalid, "another cluster has 1 to %d addresses, a UUID, a CA, a token, and %d rates for "+
			"times of day at most", maxAddresses, maxWindows)
	case r.Cluster == e.s.Cluster.UUID:
		return refuse(CodeInvalid, "%s is this cluster itself", r.Name)
	case x.Change && old == nil:
		return refuse(CodeNotFound, "there is no other cluster %s\n  see: twinsan remote list", r.Name)
	case !x.Change && old != nil:
		return refuse(CodeExists, "there is another cluster %s already\n  change it: twinsan remote set %[1]s", r.Name)
	case same != nil && same != old:
		return refuse(CodeExists, "this cluster is known already, as %s", same.Name)
	case old != nil && old.Cluster != r.Cluster:
		return refuse(CodeRefused, "another cluster answers there than the one that is known as %s", r.Name)
	case old == nil && len(e.s.Remotes) >= maxRemotes:
		return refuse(CodeRefused, "there are %d other clusters, the most that is supported", maxRemotes)
	}
	if refused := e.freshly(r.Token); refused.Code != CodeOK {
		return refused
	}
	if old != nil {
		r.Created, r.By = old.Created, old.By
		e.event(Info, "remote-changed", "what is known of the other cluster %s was changed", r.Name)
	} else {
		r.Created, r.By = e.env.Now, e.env.Caller
		e.event(Info, "remote-added", "cluster %s is known as %s, at %s", r.ClusterName, r.Name,
			strings.Join(r.Addresses, ", "))
	}
	e.s.Remotes = replace(e.s.Remotes, &r, func(o *Remote) bool { return o.Name == r.Name })
	slices.SortFunc(e.s.Remotes, func(a, b *Remote) int { return strings.Compare(a.Name, b.Name) })
	return Result{}
}

func validWindows(list []RateWindow) bool {
	return len(list) <= maxWindows && !slices.ContainsFunc(list, func(w RateWindow) bool {
		return w.From == w.To || w.From >= 24*60 || w.To > 24*60
	})
}

// RemoveRemote forgets another cluster.
type RemoveRemote struct{ Name string }

func (*RemoveRemote) Kind() kind      { return kindRemoveRemote }
func (x *RemoveRemote) walk(c *codec) { c.text(&x.Name) }

func (x *RemoveRemote) apply(e *edit) Result {
	r := e.s.Remote(x.Name)
	if r == nil {
		return refuse(CodeNotFound, "there is no other cluster %s\n  see: twinsan remote list", x.Name)
	}
	for _, y := range e.s.Relations {
		if y.Cluster == r.Cluster && y.Sends() {
			name := e.s.relationName(y)
			return refuse(CodeRefused, "volume %s is replicated to %s\n  end that first: twinsan replicate remove "+
				"%[1]s", name, x.Name)
		}
	}
	e.s.Remotes = without(e.s.Remotes, func(o *Remote) bool { return o == r })
	e.event(Info, "remote-removed", "the other cluster %s is not known any more", x.Name)
	return Result{}
}
