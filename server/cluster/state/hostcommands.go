package state

import (
	"slices"
	"strings"

	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/vol"
)

func (x *AddHost) apply(e *edit) Result {
	s, h := e.s, x.Host
	if !ValidName(h.Name) {
		return refuse(CodeInvalid, "%q is not a host name: %s", h.Name, NameRule)
	}
	if len(h.Initiators) == 0 || len(h.Initiators) > maxInitiators {
		return refuse(CodeInvalid, "a host has 1 to %d initiators", maxInitiators)
	}
	for _, i := range h.Initiators {
		if !validInitiator(i) {
			return refuse(CodeInvalid, "%q is not an iSCSI name (iqn., eui. or naa.)", i)
		}
		if o := s.HostOf(i); o != nil {
			return refuse(CodeExists, "initiator %s belongs to host %s", i, o.Name)
		}
	}
	if s.Host(h.Name) != nil {
		return refuse(CodeExists, "there is a host %s already", h.Name)
	}
	if len(s.Hosts) >= maxHosts {
		return refuse(CodeRefused, "there are %d hosts, the most that is supported", len(s.Hosts))
	}
	if (h.User == "") != (len(h.Secret) == 0) || (h.MutualUser == "") != (len(h.MutualSecret) == 0) ||
		h.User == "" && h.MutualUser != "" {
		return refuse(CodeInvalid, "CHAP takes a user and a secret, and mutual CHAP both of its own in addition")
	}
	if r := e.freshly(h.Secret, h.MutualSecret); r.Code != CodeOK {
		return r
	}
	h.Created = e.env.Now
	s.Hosts = append(slices.Clone(s.Hosts), &h)
	slices.SortFunc(s.Hosts, func(a, b *Host) int { return strings.Compare(a.Name, b.Name) })
	e.event(Info, "host-added", "host %s added (%s)", h.Name, strings.Join(h.Initiators, ", "))
	return Result{}
}

// AddHost adds a host. The secrets come sealed.
type AddHost struct{ Host Host }

func (*AddHost) Kind() kind      { return kindAddHost }
func (x *AddHost) walk(c *codec) { x.Host.walk(c) }

// SetHost changes a host. The secrets come sealed.
type SetHost struct {
	Name         string
	Replace      bool
	Add, Remove  []string
	Auth         bool
	User         string
	Secret       seal.Secret
	MutualUser   string
	MutualSecret seal.Secret
}

func (*SetHost) Kind() kind { return kindSetHost }
func (x *SetHost) walk(c *codec) {
	c.text(&x.Name)
	c.flag(&x.Replace)
	c.list(&x.Add, (*codec).text)
	c.list(&x.Remove, (*codec).text)
	c.flag(&x.Auth)
	c.text(&x.User)
	c.blob(&x.Secret)
	c.text(&x.MutualUser)
	c.blob(&x.MutualSecret)
}

func (x *SetHost) apply(e *edit) Result {
	old := e.s.Host(x.Name)
	if old == nil {
		return refuse(CodeNotFound, "there is no host %s", x.Name)
	}
	h := *old
	if x.Replace {
		h.Initiators = nil
	}
	for _, i := range x.Remove {
		if !slices.Contains(old.Initiators, i) {
			return refuse(CodeNotFound, "host %s has no initiator %q", x.Name, i)
		}
	}
	h.Initiators = without(h.Initiators, func(i string) bool { return slices.Contains(x.Remove, i) })
	for _, i := range x.Add {
		if !validInitiator(i) {
			return refuse(CodeInvalid, "%q is not an iSCSI name (iqn., eui. or naa.)", i)
		}
		if o := e.s.HostOf(i); o != nil && o.Name != x.Name {
			return refuse(CodeExists, "initiator %s belongs to host %s", i, o.Name)
		}
	}
	h.Initiators = slices.Compact(slices.Sorted(slices.Values(append(slices.Clone(h.Initiators), x.Add...))))
	if len(h.Initiators) == 0 || len(h.Initiators) > maxInitiators {
		return refuse(CodeInvalid, "a host has 1 to %d initiators", maxInitiators)
	}
	if x.Auth {
		h.User, h.Secret, h.MutualUser, h.MutualSecret = x.User, x.Secret, x.MutualUser, x.MutualSecret
		if (h.User == "") != (len(h.Secret) == 0) || (h.MutualUser == "") != (len(h.MutualSecret) == 0) ||
			h.User == "" && h.MutualUser != "" {
			return refuse(CodeInvalid, "CHAP takes a user and a secret, and mutual CHAP both of its own in addition")
		}
		if r := e.freshly(x.Secret, x.MutualSecret); r.Code != CodeOK {
			return r
		}
	}
	e.s.Hosts = slices.Clone(e.s.Hosts)
	e.s.Hosts[slices.Index(e.s.Hosts, old)] = &h
	what := strings.Join(h.Initiators, ", ")
	if x.Auth {
		what += "; new credentials"
	}
	e.event(Info, "host-changed", "host %s changed (%s)", h.Name, what)
	return Result{}
}

func (x *RemoveHost) apply(e *edit) Result {
	if e.s.Host(x.Name) == nil {
		return refuse(CodeNotFound, "there is no host %s", x.Name)
	}
	for _, v := range e.s.Volumes {
		if slices.Contains(v.Hosts, x.Name) {
			w := *v
			gone := func(h string) bool { return h == x.Name }
			w.Hosts, w.ReadOnly = without(v.Hosts, gone), without(v.ReadOnly, gone)
			e.setVolume(&w)
		}
	}
	e.s.Hosts = without(e.s.Hosts, func(h *Host) bool { return h.Name == x.Name })
	e.event(Info, "host-removed", "host %s was removed", x.Name)
	return Result{}
}

