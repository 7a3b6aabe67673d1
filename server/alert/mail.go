package alert

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"strings"

	"github.com/wneessen/go-mail"

	"github.com/twinsan/twinsan/server/cluster"
)

// maxMail bounds the text of a mail.
const maxMail = 100 << 10

// logins are the ways to prove the password, best first. Without encryption no password is configured.
var logins = []mail.SMTPAuthType{mail.SMTPAuthSCRAMSHA256, mail.SMTPAuthSCRAMSHA1, mail.SMTPAuthPlain,
	mail.SMTPAuthLogin, mail.SMTPAuthCramMD5}

func mailSender(r *cluster.AlertReceiver, password string, trust *tls.Config) (sender, error) {
	u, err := url.Parse(r.Server)
	if err != nil {
		return nil, err
	}
	port, err := strconv.Atoi(u.Port())
	if err != nil {
		return nil, err
	}
	trust.ServerName = u.Hostname()
	policy, first := mail.NoTLS, (*tls.Config)(nil)
	switch u.Scheme {
	case "smtp":
		policy = mail.TLSMandatory
	case "smtps":
		first = trust
	}
	return func(ctx context.Context, m *Message) (string, error) {
		message, err := mailOf(r, m)
		if err != nil {
			return "", err
		}
		options := []mail.Option{mail.WithPort(port), mail.WithTimeout(sendMax), mail.WithTLSPolicy(policy),
			mail.WithTLSConfig(trust), mail.WithoutNoop(),
			mail.WithDialContextFunc(func(context.Context, string, string) (net.Conn, error) {
				return dial(ctx, "tcp", u.Host, first)
			})}
		if r.User != "" {
			options = append(options, mail.WithUsername(r.User), mail.WithPassword(password),
				mail.WithOpportunisticSMTPAuth(logins...))
		}
		client, err := mail.NewClient(u.Hostname(), options...)
		if err != nil {
			return "", err
		}
		if err := client.DialWithContext(ctx); err != nil {
			return "", explainMail(ctx, err)
		}
		defer client.Close()
		if err := client.Send(message); err != nil && !message.IsDelivered() {
			return "", explainMail(ctx, err)
		}
		return said(message.ServerResponse()), nil
	}, nil
}

// explainMail names the cause of an error that the library describes by its symptoms.
func explainMail(ctx context.Context, err error) error {
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("%w: %w", ctx.Err(), err)
	case strings.Contains(err.Error(), "does not support STARTTLS"):
		return &failure{errors.New("the server offers no encryption (STARTTLS) on this port"),
			"use smtps:// (port 465), or in a network that you trust smtp-plain://"}
	}
	if _, ok := errors.AsType[*mail.SendError](err); ok {
		text, _, _ := strings.Cut(err.Error(), ", affected message ID")
		return &failure{errors.New(text),
			"look at the addresses of the sender and the receivers, and at what the server says of them"}
	}
	return err
}

// mailOf makes the mail. The library encodes what headers cannot hold.
func mailOf(r *cluster.AlertReceiver, m *Message) (*mail.Msg, error) {
	out := mail.NewMsg()
	if err := cmp.Or(out.FromFormat("twinsan "+m.Cluster, r.From), out.To(r.To...)); err != nil {
		return nil, err
	}
	out.Subject(cut(m.Summary, 200))
	out.SetDateWithValue(m.Time)
	out.SetMessageID()
	out.SetGenHeader("Auto-Submitted", "auto-generated")
	out.SetBodyString(mail.TypeTextPlain, m.text(maxMail)+"-- \nsent by node "+m.Node+" of cluster "+m.Cluster+"\n")
	return out, nil
}
