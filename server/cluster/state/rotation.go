package state

import (
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
)

// A rotation replaces the CA and the seal key of the cluster while it serves:
//
//	spreading  every member trusts the next CA beside the present one, and every data node has the next
//	           seal key. It travels between data nodes only, never through the log.
//	renewing   the next keys are the present ones. Every member gets a certificate of the new CA, and the
//	           secrets of hosts are sealed anew.
//	(over)     nobody trusts the old CA any more, and the old seal key is wiped.
//
// Members report what they have done (KeysHeld). The last report moves the rotation to its next stage, so no node
// has to drive it, and it continues after any restart.

// KeyStage is how far a rotation is. Part of the snapshot format, do not change.
type KeyStage uint8

func (s KeyStage) String() string {
	return [...]string{"none", "spreading", "renewing"}[min(s, KeysRenewing)]
}

const (
	// KeysRest: no rotation runs.
	KeysRest KeyStage = 0
	// KeysSpreading: members get the next keys.
	KeysSpreading KeyStage = 1
	// KeysRenewing: members use the new keys and still accept the old ones.
	KeysRenewing KeyStage = 2
)

// rotation is the rotation that runs now.
type rotation struct {
	Stage KeyStage
	Begun time.Time
	By    string             // the administrator who began it
	From  replication.NodeID // the node that made the keys
	// Other is the next CA certificate while spreading, and the previous one while renewing. OtherSeal names the next
	// or the previous seal key in the same way.
	Other     []byte
	OtherSeal seal.ID
	// CAKey and Fingerprint are the same secrets as in ClusterInfo, sealed under the next seal key. Set while
	// spreading.
	CAKey, Fingerprint seal.Secret
	Endorsement        []byte // see retiredCA
	Done               []replication.NodeID
	Without            []replication.NodeID // members for which the rotation does not wait
}

func (r *rotation) walk(c *codec) {
	c.u8(&r.Stage)
	c.time(&r.Begun)
	c.text(&r.By)
	c.u32(&r.From)
	c.blob(&r.Other)
	c.raw(r.OtherSeal[:])
	c.blob(&r.CAKey)
	c.blob(&r.Fingerprint)
	c.blob(&r.Endorsement)
	c.list(&r.Done, (*codec).u32)
	c.list(&r.Without, (*codec).u32)
}

// maxRetired bounds the replaced CAs whose administrators are still admitted.
const maxRetired = 8

// retiredCA is a CA that was replaced. Administrator certificates that it has signed are accepted until they expire, if
// they are on the list of admitted ones. The list has their public keys, which a thief of the CA's key cannot forge.
type retiredCA struct {
	CA []byte
	// Endorsement is the certificate of the next CA, signed by this one. It proves to administrators that the cluster
	// is still theirs.
	Endorsement []byte
	Until       time.Time
}

// Keys is what the quorum knows of the cluster's keys, beside ClusterInfo.
type Keys struct {
	// Seal names the key under which secrets are sealed; zero: no rotation ever began.
	Seal     seal.ID
	Rotation rotation
	Retired  []retiredCA
}

func (k *Keys) walk(c *codec) {
	c.raw(k.Seal[:])
	k.Rotation.walk(c)
	c.list(&k.Retired, func(c *codec, r *retiredCA) {
		c.blob(&r.CA)
		c.blob(&r.Endorsement)
		c.time(&r.Until)
	})
}

// secretName names a sealed secret of the state.
type secretName struct {
	Host   string // "": a secret of discovery
	Mutual bool
	Alert  string // a receiver of alerts; the other fields are empty then
	Remote string // another cluster; the other fields are empty then
	Backup string // a target of backups, likewise
}

// Purpose is the purpose under which the secret is sealed.
func (n secretName) Purpose() string {
	switch {
	case n.Remote != "":
		return seal.PurposeRemote(n.Remote)
	case n.Backup != "":
		return seal.PurposeBackup(n.Backup)
	case n.Alert != "":
		return seal.PurposeAlert(n.Alert)
	case n.Host == "":
		return seal.PurposeDiscovery(n.Mutual)
	}
	return seal.PurposeCHAP(n.Host, n.Mutual)
}

// KeyRotation describes the rotation that runs.
type KeyRotation struct {
	Stage   KeyStage
	Begun   time.Time
	By      string
	Waiting []string // members that have not done the present stage
	Without []string // members that are not waited for
	Secrets int      // secrets that are still to be sealed anew
}
