package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/hex"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/server/cluster/state"
	"github.com/twinsan/twinsan/vol"
)

// adminMax bounds a mutation whose context has no earlier end. Tests allow more.
var adminMax = 15 * time.Second

func adminContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, adminMax)
}

// VolumeSpec describes a new volume.
type VolumeSpec struct {
	Name       string
	SizeBytes  uint64 // multiple of 4096, up to MaxVolumeBytes
	BlockBytes uint32 // logical block, 512 or 4096; 0 is 512
	// PhysicalBytes is the physical block, 512 or 4096 and not below BlockBytes; 0 is 4096.
	PhysicalBytes uint32
	Thick         bool     // hosts are offered neither UNMAP nor thin provisioning
	Hosts         []string // names of hosts that see it
	AnyHost       bool     // every initiator sees it
	NoDedup       bool
	NoCompress    bool
	MirroredRAM   bool // write policy: see replication.Record
	StrictReads   bool // see replication.Record
	Copies        int  // replicas, up to 3; 0 is 2, or 1 where there is one data node
	// Away are nodes that do not serve now. They get a replica only if there are too few other nodes.
	Away []replication.NodeID
	// Filling names the content with which the volume is about to be filled: no host can see it before FillVolume says
	// that it is whole. Clusters of a lower level than LevelFilling forget it.
	Filling string
	// RequestID makes a repeated call return the volume of the first; may be empty.
	RequestID string
	// UUID is for a caller that has to tell its own volume from that of an earlier call; zero: a random one.
	UUID uuid.UUID
}

// CreateVolume makes a volume. Its replicas go to the data nodes with the fewest replicas; of these, the node that owns
// the fewest volumes becomes its owner. At first only the owner is in sync; it takes the others into the set (M4). Like
// every mutation, the command goes to the leader, and the call returns when this node's State shows the effect. Errors:
// ErrExists, ErrInvalid, ErrNotFound (a host), ErrRefused (a limit), ErrNoQuorum.
func (c *Changes) CreateVolume(ctx context.Context, spec VolumeSpec) (*Volume, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	x := NewVolume(spec)
	if c.State().Cluster.FeatureLevel >= state.LevelStrictReads {
		x.Away = spec.Away
	}
	if c.State().Cluster.FeatureLevel >= state.LevelFilling {
		x.Filling = spec.Filling
	}
	r, err := c.proposeOnce(ctx, requestFor(spec.RequestID, x.Name), c.now(), &x)
	if err != nil {
		return nil, err
	}
	return c.volume(vol.ID(r.ID))
}

// NewVolume gives a volume its identity.
func NewVolume(spec VolumeSpec) state.CreateVolume {
	x := state.CreateVolume{
		Name: spec.Name, UUID: cmp.Or(spec.UUID, uuid.New()), SizeBytes: spec.SizeBytes, BlockBytes: spec.BlockBytes,
		Dedup: !spec.NoDedup, Compress: !spec.NoCompress, Thin: !spec.Thick, AnyHost: spec.AnyHost, Hosts: spec.Hosts,
		PhysicalBytes: spec.PhysicalBytes, MirroredRAM: spec.MirroredRAM, StrictReads: spec.StrictReads,
		Copies: uint8(min(spec.Copies, 255)),
	}
	if x.BlockBytes == 0 {
		x.BlockBytes = 512
	}
	if x.PhysicalBytes == 0 {
		x.PhysicalBytes = state.DefaultPhysicalBytes
	}
	// NAA 3h is the locally assigned type: 60 bits of our own choice.
	rand.Read(x.NAA[:])
	x.NAA[0] = 0x30 | x.NAA[0]&0x0f
	x.Serial = strings.ToUpper(hex.EncodeToString(x.UUID[:8]))
	return x
}

func (c *Changes) volume(id vol.ID) (*Volume, error) {
	if v := c.State().Volume(id); v != nil {
		return v, nil
	}
	return nil, errorf(ErrNotFound, "volume %d is gone already", id)
}

