package replication

import "github.com/twinsan/twinsan/vol"

// doorState is for requests that another node executes. Volume.mu guards it.
type doorState struct {
	held []heldRequest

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
