package api

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/remote"
)

// table is the one translation of errors to gRPC codes. The first row that
// matches by errors.Is wins.
var table = []struct {
	err  error
	code codes.Code
}{
	{context.Canceled, codes.Canceled},
	{context.DeadlineExceeded, codes.DeadlineExceeded},
	{server.ErrUnknownCaller, codes.Unauthenticated},
	{server.ErrNotFound, codes.NotFound},
	{server.ErrExists, codes.AlreadyExists},
	{server.ErrInvalid, codes.InvalidArgument},
	{remote.ErrOvertaken, codes.Aborted}, // before ErrRefused, which it is as well
	{server.ErrRefused, codes.FailedPrecondition},
	{server.ErrNoQuorum, codes.Unavailable},
	{server.ErrNotReady, codes.Unavailable},
	{server.ErrOutcomeUnknown, codes.Unknown},
}

// ofNode gives an error of another node of this cluster the kind on which its callers act.
func ofNode(err error) error {
	switch status.Code(err) {
	case codes.Unavailable:
		return fmt.Errorf("%w: %w", server.ErrNotReady, err)
	case codes.NotFound:
		return fmt.Errorf("%w: %w", server.ErrNotFound, err)
	case codes.DataLoss:
		return fmt.Errorf("%w: %w", replication.ErrMedium, err)
	}
	return err
}

// toStatus gives err the code that clients act on, and a text for people.
func toStatus(err error) error {
	if err == nil {
		return nil
	}
	// Clients would take this for a refusal of their own certificate.
	if status.Code(err) == codes.Unavailable && RefusedCertificate(err.Error()) {
		return status.Error(codes.Unavailable, "another node does not accept this one: that node is starting, or "+
			"this one is no member any more")
	}
	for _, row := range table { // first: such an error may wrap the answer of another node, which has a code of its own
		if errors.Is(err, row.err) {
			return status.Error(row.code, Text(err))
		}
	}
	if s, ok := status.FromError(err); ok {
		return status.Error(s.Code(), Text(err))
	}
	return status.Error(codes.Internal, err.Error())
}
