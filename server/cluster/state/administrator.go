package state

import "time"

const (
	// NodeLife is how long the certificates of nodes and administrators are valid.
	NodeLife = 90 * 24 * time.Hour
	// ClockSkew is how far a node's clock may be behind the signer's. It is less than half of nodeLife: older programs
	// renew a certificate at two thirds of its whole period, and would otherwise renew it without end.
	ClockSkew = 30 * 24 * time.Hour
	// maxAdministrators bounds the admitted certificates, and the withdrawn names.
	maxAdministrators = 256
	// AdminLife is longer than the validity of any administrator certificate, even on a node whose clock is behind.
	AdminLife = NodeLife + ClockSkew
)

// Administrator is an admitted certificate of a remote administrator.
type Administrator struct {
	Name string
	// KeyPrint is the SHA-256 of the public key (SPKI). A thief of the CA's key can copy every other field of a
	// certificate.
	KeyPrint        [32]byte
	Issued, Expires time.Time
	By              string // the caller that asked for it; see cluster.WithCaller
}

func (a *Administrator) walk(c *codec) {
	c.text(&a.Name)
	c.raw(a.KeyPrint[:])
	c.time(&a.Issued)
	c.time(&a.Expires)
	c.text(&a.By)
}

// withdrawal refuses the unlisted certificates of a name.
type withdrawal struct {
	Name  string
	Until time.Time // all of them have expired by then
}

// administrators decides which administrator certificates are accepted.
//
// From LevelTrust on, every new certificate is listed in Admitted, and an unlisted one is refused. Certificates issued
// below that level are on no list. They are accepted until UnlistedUntil, when all of them have expired, unless their
// name is withdrawn.
type administrators struct {
	Admitted      []Administrator
	Withdrawn     []withdrawal
	UnlistedUntil time.Time // zero: the cluster began at LevelTrust or above and has no unlisted certificates
}

func (a *administrators) walk(c *codec) {
	c.list(&a.Admitted, func(c *codec, x *Administrator) { x.walk(c) })
	c.list(&a.Withdrawn, func(c *codec, x *withdrawal) {
		c.text(&x.Name)
		c.time(&x.Until)
	})
	c.time(&a.UnlistedUntil)
}
