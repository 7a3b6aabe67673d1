package state

import (
	"slices"
	"time"
)

// maxAccounts bounds users and access tokens together.
const maxAccounts = 512

// SetAccount makes or changes an account.
type SetAccount struct {
	Account Account
	Change  bool
}

func (*SetAccount) Kind() kind { return kindSetAccount }
func (x *SetAccount) walk(c *codec) {
	x.Account.walk(c)
	c.flag(&x.Change)
}

func (x *SetAccount) apply(e *edit) Result {
	a := x.Account
	if !ValidName(a.Name) {
		return refuse(CodeInvalid, "%q is not a name for an account: %s", a.Name, NameRule)
	}
	i := e.s.AccountIndex(a.Token, a.Name)
	a.Created, a.By = e.env.Now, e.env.Caller
	did := "added"
	switch {
	case x.Change && i < 0:
		return a.missing()
	case x.Change:
		old := e.s.Accounts[i]
		a.Created, a.By, a.Expires = old.Created, old.By, old.Expires
		did = "changed"
		if a.Role == 0 {
			a.Role = old.Role
		}
		if a.Secret == "" {
			a.Secret = old.Secret
		}
	case i >= 0 && a.Token:
		return refuse(CodeExists, "there is an %s already\n  to replace it: twinsan token remove %s", a.Label(), a.Name)
	case i >= 0:
		return refuse(CodeExists, "there is a %s already", a.Label())
	case len(e.s.Accounts) >= maxAccounts:
		return refuse(CodeRefused, "there are %d users and access tokens, the most that is supported", maxAccounts)
	}
	if a.Role < Viewer || a.Role > Administers || a.Secret == "" {
		return refuse(CodeInvalid, "%s needs a role and a secret", a.Label())
	}
	a.Changed = e.env.Now
	e.s.Accounts = replace(e.s.Accounts, a, func(o Account) bool { return o.Token == a.Token && o.Name == a.Name })
	e.event(Warning, "account-"+did, "%s was %s: %s", a.Label(), did, a.Role)
	return Result{}
}

func (a *Account) missing() Result {
	noun := "user"
	if a.Token {
		noun = "token"
	}
	return refuse(CodeNotFound, "there is no %s\n  see: twinsan %s list", a.Label(), noun)
}

// RemoveAccount removes an account.
type RemoveAccount struct {
	Token bool
	Name  string
}

func (*RemoveAccount) Kind() kind { return kindRemoveAccount }
func (x *RemoveAccount) walk(c *codec) {
	c.flag(&x.Token)
	c.text(&x.Name)
}

func (x *RemoveAccount) apply(e *edit) Result {
	a := Account{Token: x.Token, Name: x.Name}
	i := e.s.AccountIndex(x.Token, x.Name)
	if i < 0 {
		return a.missing()
	}
	e.s.Accounts = slices.Delete(slices.Clone(e.s.Accounts), i, i+1)
	e.event(Warning, "account-removed", "%s was removed", a.Label())
	return Result{}
}

// AdmitAdministrator puts a certificate on the list.
type AdmitAdministrator struct {
	Name     string
	KeyPrint [32]byte
	Expires  time.Time
}

func (*AdmitAdministrator) Kind() kind { return kindAdmitAdministrator }
func (x *AdmitAdministrator) walk(c *codec) {
	c.text(&x.Name)
	c.raw(x.KeyPrint[:])
	c.time(&x.Expires)
}

func (x *AdmitAdministrator) apply(e *edit) Result {
	if !ValidName(x.Name) {
		return refuse(CodeInvalid, "%q is not an administrator's name: %s", x.Name, NameRule)
	}
	a := &e.s.Administrators
	live := without(a.Admitted, func(o Administrator) bool {
		return !o.Expires.After(e.env.Now) || o.Name == x.Name && o.KeyPrint == x.KeyPrint
	})
	if len(live) >= maxAdministrators {
		return refuse(CodeRefused, "there are %d certificates of administrators, the most that is supported: "+
			"withdraw some (twinsan cluster admin list)", len(live))
	}
	a.Admitted = append(live, Administrator{x.Name, x.KeyPrint, e.env.Now, x.Expires, e.env.Caller})
	e.event(Warning, EventAdminCertificate, "certificate issued for administrator %s", x.Name)
	return Result{}
}

// RemoveAdministrator withdraws all certificates of a name.
type RemoveAdministrator struct{ Name string }

func (*RemoveAdministrator) Kind() kind      { return kindRemoveAdministrator }
func (x *RemoveAdministrator) walk(c *codec) { c.text(&x.Name) }

func (x *RemoveAdministrator) apply(e *edit) Result {
	a := &e.s.Administrators
	unlisted := a.UnlistedUntil.After(e.env.Now)
	listed := slices.ContainsFunc(a.Admitted, func(o Administrator) bool { return o.Name == x.Name })
	if !ValidName(x.Name) || !listed && !unlisted {
		return refuse(CodeNotFound, "there is no administrator %s", x.Name)
	}
	a.Admitted = without(a.Admitted, func(o Administrator) bool { return o.Name == x.Name })
	if unlisted {
		old := without(a.Withdrawn, func(w withdrawal) bool { return w.Name == x.Name })
		if len(old) >= maxAdministrators {
			return refuse(CodeRefused, "%d names are withdrawn already: wait until %s", len(old),
				a.UnlistedUntil.Format(time.DateOnly))
		}
		a.Withdrawn = append(old, withdrawal{x.Name, a.UnlistedUntil})
	}
	e.event(Warning, "admin-removed", "the certificates of administrator %s were withdrawn", x.Name)
	return Result{}
}
