package replication

import (
	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/vol"
)

// doorState is for requests that another node executes.
type doorState struct {
	held []heldRequest // Volume.mu guards it
	long unanswered

	// These never change.
	route    func(*Request) // executes a request that was held, or forwards it
	redirect func(*Request) // Request.elsewhere for this node's hosts
}

// heldRequest waits for an owner (Q4), or for a newer ordered state to be known here.
type heldRequest struct {
	r *Request

	moved bool      // the owner refused the request because of its ordered state
	state StateID   // moved: the ordered state that the request named
	epoch vol.Epoch // epoch of the owner at that time
}

const maxHeld = 4096

// unanswered bounds the long requests of a volume that the owner has not answered. Its disks may be slower than the
// link, and beyond its budget it refuses requests until their paths fail (Z5). So the others wait here (L7).
type unanswered struct {
	floodPart
	line link.Line
}

// forwardedFloods is the bound of a node's unanswered requests, in units of Config.Flood. They stand in one line with
// those of the owner's hosts, so a lower bound would favour these.
const forwardedFloods = 4

// crowded says whether a long request should wait for its turn.
func (u *unanswered) crowded() bool { return u.line.Waits() || u.full() }

// count adds a request's bytes when it is sent. When it ends, bytes is negative, and the line may go on.
func (u *unanswered) count(bytes int) {
	if u.add(bytes); bytes < 0 {
		u.line.Wake()
	}
}
