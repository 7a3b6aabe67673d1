package cluster

import (
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/state"
)

// stranger makes credentials signed by ca for a node id of a cluster.
func stranger(t testing.TB, auth *authority, id replication.NodeID) *credentials {
	t.Helper()
	key := must(newKey())(t)
	cert := must(auth.signNode(key.Public(), id, RoleData, Addresses{}, time.Now()))(t)
	return must(newCredentials(cert, [][]byte{auth.cert.Raw}, key))(t)
}

func labAuthority(t testing.TB, m *member) *authority {
	t.Helper()
	return must(openAuthority(m.id.UUID, m.keys.creds.Load().ca.Raw, m.id.CAKey, m.keys))(t)
}

// knock dials a member with credentials and reports whether it was welcomed.
func knock(t testing.TB, m *member, proto string, certs ...tls.Certificate) error {
	t.Helper()
	conn, err := dialTLS(testContext(t), m.addr.Sync, &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: ServerName, RootCAs: m.keys.creds.Load().pool,
		Certificates: certs, NextProtos: []string{proto},
	})
	if err != nil {
		return err
	}
	defer conn.Close()
	var b [1]byte
	_, err = io.ReadFull(conn, b[:])
	return err
}

// welcomed waits until a member welcomes credentials. One with a short handshakeMax gives some connections up when the
// machine is busy.
func welcomed(t testing.TB, m *member, proto string, certs ...tls.Certificate) {
	t.Helper()
	eventually(t, "a welcome for "+proto, func() bool { return knock(t, m, proto, certs...) == nil })
}

