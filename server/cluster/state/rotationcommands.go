package state

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
)

// freshly refuses secrets that are sealed under a key that has just been replaced.
func (e *edit) freshly(secrets ...seal.Secret) Result {
	k := &e.s.Keys
	for _, s := range secrets {
		if len(s) > 0 && k.Seal != (seal.ID{}) && k.Rotation.Stage != KeysSpreading && !s.Under(k.Seal) {
			return refuse(CodeRefused, "the keys of the cluster were replaced at this moment: repeat the command")
		}
	}
	return Result{}
}

// RotateKeys begins a rotation with keys that the proposing node has made.
type RotateKeys struct {
	CA                 []byte
	Endorsement        []byte
	CAKey, Fingerprint seal.Secret // under the new seal key
	Seal, OldSeal      seal.ID
	Without            []string
}

func (*RotateKeys) Kind() kind { return kindRotateKeys }
func (x *RotateKeys) walk(c *codec) {
	c.blob(&x.CA)
	c.blob(&x.Endorsement)
	c.blob(&x.CAKey)
	c.blob(&x.Fingerprint)
	c.raw(x.Seal[:])
	c.raw(x.OldSeal[:])
	c.list(&x.Without, (*codec).text)
}

func (x *RotateKeys) apply(e *edit) Result {
	k := &e.s.Keys
	if k.Rotation.Stage != KeysRest {
		return refuse(CodeExists, "the keys of the cluster are being replaced already")
	}
	if k.Seal != (seal.ID{}) && k.Seal != x.OldSeal {
		return refuse(CodeRefused, "the keys of the cluster were replaced at this moment: repeat the command")
	}
	if x.Seal == x.OldSeal || len(x.CA) == 0 || bytes.Equal(x.CA, e.s.Cluster.CA) {
		return refuse(CodeInvalid, "the new keys are the old ones")
	}
	k.Retired = without(k.Retired, func(r retiredCA) bool { return !r.Until.After(e.env.Now) })
	if len(k.Retired) >= maxRetired {
		return refuse(CodeRefused, "the keys were replaced %d times in %d days: wait until %s", len(k.Retired),
			int(AdminLife.Hours()/24), k.Retired[0].Until.Format(time.DateOnly))
	}
	ids, r := e.rotationWithout(x.Without, e.env.By)
	if r.Code != CodeOK {
		return r
	}
	k.Seal = x.OldSeal
	k.Rotation = rotation{Stage: KeysSpreading, Begun: e.env.Now, By: e.env.Caller, From: e.env.By, Other: x.CA,
		OtherSeal: x.Seal, CAKey: x.CAKey, Fingerprint: x.Fingerprint, Endorsement: x.Endorsement, Without: ids}
	e.event(Warning, "keys-rotating", "the keys of the cluster are being replaced: every member gets the new ones")
	return Result{}
}

// rotationWithout returns the ids of the members for which a rotation is not to wait.
func (e *edit) rotationWithout(names []string, from replication.NodeID) (ids []replication.NodeID, _ Result) {
	for _, name := range names {
		switch n := e.s.NodeNamed(name); {
		case n == nil:
			return nil, refuse(CodeNotFound, "there is no node %s", name)
		case n.ID == from:
			return nil, refuse(CodeInvalid, "node %s makes the new keys: it cannot be left out", name)
		case !slices.Contains(ids, n.ID):
			ids = append(ids, n.ID)
		}
	}
	return ids, Result{}
}

// KeysHeld reports that a member has done its part of a stage. A repeated or late report changes nothing.
type KeysHeld struct {
	Node  replication.NodeID
	Stage KeyStage
	CA    [32]byte // SHA-256 of the new CA; it names the rotation
}

func (*KeysHeld) Kind() kind { return kindKeysHeld }
func (x *KeysHeld) walk(c *codec) {
	c.u32(&x.Node)
	c.u8(&x.Stage)
	c.raw(x.CA[:])
}

func (x *KeysHeld) apply(e *edit) Result {
	r := &e.s.Keys.Rotation
	if r.Stage == KeysRest || x.Stage != r.Stage || x.CA != e.s.NewCA() || e.s.Node(x.Node) == nil ||
		slices.Contains(r.Done, x.Node) {
		return Result{}
	}
	r.Done = append(slices.Clone(r.Done), x.Node)
	e.rotate()
	return Result{}
}

// rotate moves a rotation to the next stage when it does not wait for any member.
func (e *edit) rotate() {
	k := &e.s.Keys
	r := &k.Rotation
	if r.Stage == KeysRest || len(e.s.KeyRotation().Waiting) > 0 {
		return
	}
	if r.Stage == KeysSpreading {
		old := e.s.Cluster.CA
		e.s.Cluster.CA, e.s.Cluster.CAKey, e.s.Cluster.Fingerprint = r.Other, r.CAKey, r.Fingerprint
		k.Retired = append(slices.Clone(k.Retired), retiredCA{old, r.Endorsement, e.env.Now.Add(AdminLife)})
		k.Seal, r.OtherSeal = r.OtherSeal, k.Seal
		r.Stage, r.Other, r.CAKey, r.Fingerprint, r.Endorsement, r.Done = KeysRenewing, old, nil, nil, nil, nil
		e.withdrawTokens()
		e.event(Info, "keys-renewing", "every member has the new keys; their certificates are replaced")
		return
	}
	if len(e.s.StaleSecrets()) > 0 {
		return
	}
	absent := e.s.KeyRotation().Without
	*r = rotation{}
	e.s.Administrators.UnlistedUntil = time.Time{} // a thief of the old CA key could make an unlisted certificate
	text := "the keys of the cluster were replaced: the old ones are worth nothing any more"
	if len(absent) > 0 {
		text += "; nodes that were away get the new ones when they come back: " + strings.Join(absent, ", ")
	}
	e.event(Warning, "keys-replaced", "%s", text)
}