// FillVolume records that a volume is about to be filled with a content, or with whole that all of it is there. It is
// refused (ErrRefused) while hosts see the volume, or another content is being written into it.
func (c *Changes) FillVolume(ctx context.Context, id vol.ID, content string, whole bool) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.FillVolume{Volume: id, Content: content, Whole: whole})
	return err
}

// DeleteVolume records that a volume is deleted. Its name and LUN are free at once. Each node frees its replica and
// then calls VolumeFreed. With snapshots set, the volume's snapshots are deleted too; otherwise a volume that has
// snapshots is refused.
func (c *Changes) DeleteVolume(ctx context.Context, id vol.ID, snapshots bool) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.DeleteVolume{Volume: id, Snapshots: snapshots})
	return err
}

// TrashVolume is like DeleteVolume, but the volume can be restored for State.TrashTime.
func (c *Changes) TrashVolume(ctx context.Context, id vol.ID, snapshots bool) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.TrashVolume{Volume: id, Snapshots: snapshots})
	return err
}

// RestoreVolume brings a deleted volume back under a name that is free.
func (c *Changes) RestoreVolume(ctx context.Context, id vol.ID, name string) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.RestoreVolume{Volume: id, Name: name})
	return err
}

// PurgeVolume destroys a deleted volume that could still be restored. why is for the event. It ignores a volume that is
// gone already, or restored.
func (c *Changes) PurgeVolume(ctx context.Context, id vol.ID, why string) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.PurgeVolume{Volume: id, Why: why})
	return err
}

// VolumeFreed records that this node has freed all that it held of a deleted volume. When every node with a replica has
// done so, the volume leaves the state. A repeated call does no harm.
func (c *Changes) VolumeFreed(ctx context.Context, id vol.ID) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.VolumeFreed{Volume: id, Node: c.id.Node})
	return err
}

// ResizeVolume grows a volume. Shrinking is refused (ErrRefused).
func (c *Changes) ResizeVolume(ctx context.Context, id vol.ID, sizeBytes uint64) (*Volume, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if _, err := c.proposeSync(ctx, &state.ResizeVolume{Volume: id, SizeBytes: sizeBytes}); err != nil {
		return nil, err
	}
	return c.volume(id)
}

// SetVolumeHosts replaces the list of hosts that see a volume. With anyHost every initiator sees it.
func (c *Changes) SetVolumeHosts(ctx context.Context, id vol.ID, hosts []string, anyHost bool) (*Volume, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if _, err := c.proposeSync(ctx, &state.SetVolumeHosts{Volume: id, Hosts: hosts, AnyHost: anyHost}); err != nil {
		return nil, err
	}
	return c.volume(id)
}

// MapVolume lets more hosts see a volume; with readOnly their writes are refused. For a host that sees the volume
// already, only the right to write changes.
func (c *Changes) MapVolume(ctx context.Context, id vol.ID, hosts []string, readOnly bool) (*Volume, error) {
	as := state.MapReadWrite
	if readOnly {
		as = state.MapReadOnly
	}
	return c.mapVolume(ctx, id, hosts, as)
}

// UnmapVolume takes a volume away from hosts. Naming a host that does not see the volume is no error.
func (c *Changes) UnmapVolume(ctx context.Context, id vol.ID, hosts []string) (*Volume, error) {
	return c.mapVolume(ctx, id, hosts, state.MapNone)
}

func (c *Changes) mapVolume(ctx context.Context, id vol.ID, hosts []string, as state.Mapping) (*Volume, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if _, err := c.proposeSync(ctx, &state.MapVolume{Volume: id, Hosts: hosts, As: as}); err != nil {
		return nil, err
	}
	return c.volume(id)
}

// DrainNode records that volumes and initiators leave a node, or with drain false that they may come back. It is
// refused (ErrRefused) while a volume that is in sync there has no other in-sync copy on a node that stays
// (Node.Stays).
func (c *Changes) DrainNode(ctx context.Context, id replication.NodeID, drain bool) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.DrainNode{Node: id, Drain: drain})
	return err
}

// HostSpec describes a host. The secrets are in the clear; they are sealed before
// they leave this node.
type HostSpec struct {
	Name         string
	Initiators   []string
	User         string // CHAP; empty: none
	Secret       string
	MutualUser   string // mutual CHAP; empty: none
	MutualSecret string
}

