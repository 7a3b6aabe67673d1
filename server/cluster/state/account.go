package state

import "time"

// AccountRole is what an account may do. Part of the log format, do not change.
type AccountRole uint8

const (
	// Viewer sees everything but secrets.
	Viewer AccountRole = 1
	// Operator changes volumes, snapshots and hosts as well.
	Operator AccountRole = 2
	// Administers: may do everything.
	Administers AccountRole = 3
)

func (r AccountRole) String() string {
	switch r {
	case Viewer:
		return "viewer"
	case Operator:
		return "operator"
	case Administers:
		return "administrator"
	}
	return "no role"
}

// Account is a user, who signs in with a password, or the access token of a program.
type Account struct {
	Token bool // an access token of a program; a user and a token may have the same name
	Name  string
	Role  AccountRole
	// Secret is what a login is checked against: for a user a password hash in its own format, for a token the SHA-256
	// of its random text. Every node has it, witnesses too.
	Secret  string
	Created time.Time
	// Changed is when the role or the secret was last set. Older sessions have ended.
	Changed time.Time
	Expires time.Time // zero: never
	By      string    // the caller that created it; see cluster.WithCaller
}

func (a *Account) walk(c *codec) {
	c.flag(&a.Token)
	c.text(&a.Name)
	c.u8(&a.Role)
	c.text(&a.Secret)
	c.time(&a.Created)
	c.time(&a.Changed)
	c.time(&a.Expires)
	c.text(&a.By)
}

// Label names the account in messages.
func (a *Account) Label() string {
	if a.Token {
		return "access token " + a.Name
	}
	return "user " + a.Name
}
