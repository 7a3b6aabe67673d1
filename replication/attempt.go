package replication

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/replication/wire"
	"github.com/twinsan/twinsan/vol"
)

// resync is one attempt of the owner to make a replica equal to its own copy (rules Y).
//
// Dirty are the chunks with a version above the common point on either side. They are compared first,
// without a lock. Then each is copied under a shared range lock: writes in flight commit before, new
// ones wait for some milliseconds. Once copied, a chunk stays equal because the replica takes the live
// stream.
type resync struct {
	resyncState
	v    *Volume
	peer NodeID

	sending   chan struct{} // one slot for each chunk being sent
	lost      lostBlocks
	levels    bool        // the replica is in sync (M3)
	term      uint64      // of the volume
	mirrored  vol.Seq     // newest operation before the live stream to the replica
	queued    Instant     // when it began to wait for its turn
	schedule  schedule    // zero without a list of what the replica missed
	rest      *unfinished // the work that is left; nil before it is known
	vain      vainWork    // zero: the attempt has not failed at a snapshot
	tours     tourLength
	unforged  snapshotWork // counts in the total
	chunkWork int64        // progress for a copied chunk: less than its bytes if blocks went ahead (Y14)
	calls     int          // with mu of the volume: calls that the replica has not answered
}

const chunkBytes = wire.ChunkBlocks * blockSize

// Chunks under way in one resync: few while initiators work, so that none waits long for a range, else
// enough to hide the round trips. They take 33 MiB at the owner. At most sentChunks of them are on the
// link and at the replica, where they take 17 MiB; these hold their ranges against writes. Meanwhile
// the others are compared and read, which is a third of the time that a chunk takes.
const (
	parallelChunks = 4
	quietChunks    = 32
	sentChunks     = 16
)

// Calls of a resync wait in the same queues as the writes of hosts. Where these are long, parallelChunks would make
// little progress. So one chunk may be under way for each chunkWait that a write usually takes.
const chunkWait = 5 * time.Millisecond

// gentleChunks are under way in all resyncs together that keep their schedules, while initiators feel them (Y6). If
// hosts still lose about half of their rate, no chunk begins in every second gentleRest. That span is out of step with
// the ticks, at which latencies are sampled.
const (
	gentleChunks = 1
	gentleRest   = Instant(35 * time.Millisecond)
)

func newResync(v *Volume, peer NodeID, l *link.Link, epoch vol.Epoch) *resync {
	s := &resync{resyncState: resyncState{link: l, epoch: epoch}, v: v, peer: peer, chunkWork: chunkBytes,
		tours: tourLength{most: longTour}, sending: make(chan struct{}, sentChunks)}
	s.lane = newLane(v.node, &v.node.resyncs.unscheduled, s.places)
	return s
}

// tooLong is breakOff for a replica that takes too long to store a chunk.
func (s *resync) tooLong() {
	s.v.mu.Lock()
	defer s.v.mu.Unlock()
	s.breakOff()
}

// call calls the replica. After the end of the attempt it sends nothing, since the replica would still
// execute the call.
func (s *resync) call(method wire.Method, meta, data []byte) (link.Reply, error) {
	return s.callBy(s.link.Call, method, meta, data)
}

// callBulk is call beside the stream: see link.Link.CallBulk, also for head.
func (s *resync) callBulk(method wire.Method, head, data []byte) (link.Reply, error) {
	return s.callBy(s.link.CallBulk, method, head, data)
}

// lacking has the replica compare so many blocks, and returns the ascending index of the blocks that it needs.
// data is nil or rangeLocked.
func (s *resync) lacking(method wire.Method, head, data []byte, blocks int) ([]uint32, error) {
	rep, err := s.callBulk(method, head, data)
	if err != nil {
		return nil, err
	}
	index, err := wire.DecodeIndex(rep.Meta)
	for k, i := range index {
		if int(i) >= blocks || k > 0 && i <= index[k-1] {
			return nil, fmt.Errorf("%w: index %d", wire.ErrFrame, i)
		}
	}
	return index, err
}

// callBy repeats a call that the EPOCH operation of this owner has overtaken: the replica has refused it (W2).
func (s *resync) callBy(call func(wire.Header, wire.Method, []byte, []byte, <-chan struct{}) (link.Reply, error),
	method wire.Method, meta, data []byte) (link.Reply, error) {
	for {
		if err := s.ctx.Err(); err != nil {
			return link.Reply{}, err
		}
		epoch := s.epochNow()
		s.waits(1, false)
		r, err := call(wire.Header{Volume: uint64(s.v.id), Epoch: uint64(epoch)}, method, meta, data, s.ctx.Done())
		s.waits(-1, err == nil)
		if !errors.Is(err, link.ErrStale) || s.epochNow() == epoch {
			return r, err
		}
	}
}