const (
	// minSecret is what RFC 7143 section 9.2.1 asks for: 96 bits.
	minSecret = 12
	maxSecret = 255
)

func checkSecret(whose, s string) error {
	if len(s) < minSecret || len(s) > maxSecret {
		return errorf(ErrInvalid, "%s has %d to %d characters (Windows takes at most 16)", whose, minSecret, maxSecret)
	}
	for _, b := range []byte(s) {
		if b <= ' ' || b > '~' {
			return errorf(ErrInvalid, "%s consists of printable ASCII characters without spaces", whose)
		}
	}
	return nil
}

// AddHost adds a host. Initiator names are compared in lower case. The secret of the target must differ from the secret
// of every initiator: an initiator that knows it could answer its own challenge. A witness cannot add hosts
// (ErrRefused).
func (c *Changes) AddHost(ctx context.Context, spec HostSpec) (*Host, error) {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if c.id.Role == RoleWitness {
		return nil, errorf(ErrRefused, "%s is a witness: add hosts through a data node", c.id.Name)
	}
	h := Host{Name: spec.Name, User: spec.User, MutualUser: spec.MutualUser}
	for _, i := range spec.Initiators {
		h.Initiators = append(h.Initiators, strings.ToLower(strings.TrimSpace(i)))
	}
	h.Initiators = slices.Compact(slices.Sorted(slices.Values(h.Initiators)))
	if (spec.User == "") != (spec.Secret == "") || (spec.MutualUser == "") != (spec.MutualSecret == "") {
		return nil, errorf(ErrInvalid, "CHAP takes a user and a secret")
	}
	if spec.Secret != "" {
		if err := checkSecret("the CHAP secret", spec.Secret); err != nil {
			return nil, err
		}
		var err error
		if h.Secret, err = c.sealSecret(ctx, seal.PurposeCHAP(h.Name, false), spec.Secret); err != nil {
			return nil, err
		}
	}
	if spec.MutualSecret != "" {
		if err := checkSecret("the mutual CHAP secret", spec.MutualSecret); err != nil {
			return nil, err
		}
		var err error
		if h.MutualSecret, err = c.sealSecret(ctx, seal.PurposeCHAP(h.Name, true), spec.MutualSecret); err != nil {
			return nil, err
		}
	}
	if err := c.checkReuse(spec.Secret, spec.MutualSecret); err != nil {
		return nil, err
	}
	if _, err := c.proposeSync(ctx, &state.AddHost{Host: h}); err != nil {
		return nil, err
	}
	if host := c.State().Host(h.Name); host != nil {
		return host, nil
	}
	return nil, errorf(ErrNotFound, "host %s is gone already", h.Name)
}

// sealSecret seals a secret for the log, under the key that the cluster uses now.
func (c *Changes) sealSecret(ctx context.Context, purpose, secret string) (seal.Secret, error) {
	s, err := c.Sync(ctx)
	if err != nil {
		return nil, err
	}
	return c.keys.seal(s.Keys.Seal, purpose, secret)
}

// checkReuse refuses a target's secret that is also an initiator's secret: in the same pair, at any host, or for
// discovery.
func (c *Changes) checkReuse(secret, mutual string) error {
	same := func(a, b string) bool { return a != "" && subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }
	reused := same(secret, mutual)
	against := func(initiators, targets string, err error) error {
		reused = reused || same(secret, targets) || same(mutual, initiators)
		return err
	}
	now := c.State()
	if err := against(c.DiscoverySecrets(&now.Discovery)); err != nil {
		return err
	}
	for _, h := range now.Hosts {
		if err := against(c.Secrets(h)); err != nil {
			return err
		}
	}
	if reused {
		return errorf(ErrInvalid, "the target's secret must differ from the secret of every initiator")
	}
	return nil
}

// DiscoverySpec says how initiators prove themselves for discovery. The secrets
// are in the clear; they are sealed before they leave this node.
type DiscoverySpec struct {
	Mode         DiscoveryMode
	User         string // this and the fields below: DiscoveryCHAP only
	Secret       string
	MutualUser   string // empty: the target does not prove itself
	MutualSecret string
}

