package alert

import (
	"context"
	"crypto/tls"
	"crypto/x509"

	"github.com/twinsan/twinsan/server/cluster"
)

// sender brings a message to one receiver and returns what the server said. It ends with ctx.
type sender func(ctx context.Context, m *Message) (answer string, err error)

// senderOf returns the sender for a receiver, whose secret is in the clear.
func senderOf(r *cluster.AlertReceiver, secret string) (sender, error) {
	trust := &tls.Config{MinVersion: tls.VersionTLS12}
	if len(r.CA) > 0 {
		pool, err := x509.SystemCertPool()
		if err != nil {
			pool = x509.NewCertPool()
		}
		pool.AppendCertsFromPEM(r.CA)
		trust.RootCAs = pool
	}
	switch r.Kind {
	case cluster.AlertMail:
		return mailSender(r, secret, trust)
	case cluster.AlertSyslog:
		return syslogSender(r.Server, trust)
	}
	return hookSender(r.Kind, secret, trust)
}
