// Package api is the one way to see and change a cluster: the gRPC services of
// twinsan.v1 (api/v1/twinsan.proto). A service translates, authorises and
// calls; package server decides the meaning of a call.
//
// The types to know: [Server] listens on a unix socket for the local
// administrator and, under mutual TLS, on TCP for remote administrators and the
// other nodes. [Backend] is what it needs of a node. [Client] is the other end,
// for the command line; [Peers] is the same for nodes that ask each other.
//
// A call that another node has to answer is passed on to that node (forward.go). The fields here, node_only and
// owner_only of its request say that it must not be passed on again.
//
// A call goes through recover -> authorise -> log, then to its service, which
// turns messages into the types of package server, calls the [Backend] and
// turns the answer back (translate.go). Errors become gRPC codes in one table
// (status.go) and nowhere else.
//
// The same address answers HTTP: the handshake tells gRPC and HTTP apart (web.go). An HTTP request makes its API calls
// inside the process; they take the same way, on behalf of its [Visitor]. Packages above make the HTTP answers:
// api/rest for programs, web for people.
//
// Rights: on the socket, root and the user that the node runs as are administrators (SO_PEERCRED). On TCP a
// certificate of the cluster's CA names the caller: twinsan://UUID/admin/NAME is an administrator,
// twinsan://UUID/node/ID is a node and must be a member; a witness may only read. Over HTTP an access token or a
// signed-in user has the rights of its role (rights.go).
//
// The package holds no state of the cluster and starts no goroutines but those
// of gRPC, which Server.Close and Client.Close wait for. Peers has one mutex
// over its connections; it is not held across I/O.
package api
