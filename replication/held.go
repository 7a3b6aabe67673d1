package replication

import (
	"slices"

	"github.com/twinsan/twinsan/replication/link"
)

// holdLocked holds a request that cannot be executed now: long while this node is becoming the owner,
// shorter while it reaches no owner (Q4, Z5). moved: the owner has refused the request because a newer
// ordered state than the one that r names is in force.
func (v *Volume) holdLocked(r *Request, now Instant, moved bool) {
	if err := v.gone; err != nil { // held requests are not looked at any more
		v.node.spawn(func() {
			endRequest(r, err)
			v.node.sendAnswers()
		})
		return
	}
	ownData(r)
	if r.expires == 0 {
		r.expires = now.After(v.node.timing.Drop)
		if v.g.Role() == Candidate || v.g.Role() == Activating || v.g.Role() == Active {
			r.expires = now.After(v.node.timing.Hold)
		}
	}
	if len(v.door.held) >= maxHeld {
		v.node.spawn(func() {
			endRequest(r, ErrBusy)
			v.node.sendAnswers()
		})
		return
	}
	v.door.held = append(v.door.held, heldRequest{r: r, moved: moved, state: r.State, epoch: v.g.Record().Epoch})
}

// heldBatch is how many held requests one goroutine continues. Reducing all of them may take seconds of
// CPU time, and the calling goroutine also commits for all volumes or sends the beacons.
const heldBatch = 32

// retryHeld continues held requests if they can be executed or forwarded now. It does not block.
func (v *Volume) retryHeld() {
	v.mu.Lock()
	if len(v.door.held) == 0 || v.gone != nil {
		v.mu.Unlock()
		return
	}
	reach := v.active.Load() || v.ownerLink() != nil
	held := v.door.held
	v.door.held = nil
	var failed []heldRequest
	known := v.state.known.Load().id
	again := held[:0]
	for _, h := range held {
		if h.r.Err = v.sessions.outlived(h.r, v.term); h.r.Err != nil {
			failed = append(failed, h)
			continue
		}
		switch {
		case !reach:
			v.door.held = append(v.door.held, h)
		case !h.moved || v.active.Load() || h.epoch != v.g.Record().Epoch:
			again = append(again, h)
		case h.r.State != known && h.refused(v):
			failed = append(failed, h)
		case h.r.State == known && h.r.State != h.state:
			again = append(again, h)
		default:
			v.door.held = append(v.door.held, h) // the owner knows a newer state that has not come here yet
		}
	}
	v.mu.Unlock()
	for _, h := range failed {
		endRequest(h.r, h.r.Err)
	}
	for batch := range slices.Chunk(again, heldBatch) {
		v.node.spawn(func() {
			for _, h := range batch {
				v.door.route(h.r)
			}
			v.node.Kick()
			v.node.sendAnswers()
		})
	}
	if len(failed) > 0 {
		v.node.sendAnswers()
	}
}

// refused checks the request against the newest state known here, and returns true if that state
// forbids it.
func (h *heldRequest) refused(v *Volume) bool {
	h.r.Err = translate(v.recheck(h.r))
	return h.r.Err != nil
}

// ownerLink returns the link to the owner, or nil if this node itself is the owner or the owner cannot
// be reached. Called with mu.
func (v *Volume) ownerLink() *link.Link {
	owner := v.g.Record().Owner
	if !v.g.Known() || owner == 0 || owner == v.node.self || v.g.Role() == Candidate {
		return nil
	}
	return v.node.linkTo(owner)
}
