package api

import (
	"errors"
	"strconv"
	"strings"

	"google.golang.org/grpc/status"
)

// unanswered is the reason why a node has given no report. People read it beside the node's state, so Error leaves out
// the words that gRPC puts around the reason.
type unanswered struct{ error }

func (u unanswered) Unwrap() error { return u.error }

func (u unanswered) Error() string { return Reason(Text(u.error)) }

// Text returns the text of an error that may wrap the answer of a node, without gRPC's code in front of that answer.
func Text(err error) string {
	var answer interface {
		error
		GRPCStatus() *status.Status
	}
	if !errors.As(err, &answer) {
		return err.Error()
	}
	return strings.Replace(err.Error(), answer.Error(), answer.GRPCStatus().Message(), 1)
}

// Reason returns the message of a failed call without the words that gRPC puts around it.
func Reason(message string) string {
	before, rest, _ := strings.Cut(message, "connection error: desc = ")
	quoted, err := strconv.QuotedPrefix(rest)
	if err != nil {
		return message
	}
	reason, _ := strconv.Unquote(quoted) // QuotedPrefix has checked it
	reason = strings.TrimPrefix(strings.TrimPrefix(reason, "transport: "), "Error while dialing: ")
	reason = strings.ReplaceAll(reason, "\n", "; ") // a line for each address that was tried
	return before + reason + rest[len(quoted):]
}

// RefusedCertificate returns whether a connection failed because the node refused the certificate. gRPC passes the
// alert of TLS on as text only.
func RefusedCertificate(message string) bool {
	_, alert, ok := strings.Cut(message, "remote error: tls: ")
	return ok && strings.Contains(alert, "certificate")
}
