// Package cluster is the control plane of twinsan: it decides, by a quorum, who
// the nodes are, which volumes exist, who owns each of them and which copies are
// in sync. Data never passes through it, and nothing here is on the path of one
// read or write (C3).
//
// The types to know: [Cluster], a running member; [Changes], what administrators change; and of package state [State],
// an immutable picture of what the quorum has decided, with the commands that are the only way to the next one.
//
// # Flow
//
//	Bootstrap / JoinCluster   write the identity of a node into its directory, once
//	Open                      runs it: one TCP listener, raft, the start command
//	mutation -> command -> leader -> raft log -> apply on every node -> State -> OnChange
//
// All traffic uses one listener and TLS 1.3; the protocol is chosen by ALPN (listener.go). Every protocol except
// joining requires a node certificate. The rights of a node follow from its membership and its role.
//
// Calls run down through the files, so read them in this order:
//
//	join, open                                   a node becomes a member, starts and stops
//	haadmin, membership, presence                the leader decides who votes, and notes who is away
//	standing, recover, anew, removed             members that were removed or lost, and damage of raft's store
//	listener, admit, reprieve, rpc, ended        connections and requests of other nodes
//	snapshotadmin, backup, alert, remote         administrators change snapshots, backups, alerts, other clusters,
//	account, tokenadmin, reserve, policy         accounts, tokens, volumes,
//	rotate, sethost, evacuation                  keys, hosts, and which nodes have replicas
//	kept, level, propose, settle, leading        how a change is decided, and when all nodes have carried it out
//	probe, call, networks, succession, caller    requests to other nodes
//	follow, access, regain, renewal              who may connect; keys and certificates that are replaced
//	administrators, trust, admin, changes        the types Changes and trust
//	remember, memory, detours, cluster           the type Cluster, and what it remembers
//	fsm, flight, transport, patience, raftlayer  what raft works with
//	joingate, pool, hclog, keyring, wipe         small parts, and the files of keys
//	identity, token, files, pki, tcp             what a node is; how it proves that
//	protocol, names                              the messages; names for the types of package state
//
// Package raftstore keeps raft's own files, package seal encrypts secrets. A rotation replaces the keys of the cluster:
// state/rotation.go is its replicated part, follow.go the part of each node, keyring.go the node's files.
//
// # Locks
//
//	Cluster.mu      closing, against new futures of raft
//	broadcast.mu    waiters for a change, such as a new leader
//	fsm.mu          waiters for an index; the state itself is an atomic pointer
//	keyring.mu      the files of keys and certificates; held while they are written
//	rpcPool.mu      idle connections
//	probes.mu       members that are not reached
//	raftLayer.mu    open raft connections
//	listener.mu     open connections
//
// No lock is held across I/O, a callback or another of these locks, except keyring.mu.
//
// # Invariants kept here
//
//	BOUNDED     connections and handshakes have fixed limits
package cluster