// withdrawTokens ends the join tokens: their texts name the old CA.
func (e *edit) withdrawTokens() {
	n := 0
	for _, t := range e.s.Tokens {
		if t.UsedBy == 0 && t.Expires.After(e.env.Now) {
			n++
		}
	}
	e.s.Tokens = nil
	if n > 0 {
		e.event(Warning, "token-removed", "%d unused join tokens were withdrawn, for they name the old CA: create new "+
			"ones with: twinsan cluster token create", n)
	}
}

// Resealed is a secret under the new seal key.
type Resealed struct {
	Name secretName
	Old  [32]byte // SHA-256 of the sealed secret that New replaces
	New  seal.Secret
}

// Reseal replaces sealed secrets: their text stays the same, but is sealed under the new key.
type Reseal struct{ Secrets []Resealed }

func (*Reseal) Kind() kind { return kindReseal }
func (x *Reseal) walk(c *codec) {
	c.list(&x.Secrets, func(c *codec, r *Resealed) {
		c.text(&r.Name.Host)
		c.flag(&r.Name.Mutual)
		if c.version >= 10 {
			c.text(&r.Name.Alert)
		}
		if c.version >= 11 {
			c.text(&r.Name.Remote)
			c.text(&r.Name.Backup)
		}
		c.raw(r.Old[:])
		c.blob(&r.New)
	})
}

func (x *Reseal) apply(e *edit) Result {
	s := e.s
	if s.Keys.Rotation.Stage != KeysRenewing {
		return Result{}
	}
	s.Hosts = slices.Clone(s.Hosts)
	for _, r := range x.Secrets {
		if old := s.Secret(r.Name); len(old) == 0 || sha256.Sum256(old) != r.Old || !r.New.Under(s.Keys.Seal) {
			continue // the secret was changed meanwhile, or is under the new key already
		}
		if r.Name.Remote != "" {
			to := *s.Remote(r.Name.Remote)
			to.Token = r.New
			s.Remotes = replace(s.Remotes, &to, func(o *Remote) bool { return o.Name == to.Name })
			continue
		}
		if r.Name.Backup != "" {
			to := *s.BackupTarget(r.Name.Backup)
			to.Secret = r.New
			s.BackupTargets = replace(s.BackupTargets, &to, func(o *BackupTarget) bool { return o.Name == to.Name })
			continue
		}
		if r.Name.Alert != "" {
			to := *s.AlertReceiver(r.Name.Alert)
			to.Secret = r.New
			s.AlertReceivers = replace(s.AlertReceivers, &to, func(o *AlertReceiver) bool { return o.Name == to.Name })
			continue
		}
		if r.Name.Host == "" {
			if r.Name.Mutual {
				s.Discovery.MutualSecret = r.New
			} else {
				s.Discovery.Secret = r.New
			}
			continue
		}
		i := slices.IndexFunc(s.Hosts, func(h *Host) bool { return h.Name == r.Name.Host })
		h := *s.Hosts[i]
		if r.Name.Mutual {
			h.MutualSecret = r.New
		} else {
			h.Secret = r.New
		}
		s.Hosts[i] = &h
	}
	e.rotate()
	return Result{}
}

// AlterRotation excuses members for which a rotation waits, or cancels it while the new keys are not in use yet.
type AlterRotation struct {
	Without []string
	Cancel  bool
}

func (*AlterRotation) Kind() kind { return kindAlterRotation }
func (x *AlterRotation) walk(c *codec) {
	c.list(&x.Without, (*codec).text)
	c.flag(&x.Cancel)
}

func (x *AlterRotation) apply(e *edit) Result {
	r := &e.s.Keys.Rotation
	switch {
	case r.Stage == KeysRest:
		return refuse(CodeNotFound, "the keys of the cluster are not being replaced")
	case x.Cancel && r.Stage != KeysSpreading:
		return refuse(CodeRefused, "the new keys are in use already: the old ones cannot come back")
	case x.Cancel:
		e.cancelRotation("the replacement of the cluster's keys was cancelled; the old ones stay")
		return Result{}
	}
	from := r.From
	if r.Stage == KeysRenewing {
		from = 0
	}
	ids, res := e.rotationWithout(x.Without, from)
	if res.Code != CodeOK {
		return res
	}
	r.Without = slices.Clone(r.Without)
	for _, id := range ids {
		if !slices.Contains(r.Without, id) {
			r.Without = append(r.Without, id)
			e.event(Warning, "keys-without", "the new keys do not wait for node %s", e.s.NodeName(id))
		}
	}
	e.rotate()
	return Result{}
}

func (e *edit) cancelRotation(format string, args ...any) {
	e.s.Keys.Rotation = rotation{}
	e.event(Warning, "keys-cancelled", "%s", fmt.Sprintf(format, args...))
}

// rotateWithoutMember updates a rotation after a member was removed. A removed data node may have the new keys: the
// rotation is then cancelled, unless they are in use already.
func (e *edit) rotateWithoutMember(n *Node) {
	if e.s.Keys.Rotation.Stage == KeysSpreading && n.Role == RoleData {
		e.cancelRotation("node %s was removed and may know the new keys, which are dropped: make others with: "+
			"twinsan cluster rotate-keys", n.Name)
		return
	}
	if e.s.Keys.Rotation.Stage == KeysRenewing && n.Role == RoleData {
		e.event(Warning, "keys-known", "node %s was removed and may know the new keys: when they are in use "+
			"everywhere, replace them once more with: twinsan cluster rotate-keys", n.Name)
	}
	e.rotate()
}
