package replication

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/vol"
)

// ownerState is the part of a volume that only its owner uses. Volume.mu guards it, except for atomic
// fields and fields with a lock of their own.
type ownerState struct {
	endActivation context.CancelFunc // nil: none runs

	spareAt    Instant  // earliest next attempt to give the volume away because our devices are slow
	opened     vol.Seq  // the newest EPOCH operation
	rolledBack vol.Seq  // the newest rollback
	loose      vol.Seq  // newest relaxed operation
	firm       vol.OpID // newest operation that is durable, with all before it, on every replica that counts
	noted      vol.OpID // value of firm at the last call of keeps, for the record
	flight     flight
	awaits     *link.Link // a goroutine waits there for the turn of the postponed writes; nil: none does
	retiredAt  Instant    // time of the newest retirement, or of the newest tick with nothing in flight
	refused    []*work    // collected while mu is held: their ranges are locked and they must not be sequenced
	followers  []*follower
	loans      loans

	suspended map[*link.Link][]*work // may be stray, and no question has left for them yet; by their link (Z1)

	// One write and one read per tick are measured, so that resyncs give way to initiators.
	sample struct {
		read  atomic.Bool // measure the next read
		write bool        // measure the next write
		seq   vol.Seq     // the write being measured, or 0
		at    Instant
	}

	syncing    map[NodeID]*resyncState
	failing    map[NodeID]failing // replicas whose last resync failed
	unfinished map[NodeID]*unfinished
	mender     mender
}

// follower is the owner's state of one other replica.
type follower struct {
	id      NodeID
	acked   vol.Seq    // newest operation that is durable there, or written if relaxed
	link    *link.Link // nil while it does not take the stream
	mirror  bool       // gets the stream although it is not in sync (Y3)
	ready   bool       // mirror: it has stored the position after which the stream continues
	joining bool       // mirror, about to be proposed: counts as if in sync (M4)
	filled  bool       // mirror that has everything: operations sent to it must be stored here, too (sole)
	refs    vol.Seq    // newest operation with references that was sent to a mirror
	opBytes int        // mirror: moving average of the contents of its operations
	resyncs int32      // mirror: resyncs that ran on this node when it was sent its newest operation
	seen    vol.Seq    // value of acked at since, to see the progress of a mirror
	since   Instant
}

// failing counts the resyncs that have failed in a row with one process of a replica.
type failing struct {
	times    int
	forgings int        // of these, the failures at a snapshot
	link     *link.Link // of the last one
	reason   error      // of the last one
}

// with returns true if the failures are those of the process at the other end of l.
func (f failing) with(l *link.Link) bool { return f.times > 0 && f.link.Incarnation == l.Incarnation }

// resyncState is what the owner knows of a resync that runs: how far it is, and how to end it. Volume.mu
// guards epoch, started, broke and stray.
type resyncState struct {
	replica ReplicaID
	link    *link.Link // to the replica
	epoch   vol.Epoch  // in which the replica is called
	turn    turn
	ctx     context.Context
	cancel  context.CancelFunc

	progress
	compared atomic.Int64 // chunks
	lane     *lane
	started  time.Time // when the resync began to run
	broke    bool      // the replica did not take the live stream
	stray    bool      // the replica may have stored a write that the owner refused
}

// breakOff ends an attempt whose replica does not take the live stream. Called with mu.
func (a *resyncState) breakOff() {
	a.broke = true
	a.cancel()
}

// carryResyncs takes the resyncs along into the next epoch of this reign (Y10). It ends those of replicas that the
// record no longer names. Called with mu.
func (o *ownerState) carryResyncs(r *Record, queue *resyncQueue) {
	for id, s := range o.syncing {
		if !slices.Contains(r.Replicas, Replica{Node: id, ID: s.replica}) {
			s.cancel()
		} else if s.ctx.Err() == nil { // else it may be of an earlier reign
			s.epoch = r.Epoch
			queue.change(&s.turn, func() { s.turn.copies = len(r.InSync) })
		}
	}
}