func (s *resync) epochNow() vol.Epoch {
	s.v.mu.Lock()
	defer s.v.mu.Unlock()
	return s.epoch
}

// sends counts contents that are about to be sent.
func (s *resync) sends(bytes int) {
	s.sent.Add(int64(bytes))
	s.v.node.throttle.total.Add(int64(bytes))
	s.v.node.throttle.charge(bytes)
}

// streaming says whether an operation of the live stream may still be on its way to the replica.
func (s *resync) streaming(seq vol.Seq) bool {
	s.v.mu.Lock()
	defer s.v.mu.Unlock()
	f := s.v.owner.follower(s.peer)
	return f != nil && f.mirror && f.acked < seq
}

// waits counts the open calls to a replica during an activation. Without an open call this node itself
// is reading, and the replica must not count as stuck (M1).
func (s *resync) waits(calls int, well bool) {
	v := s.v
	now := v.node.now()
	v.mu.Lock()
	defer v.mu.Unlock()
	s.calls += calls
	if v.g.Role() != Activating || v.g.Record().Epoch != s.epoch || calls > 0 && s.calls > 1 {
		return
	}
	next := s.peer
	if s.calls == 0 {
		next = v.node.self
	}
	v.g.Asks(now, next, well)
}

// stored waits until everything sequenced so far is durable here, so that the versions of the chunks
// include it (Y3).
func (s *resync) stored() error {
	v := s.v
	v.mu.Lock()
	last := v.next - 1
	v.mu.Unlock()
	for {
		v.mu.Lock()
		done, active := v.local >= last, v.g.Role() == Active
		v.mu.Unlock()
		if done {
			return nil
		}
		if !active {
			return errors.New("the reign ended")
		}
		v.node.Kick()
		if !pause(s.ctx, time.Millisecond) {
			return s.ctx.Err()
		}
	}
}

// places returns how many chunks or parcels may be under way. All resyncs at a gate together have no more than
// resyncsAtOnce would (BOUNDED).
func (s *resync) places(now Instant) quota {
	t := &s.v.node.throttle
	done, total := s.v.node.resyncs.backlog(&s.turn)
	var own int32
	switch kept := s.schedule.kept(now, done, total); {
	case !t.working(now):
		own = quietChunks
	case kept && t.felt(now):
		if now/gentleRest%2 == 1 && t.halved() {
			return quota{}
		}
		return quota{lane: gentleChunks, gate: gentleChunks}
	case !kept && s.schedule != (schedule{}): // it is late
		own = sentChunks
	default:
		own = t.placesBesideHosts()
	}
	return quota{lane: own, gate: resyncsAtOnce * own}
}

// step returns how many chunks the next call may reclone or clear, if most is its bound on an idle node.
func (s *resync) step(most uint32) uint32 { return s.v.node.throttle.step(s.v.node.now(), most) }

// begins records the work of this attempt. away is nil if there is no list of what the replica missed. resumed is the
// rest of an earlier attempt, whose schedule still ends at the same time, or nil.
func (s *resync) begins(from vol.Seq, d difference, away *absence, resumed *unfinished) {
	s.rest = &unfinished{replica: s.replica, process: s.link.Incarnation, term: s.term, from: from, seen: s.mirrored,
		away: away, chunks: d.chunks, listed: slices.Clone(d.listed)}
	if resumed != nil {
		if s.rest.toured = resumed.toured; resumed.sent == 0 {
			s.tours.most = shortTour
		}
	}
	switch {
	case away == nil:
	case resumed == nil:
		s.follow(scheduleAfter(s.queued, s.queued-away.began))
	default:
		s.follow(schedule{from: s.queued, until: resumed.until})
	}
}

// follow gives the resync a schedule. From then on it shares gentleChunks with the others that have one.
func (s *resync) follow(plan schedule) { s.schedule, s.lane.gate = plan, &s.v.node.resyncs.scheduled }

// leave keeps the remaining work for the next attempt. Called with mu of the volume.
func (s *resync) leave() {
	u := s.rest
	if u == nil || s.stray || u.term != s.v.term {
		return
	}
	if f := s.v.owner.follower(s.peer); f != nil {
		u.seen = f.acked
	}
	if u.away != nil {
		s.v.missed.brokeOff(s.peer, u.seen)
	}
	u.dropDone()
	u.until, u.sent = s.schedule.until, s.sent.Load()
	s.v.owner.unfinished[s.peer] = u
}

// resumes returns what the previous attempt has left, or nil if that is no longer valid (Y10).
func (s *resync) resumes(pos *wire.Position, from vol.Seq, away *absence) *unfinished {
	v := s.v
	v.mu.Lock()
	defer v.mu.Unlock()
	u := v.owner.unfinished[s.peer]
	if u == nil || !pos.Inconsistent || u.replica != s.replica || u.from != from || u.away != away ||
		u.term != s.term || u.process != s.link.Incarnation {
		return nil
	}
	return u
}
