package state

import (
	"encoding/hex"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// JoinToken admits one node, once. Only the hash of its secret is kept.
type JoinToken struct {
	Hash    [32]byte
	Role    Role
	Expires time.Time
	// UsedBy is the node that joined with the token. It may ask again with the same key if the answer was lost.
	UsedBy replication.NodeID
}

func (t *JoinToken) walk(c *codec) {
	c.raw(t.Hash[:])
	c.u8(&t.Role)
	c.time(&t.Expires)
	c.u32(&t.UsedBy)
}

func (t *JoinToken) ID() string { return hex.EncodeToString(t.Hash[:6]) }