func TestOutsiders(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	l.ready(a)
	l.crash("a")
	cfg := l.members["a"].cfg
	cfg.OnData = func(_ replication.NodeID, c net.Conn) { c.Close() }
	cfg.handshakeMax = time.Second
	a = l.open("a", cfg)
	l.ready(a)
	own := a.keys.creds.Load().cert
	for _, proto := range []string{protoRaft, protoRPC, protoData} {
		welcomed(t, a, proto, own)
	}

	caDER, caKey, err := newCA("lab", a.id.UUID, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	foreign := &authority{a.id.UUID, must(x509.ParseCertificate(caDER))(t), caKey}
	auth := labAuthority(t, a)
	otherCluster := *auth
	otherCluster.cluster = uuid.New()
	expired := must(auth.signNode(own.Leaf.PublicKey, 1, RoleData, Addresses{}, time.Now().Add(-state.NodeLife-time.Hour)))(t)
	admin := must(auth.signAdmin(own.Leaf.PublicKey, "root", time.Now()))(t)
	withOwnKey := func(cert []byte) tls.Certificate {
		return must(newCredentials(cert, [][]byte{auth.cert.Raw}, own.PrivateKey.(crypto.Signer)))(t).cert
	}
	tests := []struct {
		what  string
		certs []tls.Certificate
	}{
		{"no certificate", nil},
		{"certificate of another CA", []tls.Certificate{stranger(t, foreign, 1).cert}},
		{"certificate for another cluster", []tls.Certificate{stranger(t, &otherCluster, 1).cert}},
		{"another key for a member's id", []tls.Certificate{stranger(t, auth, 1).cert}},
		{"expired", []tls.Certificate{withOwnKey(expired)}},
		{"administrator", []tls.Certificate{withOwnKey(admin)}},
	}
	for _, tt := range tests {
		for _, proto := range []string{protoRaft, protoRPC, protoData} {
			if err := knock(t, a, proto, tt.certs...); err == nil {
				t.Errorf("%s: welcomed for %s", tt.what, proto)
			}
		}
	}
	// A node that joined while this one was away may speak raft, and nothing else.
	future := stranger(t, auth, 9).cert
	welcomed(t, a, protoRaft, future)
	for _, proto := range []string{protoRPC, protoData} {
		if err := knock(t, a, proto, future); err == nil {
			t.Errorf("an unknown node may speak %s", proto)
		}
	}
	if err := knock(t, a, "h2", own); err == nil {
		t.Error("unknown protocol is served")
	}
	if err := knock(t, a, protoJoin); err == nil {
		t.Error("a silent join gets an answer")
	}

	// The other direction: another node answers at the address of node 2, which is its own in
	// other letters.
	tok := must(a.CreateToken(testContext(t), RoleData, 0))(t)
	dir := filepath.Join(t.TempDir(), "b")
	eventually(t, "b joins", func() bool {
		return JoinCluster(testContext(t), dir, JoinConfig{Addr: a.addr.Sync, Token: tok.Text, NodeName: "b",
			Role: RoleData, Addresses: Addresses{Sync: "[::ffff:" +
				strings.Replace(a.addr.Sync, ":", "]:", 1)}}) == nil
	})
	eventually(t, "node 1 does not pass for node 2", func() bool {
		_, err := a.Dial(testContext(t), 2)
		return errors.Is(err, ErrNotMember)
	})
	if _, err := a.Dial(testContext(t), 7); !errors.Is(err, ErrNotFound) {
		t.Errorf("dial of an unknown node: %v", err)
	}
}

func TestStalledHandshakes(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.ready(l.members["a"])
	l.crash("a")
	cfg := l.members["a"].cfg
	cfg.handshakeMax = 300 * time.Millisecond
	a := l.open("a", cfg)
	l.ready(a)
	// A flood from one address is bounded, and each of its connections is cut.
	var conns []net.Conn
	for range maxHandshakes + 20 {
		conn, err := net.Dial("tcp", a.addr.Sync)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	for _, conn := range conns {
		if err := conn.SetReadDeadline(time.Now().Add(2 * time.Minute)); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("a stalled connection was not cut: %v", err)
		}
	}
	eventually(t, "all handshakes are over", func() bool { return a.lis.strangers.Len() == 0 })
	welcomed(t, a, protoRPC, a.keys.creds.Load().cert) // after the flood
}

func TestConnectionsPerPeer(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	l.ready(a)
	var conns []net.Conn
	for range maxConns + 2 {
		conn, err := a.dial(testContext(t), 1, "", protoRPC)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	served := 0
	for _, conn := range conns {
		if status, b, err := roundTrip(testContext(t), conn, rpcPing, nil); err == nil && status == rpcOK &&
			len(b) > 0 {
			served++
		}
	}
	if served != maxConns {
		t.Errorf("%d connections of one peer are served, want %d", served, maxConns)
	}
}

func TestData(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	l.ready(a)
	got := make(chan replication.NodeID, 1)
	b := l.join("b", RoleData, l.init.DataToken)
	l.ready(b)
	l.crash("b")
	cfg := l.members["b"].cfg
	cfg.OnData = func(peer replication.NodeID, c net.Conn) {
		got <- peer
		io.Copy(c, c)
		c.Close()
	}
	b = l.open("b", cfg)
	l.ready(b)
	conn := must(a.Dial(testContext(t), 2))(t)
	if peer := <-got; peer != 1 {
		t.Errorf("peer %d", peer)
	}
	if _, err := conn.Write([]byte("echo")); err != nil {
		t.Fatal(err)
	}
	buf := make([]byte, 4)
	if _, err := io.ReadFull(conn, buf); err != nil || string(buf) != "echo" {
		t.Errorf("%q %v", buf, err)
	}
	conn.Close()

	// A witness neither makes nor takes data connections.
	w := l.join("w", RoleWitness, l.init.WitnessToken)
	l.ready(w)
	if _, err := w.Dial(testContext(t), 1); err == nil {
		t.Error("a witness has a data connection")
	}
	if _, err := a.Dial(testContext(t), 3); err == nil {
		t.Error("a data connection to a witness")
	}
}

func TestRemovedNode(t *testing.T) {
	t.Parallel()
	for _, gone := range []string{"a", "b"} {
		t.Run(gone, func(t *testing.T) {
			l, a, b, w := full(t)
			ctx := testContext(t)
			eventually(t, "a leads", func() bool { return a.Leader() == a.Self() })
			out, rest := l.members[gone], a
			if gone == "a" {
				rest = b // the leader itself goes
			}
			if err := rest.RemoveNode(ctx, out.Self()); err != nil {
				t.Fatal(err)
			}
			eventually(t, "the removed node is refused", func() bool {
				_, err := out.Ping(ctx, w.Self())
				_, err2 := out.Dial(ctx, rest.Self())
				return err != nil && err2 != nil
			})
			eventually(t, "the other data node votes alone", func() bool {
				return rest.Leader() == rest.Self() && slices.Equal(rest.Voters(), []replication.NodeID{rest.Self()})
			})
			l.agree2(rest.id.Name, "w")
			if _, err := out.Sync(shortContext(t)); err == nil {
				t.Error("a removed node reads linearizably")
			}
		})
	}
}

func shortContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 300*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

func TestRenewal(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.ready(l.members["a"])
	w := l.join("w", RoleWitness, l.init.WitnessToken)
	l.ready(w)
	old := l.members["a"].keys.creds.Load().leaf
	if at := l.members["a"].keys.creds.Load().renewAt(); at.Before(time.Now().Add(59*24*time.Hour)) ||
		at.After(time.Now().Add(61*24*time.Hour)) {
		t.Errorf("renewal at %s", at)
	}
	// A witness asks a data node.
	before := w.keys.creds.Load().leaf
	if err := w.renew(testContext(t)); err != nil {
		t.Fatal(err)
	}
	after := w.keys.creds.Load().leaf
	if after.SerialNumber.Cmp(before.SerialNumber) == 0 || keyPrint(after) != keyPrint(before) ||
		!slices.Contains(after.Subject.OrganizationalUnit, "witness") {
		t.Errorf("renewed certificate %v", after.Subject)
	}
	if disk := must(readCredentials(w.cfg.Dir))(t); disk.leaf.SerialNumber.Cmp(after.SerialNumber) != 0 {
		t.Error("the renewed certificate is not on disk")
	}
	// It does not sign for another key.
	other := must(newKey())(t)
	if _, _, err := w.call(testContext(t), 1, rpcSign, must(newCSR(other))(t)); err == nil {
		t.Error("a certificate for a foreign key")
	}

	// A data node that was off for longer than its certificate lives renews it alone.
	l.crash("w")
	l.crash("a")
	cfg := l.members["a"].cfg
	cfg.now = func() time.Time { return time.Now().Add(state.NodeLife + 24*time.Hour) }
	a := l.open("a", cfg)
	l.ready(a)
	if leaf := a.keys.creds.Load().leaf; leaf.SerialNumber.Cmp(old.SerialNumber) == 0 ||
		leaf.NotAfter.Before(cfg.now()) {
		t.Errorf("certificate until %s", leaf.NotAfter)
	}
}

func TestAdminCertificate(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	l.ready(a)
	key := must(newKey())(t)
	cert, ca, expires, err := a.IssueAdminCertificate(testContext(t), must(newCSR(key))(t), "alice")
	if err != nil || expires.Before(time.Now()) {
		t.Fatal(err)
	}
	_, _, _, err = a.IssueAdminCertificate(testContext(t), must(newCSR(key))(t), "Not A Name")
	wantErr(t, err, ErrInvalid)
	_, _, _, err = a.IssueAdminCertificate(testContext(t), []byte("junk"), "alice")
	wantErr(t, err, ErrInvalid)
	if e := a.State().Events; e[len(e)-1].Code != "admin-certificate" || !strings.Contains(e[len(e)-1].Text, "alice") {
		t.Error("no event")
	}

	serve := func(client *tls.Config) (Peer, error) {
		c1, c2 := net.Pipe()
		defer c1.Close()
		s := tls.Server(c2, a.ServerTLS())
		defer s.Close()
		done := make(chan error, 1)
		go func() {
			err := tls.Client(c1, client).HandshakeContext(testContext(t))
			done <- err
			io.Copy(io.Discard, c1)
		}()
		err := s.HandshakeContext(testContext(t))
		if err := errors.Join(err, <-done); err != nil {
			return Peer{}, err
		}
		return a.PeerOf(s.ConnectionState())
	}
	pool := x509.NewCertPool()
	pool.AddCert(must(x509.ParseCertificate(ca))(t))
	conf := &tls.Config{ServerName: ServerName, RootCAs: pool, NextProtos: []string{"h2"},
		Certificates: []tls.Certificate{{Certificate: [][]byte{cert}, PrivateKey: key}}}
	if p, err := serve(conf); err != nil || p.Admin != "alice" || p.Node != 0 {
		t.Errorf("%+v %v", p, err)
	}
	if p, err := serve(a.ClientTLS(1)); err != nil || p.Node != 1 {
		t.Errorf("%+v %v", p, err)
	}
	conf.Certificates[0] = stranger(t, labAuthority(t, a), 5).cert
	if p, err := serve(conf); err == nil {
		t.Errorf("a node that never joined: %+v", p)
	}
}

// A clock that an empty battery has set back keeps a node from all others.
func TestClockBehind(t *testing.T) {
	t.Parallel()
	l, a, _, _ := full(t)
	if _, behind := a.ClockBehind(); behind {
		t.Error("the clock is right")
	}
	l.crash("b")
	var back atomic.Bool
	back.Store(true)
	l.members["b"].cfg.now = func() time.Time {
		if back.Load() {
			return time.Now().AddDate(-2, 0, 0)
		}
		return time.Now()
	}
	b := l.restart("b")
	if _, behind := b.ClockBehind(); !behind {
		t.Error("it is not noticed")
	}
	if err := b.WaitReady(shortContext(t)); err == nil {
		t.Error("certificates of the future were taken")
	}
	back.Store(false)
	l.ready(b)
}

// A node that was removed while it was down says so when it is started.
func TestRemovedWhileDown(t *testing.T) {
	t.Parallel()
	l, a, b, _ := full(t)
	l.startRemoved(testContext(t), a, b)
}

// startRemoved removes node b while it is down. When it is started, it must say so and not wait for a quorum.
func (l *lab) startRemoved(ctx context.Context, a, b *member) {
	l.t.Helper()
	id := b.Self()
	l.crash("b")
	if err := a.RemoveNode(ctx, id); err != nil {
		l.t.Fatal(err)
	}
	fatal := make(chan error, 1)
	l.members["b"].cfg.Fatal = func(err error) { fatal <- err }
	l.restart("b")
	select {
	case err := <-fatal:
		wantErr(l.t, err, ErrRemoved)
	case <-ctx.Done():
		l.t.Fatal("it waits for a quorum")
	}
}

// A node that was removed while it was down starts after the leader has forgotten it, so no log entry tells it. It ends
// with the reason, and keeps its keys, as the quorum has not said it.
func TestRemovedLongAgo(t *testing.T) {
	t.Parallel()
	l, a, b, _ := full(t)
	id := b.Self()
	l.crash("b")
	if err := a.RemoveNode(testContext(t), id); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the vote of b is gone", func() bool { return !slices.Contains(a.Voters(), id) })
	l.crash("a")
	l.ready(l.restart("a"))
	fatal := make(chan error, 1)
	l.members["b"].cfg.Fatal = func(err error) { fatal <- err }
	l.restart("b")
	select {
	case err := <-fatal:
		wantErr(t, err, ErrRemoved)
	case <-testContext(t).Done():
		t.Fatal("it waits for a quorum")
	}
	if _, err := ReadFingerprintKey(b.cfg.Dir); err != nil {
		t.Error(err)
	}
}

// A node that is removed while it runs ends when its vote is gone: nobody talks to it any
// more, and its status would call all others down.
func TestRemovedWhileRunning(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	fatal := make(chan error, 1)
	l.fatal = func(name string, err error) {
		if name != "b" {
			t.Errorf("node %s: fatal: %v", name, err)
		}
		fatal <- err
	}
	ctx := testContext(t)
	a := l.members["a"]
	l.ready(a)
	b := l.join("b", RoleData, l.init.DataToken)
	w := l.join("w", RoleWitness, l.init.WitnessToken)
	l.ready(b, w)
	voters(t, []replication.NodeID{1, 2, 3}, a, b, w)
	if err := a.RemoveNode(ctx, b.Self()); err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-fatal:
		wantErr(t, err, ErrRemoved)
	case <-ctx.Done():
		t.Fatal("it goes on")
	}
	if v := l.leader().Voters(); slices.Contains(v, b.Self()) {
		t.Errorf("it ended before its vote was taken: %v", v)
	}
	// Its service manager starts it again.
	l.crash("b")
	if c, err := Open(ctx, b.cfg); err == nil {
		t.Error("it is started again, and waits for a quorum")
		c.Close()
	} else {
		wantErr(t, err, ErrRemoved)
	}
}

// The node that decides alone is removed: the one that is left decides from then on.
func TestRemovedPreferredNode(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	a := l.members["a"]
	ctx := testContext(t)
	l.ready(a)
	b := l.join("b", RoleData, l.init.DataToken)
	l.ready(b)
	if got := b.Voters(); !slices.Equal(got, []replication.NodeID{a.Self()}) {
		t.Fatalf("voters %v", got)
	}
	if err := b.RemoveNode(ctx, a.Self()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the node that is left decides alone", func() bool {
		return b.Leader() == b.Self() && slices.Equal(b.Voters(), []replication.NodeID{b.Self()})
	})
	if _, err := b.CreateVolume(ctx, VolumeSpec{Name: "after", SizeBytes: 1 << 20}); err != nil {
		t.Fatal(err)
	}
}
