package reign

import "github.com/twinsan/twinsan/vol"

// Machine is the membership and the leases of one volume on one node: rules L, M and B.
// Its caller guards it with a mutex.
type Machine struct {
	self   NodeID
	timing Timing
	boot   Instant

	rec      Record
	known    bool
	role     Role
	promised vol.Epoch // this node refuses all lower epochs (W2)
	fit      bool      // the local replica is the recorded one, consistent and healthy
	heard    bool      // a beacon of the recorded owner has come since boot
	proved   bool      // the copy was confirmed, since this process began, to have all that it had acknowledged (B4)
	ceded    bool      // the newest record that names another owner is our own planned move (M6)

	lastBeacon    Instant // newest beacon of the recorded owner
	lastGrant     Instant // newest grant sent to any owner (L2)
	activateAfter Instant // earliest activation (M3)
	passAt        Instant // earliest Pass
	evictFrom     Instant // no replica is struck before (B2)
	ticked        Instant // newest tick
	asked         NodeID  // node that an activation waits for; 0: for none
	askedAt       Instant
	spares        bool // slow replicas are struck, since our own devices are not slow (M1)

	peers    map[NodeID]*peerView
	proposal proposal
	actions  []Action
}

// peerView is what this node knows of another replica's node.
type peerView struct {
	grantUntil Instant // lease granted by it (L1)
	seen       Instant // newest answer to a beacon
	progress   Instant // newest advance of its acknowledgements, or nothing was pending
	dead       bool    // it is proved that its process has ended (L5)
	refuses    bool    // it refuses connections, so its process may have ended (L5)
	failed     bool    // it reported a failed store, or came back without operations that it had (B4)
	lacks      bool    // when it answered our greeting it had no copy that counts (B2)
	slow       bool    // its devices are slow (M1)
}

// ActionKind is the kind of an Action.
type ActionKind uint8

const (
	// Propose submits Change to the cluster.
	Propose ActionKind = iota + 1
	// Activate makes the in-sync copies equal and opens the epoch (M3), not before At.
	Activate
	// OpenEpoch: this node still owns the volume, with another in-sync set. Append an EPOCH operation,
	// and recount the acknowledgements.
	OpenEpoch
	// Demote: this node is no longer the owner. Fail requests in flight, and drop sessions (Z1).
	Demote
	// ChangeRole: any other change of the role or the owner; held commands may continue.
	ChangeRole
	// GiveAway: another node owns the volume now, as this node proposed (M6); no session is dropped.
	GiveAway
	// Keep: the volume was not given away after all; serve again.
	Keep
)

// Action is one thing that the caller has to do.
type Action struct {
	Kind   ActionKind
	Change Change
	At     Instant
	Given  bool // Activate, ChangeRole: the old owner gave the volume away, and is alive (M6)
	Reason string
}

// New returns a machine that has no record yet.
func New(self NodeID, t Timing, now Instant) *Machine {
	// L2 after a restart: the previous process may have granted a lease just now.
	g := &Machine{self: self, timing: t, boot: now, lastBeacon: now, lastGrant: now, peers: map[NodeID]*peerView{}}
	return g
}

// Step runs events, a function that calls the methods below, and returns the actions to carry out.
// These may cause further events, so the caller repeats Step(nil) until it returns no more actions.
func (g *Machine) Step(events func(*Machine)) []Action {
	if events != nil {
		events(g)
	}
	return g.take()
}

func (g *Machine) do(a Action) { g.actions = append(g.actions, a) }

func (g *Machine) take() []Action {
	a := g.actions
	g.actions = nil
	return a
}

func (g *Machine) peer(n NodeID) *peerView {
	p := g.peers[n]
	if p == nil {
		p = &peerView{}
		g.peers[n] = p
	}
	return p
}

func (g *Machine) become(r Role) {
	g.role, g.asked = r, 0
	if r != Activating && r != Active {
		g.evictFrom = 0
	}
}

// Role returns this node's role for the volume.
func (g *Machine) Role() Role { return g.role }

// Record returns the newest record. The caller must not change it.
func (g *Machine) Record() *Record { return &g.rec }

// Known returns true once a record has come.
func (g *Machine) Known() bool { return g.known }

// Promised returns the promised epoch: this node refuses all lower ones (W2).
func (g *Machine) Promised() vol.Epoch { return g.promised }

// Promise makes this node refuse all epochs below e (W2). A lower e changes nothing.
func (g *Machine) Promise(e vol.Epoch) { g.promised = max(g.promised, e) }

// Fit returns true if the local replica is the recorded one, consistent and healthy.
func (g *Machine) Fit() bool { return g.fit }

// SetFit sets Fit: false when the replica begins to be filled, true when it is whole.
func (g *Machine) SetFit(fit bool) { g.fit = fit }

// Proved returns true if it was confirmed, since this process began, that the copy has all that it had
// acknowledged (B4).
func (g *Machine) Proved() bool { return g.proved }

// Prove sets Proved.
func (g *Machine) Prove() { g.proved = true }

// LastGrant returns when this node last granted a lease to any owner.
func (g *Machine) LastGrant() Instant { return g.lastGrant }

// Undecided returns the change that was proposed and, as far as this node knows, is not decided (M7),
// or nil.
func (g *Machine) Undecided() *Change {
	if !g.proposal.open {
		return nil
	}
	return &g.proposal.change
}

// Cedes returns true while this node's proposal of another owner is undecided (M7).
func (g *Machine) Cedes() bool { return g.proposal.open && g.proposal.change.Owner != g.self }

// Forgot returns true if this node's copy, whose newest operation is end, lacks operations that it once
// had (B4).
func (g *Machine) Forgot(rec *Record, end vol.OpID) bool {
	return rec.Has(g.self) && !g.proved && end.Before(rec.Kept)
}
