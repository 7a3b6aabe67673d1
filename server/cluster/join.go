package cluster

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"
	"uuid"

	"github.com/hashicorp/raft"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/server/cluster/raftstore"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/server/cluster/state"
)

const (
	// TokenTTL is the life of a join token unless the caller asks for another. The tokens of Bootstrap live
	// InitTokenTTL.
	TokenTTL     = 15 * time.Minute
	InitTokenTTL = time.Hour
	maxTokenTTL  = 24 * time.Hour

	// joinMax bounds a join at both ends.
	joinMax = 30 * time.Second
)

// InitConfig describes a new cluster and its first node.
type InitConfig struct {
	Name     string // of the cluster: 1 to 63 of a-z, 0-9, hyphen
	NodeName string
	Addresses
}

// InitResult is what Bootstrap made.
type InitResult struct {
	Identity Identity
	// The tokens with which a second data node and a witness may join. They are
	// kept nowhere else.
	DataToken, WitnessToken string
	TokensExpire            time.Time
}

// JoinConfig describes a node that joins.
type JoinConfig struct {
	Addr     string // address of any data node of the cluster (Addresses.Control)
	Token    string
	NodeName string
	Role     state.Role
	Addresses
}

// Bootstrap makes a new cluster with one data node, in dir. Nothing runs yet:
// Open does. It fails with ErrExists when dir belongs to a cluster already; after
// any other failure it may be called again.
func Bootstrap(ctx context.Context, dir string, cfg InitConfig) (*InitResult, error) {
	if !state.ValidName(cfg.Name) {
		return nil, errorf(ErrInvalid, "%q is not a cluster name: %s", cfg.Name, state.NameRule)
	}
	if !state.ValidName(cfg.NodeName) {
		return nil, errorf(ErrInvalid, "%q is not a node name: %s", cfg.NodeName, state.NameRule)
	}
	if err := state.CheckAddresses(cfg.Addresses); err != nil {
		return nil, errorf(ErrInvalid, "%v", err)
	}
	lock, err := freshDir(dir)
	if err != nil {
		return nil, err
	}
	res, err := bootstrap(dir, cfg, time.Now().UTC().Truncate(time.Millisecond))
	return res, errors.Join(err, lock.Close())
}

func bootstrap(dir string, cfg InitConfig, now time.Time) (*InitResult, error) {
	info := ClusterInfo{
		Name: cfg.Name, UUID: uuid.New(), Created: now,
		Target: "iqn.2026-11.io.twinsan:" + cfg.Name, FeatureLevel: FeatureLevel,
	}
	ca, caKey, err := newCA(cfg.Name, info.UUID, now)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(caKey)
	if err != nil {
		return nil, err
	}
	var fingerprint dedup.Key
	rand.Read(fingerprint[:])
	sk := seal.NewKey()
	info.CA = ca
	info.CAKey = sk.Seal(seal.PurposeCA, der)
	info.Fingerprint = sk.Seal(seal.PurposeFingerprint, fingerprint[:])

	key, err := nodeKey(dir)
	if err != nil {
		return nil, err
	}
	auth, err := openAuthority(info.UUID, ca, info.CAKey, &sk)
	if err != nil {
		return nil, err
	}
	cert, err := auth.signNode(key.Public(), 1, RoleData, cfg.Addresses, now)
	if err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(cert)
	if err != nil {
		return nil, err
	}

	dataToken, witnessToken := newTokenParts(ca), newTokenParts(ca)
	expires := now.Add(InitTokenTTL)
	init := &state.Init{
		Cluster: info,
		Node: Node{
			ID: 1, Name: cfg.NodeName, Role: RoleData, Addresses: cfg.Addresses,
			KeyPrint: keyPrint(leaf), Joined: now,
		},
		Tokens: []state.JoinToken{
			{Hash: dataToken.hash(), Role: RoleData, Expires: expires},
			{Hash: witnessToken.hash(), Role: RoleWitness, Expires: expires},
		},
	}
	if err := bootstrapRaft(filepath.Join(dir, dirRaft), init, now); err != nil {
		return nil, err
	}
	id := Identity{
		Cluster: info.Name, UUID: info.UUID, Created: now, Target: info.Target, Node: 1, Name: cfg.NodeName,
		Role: RoleData, Addresses: cfg.Addresses, CAKey: info.CAKey, Fingerprint: info.Fingerprint,
	}
	if err := writeMember(dir, &id, cert, ca, sk[:]); err != nil {
		return nil, err
	}
	return &InitResult{id, dataToken.String(), witnessToken.String(), expires}, nil
}

// bootstrapRaft writes the first two entries of the log: a configuration with one
// voter and the init command. They commit when that voter becomes leader.
func bootstrapRaft(dir string, init *state.Init, now time.Time) (err error) {
	env := state.Envelope{Now: now, By: 1}
	rand.Read(env.Request[:])
	data, err := state.EncodeCommand(env, init)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	quiet := newRaftLog(slog.New(slog.DiscardHandler))
	store, snaps, err := raftstore.Open(dir, quiet, nil, func(error) {})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	conf := raft.DefaultConfig()
	conf.LocalID = raftID(1)
	conf.Logger = quiet
	servers := raft.Configuration{Servers: []raft.Server{{
		Suffrage: raft.Voter, ID: raftID(1), Address: raftAddress(1, init.Node.Control()),
	}}}
	if err := raft.BootstrapCluster(conf, store, store, snaps, nil, servers); err != nil {
		return fmt.Errorf("bootstrap raft: %w", err)
	}
	return store.StoreLog(&raft.Log{Index: 2, Term: 1, Type: raft.LogCommand, Data: data, AppendedAt: now})
}

