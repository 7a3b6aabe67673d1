package api

import (
	"errors"
	"fmt"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/twinsan/twinsan/server"
)

// The judgement of this node counts, and not the code of the answer that it has wrapped: a call that was cancelled
// because the volume has a new owner may be repeated. People read the text, so it has no words of gRPC.
func TestToStatus(t *testing.T) {
	cancelled := status.Error(codes.Canceled, "context canceled")
	for _, c := range []struct {
		err  error
		code codes.Code
		text string
	}{
		{fmt.Errorf("try again: %w (%w)", server.ErrNotReady, cancelled), codes.Unavailable,
			"try again: not ready (context canceled)"},
		{fmt.Errorf("node b: %w", status.Error(codes.NotFound, "no volume")), codes.NotFound, "node b: no volume"},
		{cancelled, codes.Canceled, "context canceled"},
		{ofNode(status.Error(codes.Unavailable, "remote error: tls: bad certificate")), codes.Unavailable,
			"another node does not accept this one: that node is starting, or this one is no member any more"},
		{errors.New("odd"), codes.Internal, "odd"},
	} {
		if got := status.Convert(toStatus(c.err)); got.Code() != c.code || got.Message() != c.text {
			t.Errorf("%v becomes %v %q, want %v %q", c.err, got.Code(), got.Message(), c.code, c.text)
		}
	}
}
