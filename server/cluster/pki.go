package cluster

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/server/cluster/state"
)

// ServerName is a DNS name in every node certificate, so that a client which
// trusts the cluster's CA can verify any node by ordinary means.
const ServerName = "node.twinsan"

// Peer is the owner of a certificate of the cluster's CA.
type Peer struct {
	Node  replication.NodeID // a node, or 0
	Admin string             // the name of a remote administrator, or ""
}

func nodeURI(cluster uuid.UUID, id replication.NodeID) *url.URL {
	return &url.URL{Scheme: "twinsan", Host: cluster.String(), Path: fmt.Sprintf("/node/%d", id)}
}

func adminURI(cluster uuid.UUID, name string) *url.URL {
	return &url.URL{Scheme: "twinsan", Host: cluster.String(), Path: "/admin/" + name}
}

// peerOf reads the identity in a certificate whose chain was verified: its only
// URI, twinsan://<cluster uuid>/node/<id> or /admin/<name>.
func peerOf(cluster uuid.UUID, cert *x509.Certificate) (Peer, error) {
	if len(cert.URIs) == 1 && cert.URIs[0].Scheme == "twinsan" && cert.URIs[0].Host == cluster.String() {
		what, name, _ := strings.Cut(strings.TrimPrefix(cert.URIs[0].Path, "/"), "/")
		switch what {
		case "node":
			if id, err := strconv.ParseUint(name, 10, 32); err == nil && id != 0 {
				return Peer{Node: replication.NodeID(id)}, nil
			}
		case "admin":
			if state.ValidName(name) {
				return Peer{Admin: name}, nil
			}
		}
	}
	return Peer{}, errorf(ErrNotMember, "the certificate names no member of cluster %s", cluster)
}

// keyPrint identifies a node's key through all its certificates.
func keyPrint(cert *x509.Certificate) [32]byte {
	return sha256.Sum256(cert.RawSubjectPublicKeyInfo)
}

func newKey() (*ecdsa.PrivateKey, error) {
	return ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
}

func serial() *big.Int {
	n, err := rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 127))
	if err != nil {
		panic("cluster: random serial: " + err.Error())
	}
	return n
}

// noEnd is the date that RFC 5280 gives to certificates without an end. A CA of limited life, made while a clock stood
// in the past, could have expired already.
var noEnd = time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)

// newCA makes the cluster's certificate authority. It signs leaves only.
func newCA(name string, cluster uuid.UUID, now time.Time) (cert []byte, key *ecdsa.PrivateKey, err error) {
	key, err = newKey()
	if err != nil {
		return nil, nil, err
	}
	t := caTemplate(name, cluster, now)
	cert, err = x509.CreateCertificate(rand.Reader, t, t, key.Public(), key)
	return cert, key, err
}

// endorse signs the certificate of the next CA, for clients that trust this one. The path is longer than this CA
// allows, so api.verifyNode checks only the signature.
func (a *authority) endorse(name string, next crypto.PublicKey, now time.Time) ([]byte, error) {
	return x509.CreateCertificate(rand.Reader, caTemplate(name, a.cluster, now), a.cert, next, a.key)
}

func caTemplate(name string, cluster uuid.UUID, now time.Time) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber:          serial(),
		Subject:               pkix.Name{Organization: []string{"twinsan"}, CommonName: name + " " + cluster.String()},
		NotBefore:             now.Add(-state.ClockSkew),
		NotAfter:              noEnd,
		IsCA:                  true,
		BasicConstraintsValid: true,
		MaxPathLenZero:        true,
		KeyUsage:              x509.KeyUsageCertSign,
	}
}

// authority signs certificates of one cluster.
type authority struct {
	cluster uuid.UUID
	cert    *x509.Certificate
	key     crypto.Signer
}

// opener opens sealed secrets.
type opener interface {
	Unseal(purpose string, s seal.Secret) ([]byte, error)
}

// openAuthority unseals the CA key.
func openAuthority(cluster uuid.UUID, cert []byte, sealed seal.Secret, k opener) (*authority, error) {
	c, err := x509.ParseCertificate(cert)
	if err != nil {
		return nil, fmt.Errorf("CA certificate: %w", err)
	}
	b, err := k.Unseal(seal.PurposeCA, sealed)
	if err != nil {
		return nil, err
	}
	key, err := x509.ParsePKCS8PrivateKey(b)
	if err != nil {
		return nil, fmt.Errorf("CA key: %w", err)
	}
	signer, ok := key.(crypto.Signer)
	if !ok {
		return nil, errors.New("CA key: not a signing key")
	}
	return &authority{cluster, c, signer}, nil
}

// parseCSR checks that the sender has the key of its request. Nothing else in the request is trusted.
func parseCSR(der []byte) (*x509.CertificateRequest, error) {
	r, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, errorf(ErrInvalid, "certificate request: %v", err)
	}
	if _, ok := r.PublicKey.(*ecdsa.PublicKey); !ok {
		return nil, errorf(ErrInvalid, "certificate request: the key is not ECDSA")
	}
	if err := r.CheckSignature(); err != nil {
		return nil, errorf(ErrInvalid, "certificate request: %v", err)
	}
	return r, nil
}

func newCSR(key crypto.Signer) ([]byte, error) {
	return x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
}