// RemoveHost removes a host and takes it off all volumes.
type RemoveHost struct{ Name string }

func (*RemoveHost) Kind() kind      { return kindRemoveHost }
func (x *RemoveHost) walk(c *codec) { c.text(&x.Name) }

func (x *SetVolumeHosts) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	hosts, r := e.hostNames(x.Hosts)
	if r.Code == CodeOK && (x.AnyHost || len(hosts) > 0) {
		r = v.usable()
	}
	if r.Code != CodeOK {
		return r
	}
	if r := e.open(v); r.Code != CodeOK && (x.AnyHost || len(hosts) > 0) {
		return r
	}
	w := *v
	w.Hosts, w.AnyHost = hosts, x.AnyHost
	// A host that is named again does not gain the right to write.
	w.ReadOnly = without(v.ReadOnly, func(h string) bool { return !slices.Contains(hosts, h) })
	e.setVolume(&w)
	e.event(Info, "volume-hosts", "volume %s is seen by %s", v.Name, w.audience())
	return Result{ID: uint64(v.ID)}
}

// SetVolumeHosts lets exactly these hosts see a volume.
type SetVolumeHosts struct {
	Volume  vol.ID
	Hosts   []string
	AnyHost bool
}

func (*SetVolumeHosts) Kind() kind { return kindVolumeHosts }
func (x *SetVolumeHosts) walk(c *codec) {
	c.u64(&x.Volume)
	c.list(&x.Hosts, (*codec).text)
	c.flag(&x.AnyHost)
}

// Mapping is what a host may do with a volume. Part of the raft log format, do
// not change.
type Mapping uint8

const (
	MapNone      Mapping = 0
	MapReadWrite Mapping = 1
	MapReadOnly  Mapping = 2
)

func (x *MapVolume) apply(e *edit) Result {
	v, r := e.volume(x.Volume)
	if v == nil {
		return r
	}
	named, r := e.hostNames(x.Hosts)
	if r.Code == CodeOK && x.As != MapNone {
		r = v.usable()
	}
	if r.Code != CodeOK {
		return r
	}
	if len(named) == 0 || x.As > MapReadOnly {
		return refuse(CodeInvalid, "a mapping names hosts, and whether they may write")
	}
	if r := e.open(v); r.Code != CodeOK && x.As != MapNone {
		return r
	}
	w := *v
	mentioned := func(h string) bool { return slices.Contains(named, h) }
	w.Hosts, w.ReadOnly = without(v.Hosts, mentioned), without(v.ReadOnly, mentioned)
	if x.As != MapNone {
		w.Hosts = slices.Sorted(slices.Values(append(w.Hosts, named...)))
	}
	if x.As == MapReadOnly {
		w.ReadOnly = slices.Sorted(slices.Values(append(w.ReadOnly, named...)))
	}
	if slices.Equal(v.Hosts, w.Hosts) && slices.Equal(v.ReadOnly, w.ReadOnly) {
		return Result{ID: uint64(v.ID)}
	}
	e.setVolume(&w)
	e.event(Info, "volume-hosts", "volume %s is seen by %s", v.Name, w.audience())
	return Result{ID: uint64(v.ID)}
}

// MapVolume gives a volume to the named hosts or takes it away from them. Other hosts are not affected.
type MapVolume struct {
	Volume vol.ID
	Hosts  []string
	As     Mapping
}

func (*MapVolume) Kind() kind { return kindMapVolume }
func (x *MapVolume) walk(c *codec) {
	c.u64(&x.Volume)
	c.list(&x.Hosts, (*codec).text)
	c.u8(&x.As)
}

// hostNames sorts the names and checks that the hosts exist.
func (e *edit) hostNames(names []string) ([]string, Result) {
	names = slices.Compact(slices.Sorted(slices.Values(names)))
	for _, h := range names {
		if e.s.Host(h) == nil {
			return nil, refuse(CodeNotFound, "there is no host %s", h)
		}
	}
	return names, Result{}
}

func (x *SetDiscovery) apply(e *edit) Result {
	d := x.Discovery
	chap := d.User != "" || len(d.Secret) != 0 || d.MutualUser != "" || len(d.MutualSecret) != 0
	switch {
	case d.Mode > DiscoveryCHAP:
		return refuse(CodeInvalid, "discovery mode %d is not known", d.Mode)
	case d.Mode != DiscoveryCHAP && chap:
		return refuse(CodeInvalid, "only discovery by CHAP takes users and secrets")
	case d.Mode == DiscoveryCHAP && (d.User == "" || len(d.Secret) == 0 ||
		(d.MutualUser == "") != (len(d.MutualSecret) == 0)):
		return refuse(CodeInvalid, "discovery by CHAP takes a user and a secret, and mutual CHAP both of its own in "+
			"addition")
	}
	if r := e.freshly(d.Secret, d.MutualSecret); r.Code != CodeOK {
		return r
	}
	e.s.Discovery = d
	words := map[DiscoveryMode]string{
		DiscoveryAsHost: "initiators prove themselves for discovery as for a login",
		DiscoveryOpen:   "discovery needs no authentication",
		DiscoveryCHAP:   "initiators prove themselves for discovery as user " + d.User,
	}
	e.event(Info, "discovery-auth", "%s", words[d.Mode])
	return Result{}
}

// SetDiscovery says how initiators prove themselves to ask for the portals. The
// secrets come sealed.
type SetDiscovery struct{ Discovery Discovery }

func (*SetDiscovery) Kind() kind      { return kindDiscovery }
func (x *SetDiscovery) walk(c *codec) { x.Discovery.walk(c) }
