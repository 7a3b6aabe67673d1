package api

import (
	"errors"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/twinsan/twinsan/server"
)

// People read the answers of another cluster: they need the reason, not the words of gRPC.
func TestAnswered(t *testing.T) {
	const next = "\n  make one there: twinsan token create NAME --role operator; then here: twinsan remote add, or remote " +
		"set --token"
	for _, x := range []struct {
		code          codes.Code
		message, want string
		kind          error
	}{
		{codes.Unauthenticated, "unexpected HTTP status code received from server: 401 (Unauthorized); transport: " +
			"received unexpected content-type", "the other cluster does not take the access token: it is wrong, has " +
			"expired or was removed" + next, server.ErrRefused},
		{codes.Unavailable, `connection error: desc = "transport: Error while dialing: dial tcp 127.0.0.1:1: connect: ` +
			`connection refused"`, "the other cluster does not answer: dial tcp 127.0.0.1:1: connect: connection refused", nil},
		{codes.Unavailable, `connection error: desc = "transport: authentication handshake failed: the fingerprint ` +
			`belongs to another cluster"`, "the other cluster does not answer: authentication handshake failed: the " +
			"fingerprint belongs to another cluster", nil},
		{codes.Unavailable, `connection error: desc = "transport: Error while dialing: a: refused\nb: refused"`,
			"the other cluster does not answer: a: refused; b: refused", nil},
		{codes.Unavailable, `node b: connection error: desc = "error reading server preface: EOF", try again`,
			"the other cluster does not answer: node b: error reading server preface: EOF, try again", nil},
	} {
		err := answered(status.Error(x.code, x.message))
		if err.Error() != x.want || x.kind != nil && !errors.Is(err, x.kind) {
			t.Errorf("got %q, want %q", err, x.want)
		}
	}
}