// SetDiscovery sets how initiators prove themselves for discovery. Secrets follow the rules of AddHost. A witness
// cannot do it (ErrRefused).
func (c *Changes) SetDiscovery(ctx context.Context, spec DiscoverySpec) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	if c.id.Role == RoleWitness {
		return errorf(ErrRefused, "%s is a witness: set this through a data node", c.id.Name)
	}
	d := state.Discovery{Mode: spec.Mode, User: spec.User, MutualUser: spec.MutualUser}
	if spec.Mode == DiscoveryCHAP {
		if err := checkSecret("the discovery secret", spec.Secret); err != nil {
			return err
		}
		var err error
		if d.Secret, err = c.sealSecret(ctx, seal.PurposeDiscovery(false), spec.Secret); err != nil {
			return err
		}
	} else if spec.Secret != "" {
		return errorf(ErrInvalid, "only discovery by CHAP takes users and secrets")
	}
	if spec.MutualSecret != "" {
		if err := checkSecret("the mutual discovery secret", spec.MutualSecret); err != nil {
			return err
		}
		var err error
		if d.MutualSecret, err = c.sealSecret(ctx, seal.PurposeDiscovery(true), spec.MutualSecret); err != nil {
			return err
		}
	}
	if err := c.checkReuse(spec.Secret, spec.MutualSecret); err != nil {
		return err
	}
	_, err := c.proposeSync(ctx, &state.SetDiscovery{Discovery: d})
	return err
}

// DiscoverySecrets opens the secrets of discovery. A secret that is not set is returned empty. A witness cannot do it
// (ErrRefused).
func (c *Changes) DiscoverySecrets(d *state.Discovery) (secret, mutual string, err error) {
	if c.id.Role == RoleWitness {
		return "", "", errorf(ErrRefused, "%s is a witness and cannot open secrets", c.id.Name)
	}
	if secret, err = c.openSecret(seal.PurposeDiscovery(false), d.Secret); err == nil {
		mutual, err = c.openSecret(seal.PurposeDiscovery(true), d.MutualSecret)
	}
	return secret, mutual, err
}

func (c *Changes) openSecret(purpose string, s seal.Secret) (string, error) {
	if len(s) == 0 {
		return "", nil
	}
	b, err := c.keys.Unseal(purpose, s)
	return string(b), err
}

// Secrets opens the CHAP secrets of a host. A secret that is not set is returned empty. A witness cannot do it
// (ErrRefused).
func (c *Changes) Secrets(h *Host) (secret, mutual string, err error) {
	if c.id.Role == RoleWitness {
		return "", "", errorf(ErrRefused, "%s is a witness and cannot open secrets", c.id.Name)
	}
	if secret, err = c.openSecret(seal.PurposeCHAP(h.Name, false), h.Secret); err == nil {
		mutual, err = c.openSecret(seal.PurposeCHAP(h.Name, true), h.MutualSecret)
	}
	return secret, mutual, err
}

// RemoveHost removes a host and takes it off all volumes.
func (c *Changes) RemoveHost(ctx context.Context, name string) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.RemoveHost{Name: name})
	return err
}

// AddEvent records a durable fact. Code is a lower-case name with hyphens that
// scripts may rely on.
func (c *Changes) AddEvent(ctx context.Context, sev Severity, code, text string) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.AddEvent{Severity: sev, Code: code, Text: text[:min(len(text), state.MaxText)]})
	return err
}

// RemoveNode takes a node out of the cluster for good; its id is never used again
// and its certificate is refused from then on. It is refused (ErrRefused) while
// the node holds an in-sync copy of a volume, and for the last data node.
func (c *Changes) RemoveNode(ctx context.Context, id replication.NodeID) error {
	ctx, cancel := adminContext(ctx)
	defer cancel()
	_, err := c.proposeSync(ctx, &state.RemoveNode{Node: id})
	return err
}

// FingerprintKey is the key of the cluster's fingerprints. A witness has none.
func (c *Cluster) FingerprintKey() (dedup.Key, error) { return ReadFingerprintKey(c.cfg.Dir) }
