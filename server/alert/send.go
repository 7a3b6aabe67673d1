package alert

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"net/textproto"
	"strings"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/quote"
)

// sendMax is how long one attempt may take; see settle.
const sendMax = 15 * time.Second

// dial connects to a server. The connection ends with ctx, whatever the server does.
func dial(ctx context.Context, network, address string, trust *tls.Config) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { c.Close() })
	if trust == nil {
		return c, nil
	}
	trust = trust.Clone()
	trust.ServerName, _, _ = net.SplitHostPort(address)
	secure := tls.Client(c, trust)
	if err := secure.HandshakeContext(ctx); err != nil {
		c.Close()
		return nil, cmp.Or(ctx.Err(), err) // the end of ctx may have closed c before the handshake noticed it
	}
	return secure, nil
}

// said returns the answer of a server in one line that a terminal and a page can show.
func said(s string) string {
	return quote.Printable(cut(strings.Join(strings.Fields(s), " "), 300))
}

// failure is an error with what to do about it.
type failure struct {
	error
	next string
}

func (f *failure) Unwrap() error { return f.error }

// advice returns what to do when an alert was not delivered.
func advice(err error) string {
	var (
		own      *failure
		unknown  x509.UnknownAuthorityError
		name     x509.HostnameError
		bad      x509.CertificateInvalidError
		noTLS    tls.RecordHeaderError
		noName   *net.DNSError
		answered *textproto.Error
	)
	switch {
	case errors.As(err, &own):
		return own.next
	case errors.As(err, &unknown):
		return "if the server has a CA of your own, add the receiver with --ca FILE"
	case errors.As(err, &name):
		return "name the server as its certificate does"
	case errors.As(err, &bad):
		return "renew the certificate of the server, and look at the clock of the node"
	case errors.As(err, &noTLS):
		return "the server does not begin with TLS on that port: smtp:// (port 587) changes to TLS later, " +
			"tcp:// has none"
	case errors.As(err, &noName):
		return "look at the name of the server, and at the DNS of the node: getent hosts " +
			quote.Printable(noName.Name)
	case errors.As(err, &answered) && (answered.Code == 535 || answered.Code == 534 || answered.Code == 530):
		return "look at the user and the password; some providers want a password made for programs"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "nothing listens there: look at the port"
	case errors.Is(err, context.DeadlineExceeded):
		return "the server did not answer in time: look at the firewall between the node and the server"
	}
	return "look at the address and the log of the server"
}
