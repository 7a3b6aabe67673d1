package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/gob"
	"io"
	"net"

	"github.com/twinsan/twinsan/replication/link"
	"github.com/twinsan/twinsan/tests/lab"
)

// bareLink is the connection between the copies of the bare mirror: TLS, read and written as by the links of nodes.
type bareLink struct {
	*tls.Conn
	records records
}

// records is what link.Records returns.
type records interface {
	net.Conn
	Gather()
	Release() (left bool, err error)
	More() bool
}

// acceptLink makes a certificate, tells it to the other side, and begins TLS.
func acceptLink(c net.Conn) (*bareLink, error) {
	config, err := lab.MutualTLS()
	if err != nil {
		return nil, err
	}
	config.ClientAuth = tls.NoClientCert
	if err := gob.NewEncoder(c).Encode(config.Certificates[0].Certificate[0]); err != nil {
		return nil, err
	}
	r := link.Records(c).(records)
	l := &bareLink{tls.Server(r, config), r}
	return l, l.Handshake()
}

// openLink is the other side of acceptLink.
func openLink(c net.Conn) (*bareLink, error) {
	var der []byte
	if err := gob.NewDecoder(c).Decode(&der); err != nil { // nothing follows until the handshake begins
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{MinVersion: tls.VersionTLS13, ServerName: cert.DNSNames[0], RootCAs: x509.NewCertPool()}
	config.RootCAs.AddCert(cert)
	r := link.Records(c).(records)
	l := &bareLink{tls.Client(r, config), r}
	return l, l.Handshake()
}

// send writes p in few calls of the system.
func (l *bareLink) send(p []byte) error {
	l.records.Gather()
	if _, err := l.Write(p); err != nil {
		return err
	}
	_, err := l.records.Release()
	return err
}

// receive calls use with messages of size bytes, one or more at a time, and calls batch before it waits for further
// ones. It returns when the other side closes the connection.
func (l *bareLink) receive(size int, use func([]byte), batch func()) error {
	buf, have := make([]byte, 64<<10), 0
	for {
		n, err := l.Read(buf[have:])
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		have += n
		whole := have / size * size
		if whole > 0 {
			use(buf[:whole])
		}
		if have = copy(buf, buf[whole:have]); !l.records.More() {
			batch()
		}
	}
}
