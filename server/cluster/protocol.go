package cluster

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/twinsan/twinsan/server/cluster/state"
)

// The protocols between nodes, chosen by ALPN. Part of the wire format, do
// not change; a new version of a protocol takes a new name.
const (
	protoRaft = "twinsan-raft/1" // the raft library's own messages
	protoRPC  = "twinsan-rpc/1"  // frames with requests
	protoData = "twinsan-data/1" // handed to replication
	protoJoin = "twinsan-join/1" // frames of a join; the only one without a client certificate
	// protoRenew carries one rpcSign. It is the only protocol that accepts an expired certificate (reprieve.go).
	protoRenew = "twinsan-renew/1"
	// protoKeys gives the keys of the cluster to a member that was away while they were replaced (regain.go).
	protoKeys = "twinsan-keys/1"
)

// welcome is the byte that the server sends once it has authorised the client. In
// TLS 1.3 a client's handshake ends before the server has seen its certificate;
// without this byte a refusal would surface as a read error much later.
const welcome = 0x77

// A frame between nodes is a 32-bit big-endian length, one byte of kind (request)
// or status (response), and the body; the length counts kind and body. One
// request is in flight on a connection at a time. A frame that is too long or
// does not decode ends the connection. Part of the wire format of
// twinsan-rpc/1 and twinsan-join/1, do not change.
const maxFrame = state.MaxCommandBytes + 64

// Kinds of requests.
const (
	// rpcPropose: timeout in milliseconds (4 bytes), command. Answer: a result.
	rpcPropose = 1
	// rpcRead: timeout in milliseconds (4 bytes). Answer: the index (8 bytes) that a
	// state must have reached to be as fresh as the request.
	rpcRead = 2
	// rpcPing: any bytes. Answer: a Pong.
	rpcPing = 3
	// rpcSign: a certificate request of the caller. Answer: its new certificate.
	rpcSign = 4
	// rpcLevel: nothing. Answer: the highest feature level that the program knows (4 bytes). A program that knows only
	// level 1 refuses the request.
	rpcLevel = 5
	// rpcSettled: timeout in milliseconds (4 bytes), index (8 bytes). Answer: 1 if the node has carried out all changes
	// up to the index, 0 if it has not within the timeout. Programs of feature level 7 may refuse the request.
	rpcSettled = 6
	// rpcSeal: the name of a seal key (16 bytes). Answer: the key, for data nodes only.
	rpcSeal = 7
)

// rpcEnded: an incarnation (8 bytes). No process of the caller's node with this incarnation or a lower one serves any
// more. Answer: nothing. A program that does not know the message refuses it, and waits until the leases have run out.
const rpcEnded = 16

// Statuses of responses.
const (
	rpcOK        = 0
	rpcNotLeader = 1 // nothing was done; ask another node
	rpcUnknown   = 2 // it may or may not take effect
	rpcFailed    = 3 // nothing was done; the body is a text
)

// Kinds of the frames of twinsan-join/1.
const (
	joinAsk    = 1
	joinReturn = 2
)

const (
	// rpcIdle is how many idle connections are kept to each node.
	rpcIdle = 4
	// frameMax bounds the arrival of a frame whose first bytes have come.
	frameMax = 10 * time.Second
	// proposeMax bounds a forwarded proposal at the leader.
	proposeMax = 10 * time.Second
	// pingMax bounds a short request to another node, such as a ping.
	pingMax = time.Second
)

func writeFrame(w io.Writer, kind byte, body []byte) error {
	if len(body) > maxFrame-1 {
		return fmt.Errorf("%w: frame of %d bytes", state.ErrEncoding, len(body))
	}
	b := make([]byte, 5, 5+len(body))
	binary.BigEndian.PutUint32(b, uint32(1+len(body)))
	b[4] = kind
	_, err := w.Write(append(b, body...))
	return err
}

func readFrame(r io.Reader) (kind byte, body []byte, err error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if n < 1 || n > maxFrame {
		return 0, nil, fmt.Errorf("%w: frame of %d bytes", state.ErrEncoding, n)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return 0, nil, noEOF(err)
	}
	return b[0], b[1:], nil
}

func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

// roundTrip sends one request and reads its answer. The end of ctx interrupts it.
func roundTrip(ctx context.Context, conn net.Conn, kind byte, body []byte) (byte, []byte, error) {
	stop := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	err := writeFrame(conn, kind, body)
	var status byte
	var answer []byte
	if err == nil {
		status, answer, err = readFrame(conn)
	}
	if !stop() && err == nil {
		err = ctx.Err() // the deadline has passed: the connection cannot be used again
	}
	return status, answer, err
}

// readJoin reads the request of a joining node, which is a stranger until then. A request that does not decode is
// returned empty, so that it gets an answer too.
func readJoin(conn *tls.Conn, within time.Duration) (*state.JoinRequest, error) {
	if err := conn.SetReadDeadline(time.Now().Add(within)); err != nil {
		return nil, err
	}
	kind, b, err := readFrame(conn)
	if err != nil {
		return nil, err
	}
	if kind != joinAsk {
		return nil, state.ErrEncoding
	}
	req := new(state.JoinRequest)
	if state.DecodeJoin(b, req) != nil {
		*req = state.JoinRequest{}
	}
	return req, conn.SetReadDeadline(time.Time{})
}

// timeoutMillis is the time that is left of ctx, to be sent to the leader.
func timeoutMillis(ctx context.Context) uint32 {
	left := proposeMax
	if dl, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(dl))
	}
	return uint32(max(left.Milliseconds(), 1))
}

// requestTimeout reads the timeout that leads a request, bounded by proposeMax.
func requestTimeout(body []byte) time.Duration {
	return min(time.Duration(binary.BigEndian.Uint32(body))*time.Millisecond, proposeMax)
}

// retryEvery is the pause between attempts while no change of leader is seen.
const retryEvery = 50 * time.Millisecond
