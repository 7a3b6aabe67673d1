// Package replication keeps the copies of a volume equal, whatever fails. A volume has copies on two or
// three nodes, and one owner that gives every operation its place in the order.
//
// Three packages below it know no volume: reign decides who may serve, link carries frames
// between two nodes, pace finds slow devices and links.
//
// The types to know: Node (one per process) has the links to the other nodes and the volumes; the
// device server talks to Volume, on the owner and on every other node. Volume keeps the order of
// operations. Everything else has a type of its own, with its fields and often its own lock. Each of
// these declares as an interface what it needs from the volume:
//
//	membership  this node's role, its lease, and proofs   orderedState  what hosts have reserved (C2)
//	            that it still owns the volume (R3)        register      reads and changes the record
//	writer      turns data of hosts into operations       snapshots     takes them, rolls back
//	edit        changes a range by several operations     mender        reads and repairs the owner's copy
//	activation  makes this node the owner (M3)            filling       the replica's side of a resync (rules Y)
//	resync      the owner's side of a resync              fallbacks     keeps a copy's old content for a resync (Y2)
//	comparison  compares the replicas (volume check)      sessions      counts dropped sessions of hosts (Z1)
//	space       checks whether the pools have room
//
// The life of a write: Submit hands it to the writer, which reduces it on the caller's goroutine. The
// write locks its range, gets the next sequence number (sequence.go), and is queued for the local log
// and for the link to every replica; Kick sends and commits. When the local log and every replica that
// counts (W4) have the write on stable storage, it retires (owner.go): its range is unlocked and the
// request completes. A change that needs old content locks first (rewrite.go). If it is a write that
// covers a block only in part, it may follow other such writes in flight (edges.go). A write from a node
// that is not in sync waits between lock and number until that node has answered (stray.go).
//
// A read checks the filter of ranges in flight, reads the caches, checks the filter again, and then the
// lease. If all of that succeeds it is answered on the caller's goroutine, else it continues on a
// goroutine of its own under a shared range lock. Where the lease is not enough, the owner asks the
// other nodes before it answers (confirm.go).
//
// Besides its blocks a volume has one small ordered state, changed by operations of the stream
// (state.go, statechange.go). A request is checked against it when it gets its sequence number. Ranges
// are cloned by reference (clone.go). A planned move changes the owner without failing a command
// (move.go).
//
// Calls run down through the files, so read them in this order:
//
//	start, update, tick              a node begins, follows the records, and keeps time
//	peer, call, served               messages of other nodes
//	actions, activate, resync        what the membership decides, and the owner's work for its replicas
//	submit, write, read, clone       requests of hosts
//	sequence, owner, replica         the order of operations, on the owner and on the replicas
//	node, volume, membership         the types that all of these work on
//	ownerstate, copystate, doorstate what a volume knows as owner, as replica, and without a copy
//
// A lower file that has to call a higher one declares the call: performer (the membership's actions),
// doorState.route (held requests that can go on), Request.elsewhere (requests for another owner),
// workPool.done (operations that the store has finished).
//
// A node that does not own the volume forwards requests to the owner, with the epoch in which it
// accepted them. While no owner is known it holds them for a bounded time.
//
// Rule numbers (W1, L2, M3 ...) are those of docs/replication.md. Kept here: DURABLE (retireLocked),
// ORDERED (prepare), ONE-OWNER and NO-STALE (package reign), READ-STABLE (TryRead, readSlow), BOUNDED
// (workPool), CHECKED (resolve). tests/sim/switches.diff switches off one rule at a time, to prove that
// a test notices.
//
// Lock order: Node.reconcile, filling.mu, copyState.sizing, watcher.mu, then Volume.mu (of two volumes
// the one with the lower id first, lockBoth), then the locks of links and of the types above, then the
// store's own queue. Only the first three locks are held across I/O, and no read or write takes them.
// Completions run without any lock of this package; Recheck runs under Volume.mu, the function of Watch
// under watcher.mu alone.
package replication