// nodeKey returns the node's key. An earlier attempt may have made it: by this key the cluster recognises a node whose
// answer was lost.
func nodeKey(dir string) (crypto.Signer, error) {
	key, err := readKey(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if key, err = newKey(); err == nil {
			err = writeKey(dir, key)
		}
	}
	if err != nil {
		return nil, err
	}
	return key, nil
}

// writeMember writes the files of a member; the identity comes last.
func writeMember(dir string, id *Identity, cert, ca, sk []byte) error {
	if len(sk) > 0 {
		if err := writeFile(dir, fileSealKey, sk); err != nil {
			return err
		}
	}
	if err := writeFile(dir, fileCA, pemOf("CERTIFICATE", ca)); err != nil {
		return err
	}
	if err := writeFile(dir, fileNodeCert, pemOf("CERTIFICATE", cert)); err != nil {
		return err
	}
	b, err := marshalIdentity(id)
	if err != nil {
		return err
	}
	return writeFile(dir, fileIdentity, b)
}

// JoinCluster makes dir a member of the cluster that issued the token; Open then runs it. It fails with ErrToken if the
// cluster at Addr is another one or refuses the token, and with ErrExists if dir, the name or an address is taken.
// After a lost answer, call it again with the same token and directory.
func JoinCluster(ctx context.Context, dir string, cfg JoinConfig) error {
	tok, err := parseToken(cfg.Token)
	if err != nil {
		return err
	}
	if err := state.CheckAddresses(cfg.Addresses); err != nil {
		return errorf(ErrInvalid, "%v", err)
	}
	if cfg.Role == RoleWitness {
		cfg.Portals = nil // it serves no initiators
	}
	lock, err := freshDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(joinCluster(ctx, dir, cfg, tok), lock.Close())
}

func joinCluster(ctx context.Context, dir string, cfg JoinConfig, tok tokenParts) error {
	key, err := nodeKey(dir)
	if err != nil {
		return err
	}
	csr, err := newCSR(key)
	if err != nil {
		return err
	}
	a, ca, err := askToJoin(ctx, cfg.Addr, tok, &state.JoinRequest{Secret: tok.Secret, Name: cfg.NodeName,
		Role: cfg.Role, Addresses: cfg.Addresses, CSR: csr})
	if err != nil {
		return err
	}
	if a.Code != state.CodeOK {
		r := state.Result{Code: a.Code, Text: a.Text}
		return r.Err()
	}
	if string(a.Cluster.CA) != string(ca) {
		return errorf(ErrToken, "the cluster at %s answered with another CA than it showed", cfg.Addr)
	}
	if _, err := newCredentials(a.Cert, [][]byte{ca}, key); err != nil {
		return fmt.Errorf("join: %w", err)
	}
	id := Identity{
		Cluster: a.Cluster.Name, UUID: a.Cluster.UUID, Created: a.Cluster.Created, Target: a.Cluster.Target,
		Node: a.Node, Name: cfg.NodeName, Role: cfg.Role, Addresses: cfg.Addresses,
		CAKey: a.Cluster.CAKey, Fingerprint: a.Cluster.Fingerprint,
	}
	if cfg.Role == RoleData && len(a.SealKey) != len(seal.Key{}) {
		return errors.New("join: the answer has no seal key")
	}
	return writeMember(dir, &id, a.Cert, ca, a.SealKey)
}

// askToJoin sends the request, and with it the secret of the token, only after
// the other side has proved to be the cluster that issued it.
func askToJoin(ctx context.Context, addr string, tok tokenParts,
	req *state.JoinRequest) (*state.JoinAnswer, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, joinMax)
	defer cancel()
	var ca []byte
	t, err := dialTLS(ctx, addr, &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{protoJoin},
		// There is no root to trust yet: VerifyConnection verifies against the
		// certificate that the token names.
		InsecureSkipVerify: true,
		VerifyConnection: func(cs tls.ConnectionState) (err error) {
			ca, err = verifyByDigest(cs, tok.CA)
			return err
		},
	})
	if err != nil {
		return nil, nil, fmt.Errorf("connect to the cluster at %s: %w", addr, err)
	}
	defer t.Close()
	body, err := state.EncodeJoin(req)
	if err != nil {
		return nil, nil, errorf(ErrInvalid, "%v", err)
	}
	kind, b, err := roundTrip(ctx, t, joinAsk, body)
	if err != nil {
		return nil, nil, fmt.Errorf("ask %s to join: %w", addr, err)
	}
	a := new(state.JoinAnswer)
	if err := a.Decode(b); err != nil || kind != joinReturn {
		return nil, nil, fmt.Errorf("ask %s to join: %w", addr, state.ErrEncoding)
	}
	return a, ca, nil
}

// verifyByDigest verifies a server's chain to the CA with the given digest.
func verifyByDigest(cs tls.ConnectionState, digest [32]byte) ([]byte, error) {
	for _, ca := range cs.PeerCertificates[1:] {
		if sha256.Sum256(ca.Raw) != digest {
			continue
		}
		pool := x509.NewCertPool()
		pool.AddCert(ca)
		_, err := cs.PeerCertificates[0].Verify(x509.VerifyOptions{
			Roots: pool, DNSName: ServerName, CurrentTime: VerifyAt(ca, time.Now()),
		})
		return ca.Raw, err
	}
	return nil, errorf(ErrToken, "the cluster there is not the one that issued the token")
}