// signNode signs the certificate of a node, which serves as server and as client.
func (a *authority) signNode(key crypto.PublicKey, id replication.NodeID, role state.Role, addr Addresses,
	now time.Time) ([]byte, error) {
	return a.sign(nodeTemplate(a.cluster, id, role, addr, now), key, now)
}

func nodeTemplate(cluster uuid.UUID, id replication.NodeID, role state.Role, a Addresses,
	now time.Time) *x509.Certificate {
	return &x509.Certificate{
		Subject: pkix.Name{Organization: []string{"twinsan"}, OrganizationalUnit: []string{role.String()},
			CommonName: fmt.Sprintf("node %d", id)},
		NotAfter:    now.Add(state.NodeLife),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		URIs:        []*url.URL{nodeURI(cluster, id)},
		DNSNames:    []string{ServerName},
		IPAddresses: a.Ips(),
	}
}

// names says whether the certificate names all addresses of its node.
func (c *credentials) names(a Addresses) bool {
	for _, ip := range a.Ips() {
		if !slices.ContainsFunc(c.leaf.IPAddresses, ip.Equal) {
			return false
		}
	}
	return true
}

// signAdmin signs the certificate of a remote administrator, for clients only.
func (a *authority) signAdmin(key crypto.PublicKey, name string, now time.Time) ([]byte, error) {
	return a.sign(&x509.Certificate{
		Subject: pkix.Name{Organization: []string{"twinsan"}, OrganizationalUnit: []string{"admin"},
			CommonName: name},
		NotAfter:    now.Add(state.NodeLife),
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		URIs:        []*url.URL{adminURI(a.cluster, name)},
	}, key, now)
}

func (a *authority) sign(t *x509.Certificate, key crypto.PublicKey, now time.Time) ([]byte, error) {
	t.SerialNumber = serial()
	t.NotBefore = now.Add(-state.ClockSkew)
	t.KeyUsage = x509.KeyUsageDigitalSignature
	return x509.CreateCertificate(rand.Reader, t, a.cert, key, a.key)
}

// credentials are a node's certificate, its key and the CAs that it trusts.
type credentials struct {
	cert  tls.Certificate // leaf and CA
	leaf  *x509.Certificate
	ca    *x509.Certificate   // signed the leaf
	roots []*x509.Certificate // ca first; another one while the CA is replaced
	pool  *x509.CertPool      // of roots
}

// newCredentials gets the CAs to trust; one of them must have signed the leaf.
func newCredentials(leaf []byte, cas [][]byte, key crypto.Signer) (*credentials, error) {
	l, err := x509.ParseCertificate(leaf)
	if err != nil {
		return nil, fmt.Errorf("node certificate: %w", err)
	}
	pub, ok := l.PublicKey.(*ecdsa.PublicKey)
	if !ok || !pub.Equal(key.Public()) {
		return nil, errors.New("node certificate: it is not for this node's key")
	}
	out := &credentials{leaf: l, pool: x509.NewCertPool()}
	err = errors.New("no CA")
	for _, der := range cas {
		ca, bad := x509.ParseCertificate(der)
		if bad != nil {
			return nil, fmt.Errorf("CA certificate: %w", bad)
		}
		if slices.ContainsFunc(out.roots, ca.Equal) {
			continue
		}
		out.pool.AddCert(ca)
		if out.ca != nil {
			out.roots = append(out.roots, ca)
		} else if err = l.CheckSignatureFrom(ca); err == nil {
			out.ca, out.roots = ca, append([]*x509.Certificate{ca}, out.roots...)
		} else {
			out.roots = append(out.roots, ca)
		}
	}
	if out.ca == nil {
		return nil, fmt.Errorf("node certificate: %w", err)
	}
	out.cert = tls.Certificate{Certificate: [][]byte{leaf, out.ca.Raw}, PrivateKey: key, Leaf: l}
	return out, nil
}

// renewAt is the time at which the certificate is to be replaced: a third of its life is left then.
func (c *credentials) renewAt() time.Time { return c.leaf.NotAfter.Add(-state.NodeLife / 3) }

// due says whether the certificate is to be replaced now, also because it was made while a clock was ahead.
func (c *credentials) due(now time.Time) bool {
	return now.After(c.renewAt()) || now.Before(c.leaf.NotBefore)
}

// valid says whether other nodes accept the certificate.
func (c *credentials) valid(now time.Time) bool {
	return !now.Before(c.leaf.NotBefore) && !now.After(c.leaf.NotAfter)
}

func pemOf(kind string, der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})
}

func fromPEM(kind string, b []byte) ([]byte, error) {
	p, _ := pem.Decode(b)
	if p == nil || p.Type != kind {
		return nil, fmt.Errorf("no PEM block %q", kind)
	}
	return p.Bytes, nil
}

// VerifyAt returns the time at which certificates of a CA are verified. If the clock of the first node was ahead when
// it made the CA, the CA counts as valid already. A clock that is more than ClockSkew behind the CA is wrong itself.
func VerifyAt(ca *x509.Certificate, now time.Time) time.Time {
	if ahead := ca.NotBefore.Sub(now); ahead > 0 && ahead <= state.ClockSkew {
		return ca.NotBefore
	}
	return now
}

// Fingerprint names a certificate by its SHA-256, in hexadecimal digits.
func Fingerprint(certificate []byte) string {
	sum := sha256.Sum256(certificate)
	return hex.EncodeToString(sum[:])
}
