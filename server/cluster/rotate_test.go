package cluster

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
)

// settled waits until no rotation runs at a member, and its files say so too.
func (m *member) settled(t testing.TB, old []byte) {
	t.Helper()
	eventually(t, "new keys at "+m.id.Name, func() bool {
		cr := m.keys.creds.Load()
		return m.State().KeyRotation().Stage == KeysRest && len(cr.roots) == 1 && !bytes.Equal(cr.ca.Raw, old) &&
			len(*m.keys.seals.Load()) < 2
	})
	cas := must(certificates(filepath.Join(m.cfg.Dir, fileCA)))(t)
	if len(cas) != 1 || bytes.Equal(cas[0], old) {
		t.Errorf("%s trusts %d CAs at its next start", m.id.Name, len(cas))
	}
	if _, err := os.Stat(filepath.Join(m.cfg.Dir, fileNextSeal)); err == nil {
		t.Errorf("%s has two seal keys", m.id.Name)
	}
}

// The keys are replaced while nodes are killed, the leader changes, and administrators and hosts go on. The keys that a
// removed node has kept are worth nothing then.
func TestRotateUnderChangingLeader(t *testing.T) {
	t.Parallel()
	l, a, b, w := full(t)
	ctx := testContext(t)
	third := must(a.CreateToken(ctx, RoleData, 0))(t)
	c := l.join("c", RoleData, third.Text)
	l.ready(c)
	must(a.AddHost(ctx, HostSpec{Name: "h", Initiators: []string{"iqn.2026-11.x:h"}, User: "u",
		Secret: "secret-secret"}))(t)
	adminKey := must(newKey())(t)
	der, _, _, err := a.IssueAdminCertificate(ctx, must(newCSR(adminKey))(t), "alice")
	if err != nil {
		t.Fatal(err)
	}
	admin := tls.Certificate{Certificate: [][]byte{der}, PrivateKey: adminKey}

	// The thief has the files of c as they were.
	l.crash("c")
	kept := must(openKeyring(c.cfg.Dir, must(ReadIdentity(c.cfg.Dir))(t)))(t)
	if err := a.RemoveNode(ctx, 4); err != nil {
		t.Fatal(err)
	}
	delete(l.members, "c")
	stolen := must(kept.authority())(t)
	old := a.State().Cluster.CA
	tok := must(a.CreateToken(ctx, RoleData, 0))(t)

	for _, m := range []*member{a, b, w} {
		eventually(t, "the votes of those who are left", func() bool {
			return slices.Equal(slices.Sorted(slices.Values(m.Voters())), []replication.NodeID{1, 2, 3})
		})
	}

	// b is away when it begins, and a starts anew in the middle.
	l.crash("b")
	if err := a.RotateKeys(ctx, nil); err != nil {
		t.Fatal(err)
	}
	wantErr(t, a.RotateKeys(ctx, nil), ErrExists)
	eventually(t, "only b is waited for", func() bool {
		return slices.Equal(a.State().KeyRotation().Waiting, []string{"b"})
	})
	l.crash("a")
	b = l.restart("b")
	l.ready(b)
	a = l.restart("a")
	l.ready(a)
	for _, m := range []*member{a, b, w} {
		m.settled(t, old)
		if secret, _, err := m.Secrets(m.State().Host("h")); m != w && (err != nil || secret != "secret-secret") {
			t.Errorf("%s opens %q: %v", m.id.Name, secret, err)
		}
	}
	l.agree()

	s := a.State()
	if _, err := kept.Unseal(seal.PurposeCHAP("h", false), s.Host("h").Secret); err == nil {
		t.Error("the removed node opens a secret")
	}
	if _, err := kept.Unseal(seal.PurposeCA, s.Cluster.CAKey); err == nil {
		t.Error("the removed node opens the key of the CA")
	}
	if err := a.api(t, admin); err != nil {
		t.Errorf("an administrator from before is refused: %v", err)
	}
	thief := must(newKey())(t)
	for _, name := range []string{"alice", "mallory"} {
		der := must(stolen.signAdmin(thief.Public(), name, time.Now()))(t)
		if err := a.api(t, tls.Certificate{Certificate: [][]byte{der}, PrivateKey: thief}); err == nil {
			t.Errorf("the removed node makes an administrator %s", name)
		}
	}
	node := must(stolen.signNode(thief.Public(), 9, RoleData, a.addr, time.Now()))(t)
	for _, proto := range []string{protoRaft, protoRPC, protoData, protoRenew, protoKeys} {
		if err := knock(t, a, proto, tls.Certificate{Certificate: [][]byte{node}, PrivateKey: thief}); err == nil {
			t.Errorf("the removed node makes a member that speaks %s", proto)
		}
	}
	err = JoinCluster(ctx, filepath.Join(t.TempDir(), "d"), JoinConfig{Addr: a.addr.Sync, Token: tok.Text,
		NodeName: "d",
		Role:     RoleData, Addresses: Addresses{Sync: freeAddr(t)}})
	wantErr(t, err, ErrToken)
	l.ready(l.join("d", RoleData, must(b.CreateToken(ctx, RoleData, 0))(t).Text))

	// All of them start with what is on their disks.
	for _, name := range []string{"a", "b", "w"} {
		l.crash(name)
	}
	for _, name := range []string{"a", "b", "w"} {
		l.restart(name)
	}
	l.ready(l.members["a"], l.members["b"], l.members["w"])
	must(ReadFingerprintKey(a.cfg.Dir))(t)
}

// api knocks at a listener under ServerTLS.
func (m *member) api(t testing.TB, cert tls.Certificate) error {
	t.Helper()
	ln := must(tls.Listen("tcp", "127.0.0.1:0", m.ServerTLS()))(t)
	defer ln.Close()
	done := make(chan error, 1)
	go func() {
		conn, err := ln.Accept()
		if err == nil {
			err = conn.(*tls.Conn).Handshake()
			conn.Close()
		}
		done <- err
	}()
	conn, err := tls.Dial("tcp", ln.Addr().String(), &tls.Config{InsecureSkipVerify: true,
		Certificates: []tls.Certificate{cert}})
	if err == nil {
		conn.Close()
	}
	return <-done
}

// Two nodes that were away for the whole rotation get the new keys when they come back, by the keys with which they
// have joined.
func TestRotateWithoutThoseWhoAreAway(t *testing.T) {
	t.Parallel()
	l, a, b, w := full(t)
	ctx := testContext(t)
	c := l.join("c", RoleData, must(a.CreateToken(ctx, RoleData, 0))(t).Text)
	l.ready(c)
	fingerprint := must(ReadFingerprintKey(c.cfg.Dir))(t)
	old := a.State().Cluster.CA
	l.crash("c")
	if err := a.RotateKeys(ctx, []string{"c"}); err != nil {
		t.Fatal(err)
	}
	for _, m := range []*member{a, b, w} {
		m.settled(t, old)
	}
	if _, err := x509.ParseCertificate(a.State().Keys.Retired[0].Endorsement); err != nil {
		t.Error(err)
	}
	c = l.restart("c")
	l.ready(c)
	c.settled(t, old)
	if got := must(ReadFingerprintKey(c.cfg.Dir))(t); got != fingerprint {
		t.Error("the pool of c cannot be read")
	}
	l.crash("w")
	if err := b.RotateKeys(ctx, nil); err != nil {
		t.Fatal(err)
	}
	eventually(t, "only w is waited for", func() bool {
		return slices.Equal(a.State().KeyRotation().Waiting, []string{"w"})
	})
	if err := a.RotateWithout(ctx, []string{"w"}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the second rotation is over", func() bool { return a.State().KeyRotation().Stage == KeysRest })
	w = l.restart("w")
	l.ready(w)
	w.settled(t, a.State().Keys.Retired[1].CA)
	l.agree()
}

// Keys that were given up are nowhere afterwards.
func TestRotateCancelled(t *testing.T) {
	t.Parallel()
	l, a, b, _ := full(t)
	ctx := testContext(t)
	old := a.State().Cluster.CA
	l.crash("w")
	if err := b.RotateKeys(ctx, nil); err != nil {
		t.Fatal(err)
	}
	eventually(t, "only w is waited for", func() bool {
		return slices.Equal(a.State().KeyRotation().Waiting, []string{"w"})
	})
	if err := a.CancelRotation(ctx); err != nil {
		t.Fatal(err)
	}
	for _, m := range []*member{a, b} {
		eventually(t, "the old keys alone at "+m.id.Name, func() bool {
			cr := m.keys.creds.Load()
			return len(cr.roots) == 1 && bytes.Equal(cr.ca.Raw, old) && len(*m.keys.seals.Load()) == 1
		})
	}
	must(b.AddHost(ctx, HostSpec{Name: "h", Initiators: []string{"iqn.2026-11.x:h"}, User: "u",
		Secret: "secret-secret"}))(t)
	if secret, _, err := a.Secrets(must(a.Sync(ctx))(t).Host("h")); err != nil || secret != "secret-secret" {
		t.Errorf("%q %v", secret, err)
	}
}

// A member that is connected, but too late for a rotation that did not wait for it, gets the new keys too: raft keeps
// its old connections, while every new one is refused.
func TestRotateWithoutLateMember(t *testing.T) {
	t.Parallel()
	l, a, b, w := full(t)
	ctx := testContext(t)
	c := l.join("c", RoleData, must(a.CreateToken(ctx, RoleData, 0))(t).Text)
	l.ready(c)
	old := a.State().Cluster.CA
	c.keys.turn.Lock()
	if err := a.RotateKeys(ctx, []string{"c"}); err != nil {
		t.Error(err)
	}
	for _, m := range []*member{a, b, w} {
		m.settled(t, old)
	}
	for _, m := range []*member{a, b, w} {
		for conn := c.pool.take(m.id.Node); conn != nil; conn = c.pool.take(m.id.Node) {
			conn.Close()
		}
	}
	c.keys.turn.Unlock()
	c.settled(t, old)
}

// Of two callers at one node, one begins a rotation, and its key is not lost.
func TestRotateTwice(t *testing.T) {
	t.Parallel()
	_, a, b, w := full(t)
	ctx := testContext(t)
	old := a.State().Cluster.CA
	errs := make(chan error, 2)
	for range cap(errs) {
		go func() { errs <- a.RotateKeys(ctx, nil) }()
	}
	first, second := <-errs, <-errs
	if first != nil && second != nil {
		t.Fatal(first, second)
	}
	for _, m := range []*member{a, b, w} {
		m.settled(t, old)
	}
}

// Each kind of secret opens after a rotation, when the old key is gone. Without its key no backup can be read.
func TestRotateKeepsSecrets(t *testing.T) {
	t.Parallel()
	_, a, b, w := full(t)
	ctx := testContext(t)
	want := []string{"secret-of-host", "mutual-of-host", "secret-of-discovery", "mutual-of-discovery",
		"https://example.com/hook", "token-of-remote", "key-of-backups"}
	must(a.AddHost(ctx, HostSpec{Name: "h", Initiators: []string{"iqn.2026-11.x:h"}, User: "u", Secret: want[0],
		MutualUser: "t", MutualSecret: want[1]}))(t)
	must(a.AddAlertReceiver(ctx, AlertReceiver{Name: "ops", Kind: AlertWebhook, Server: "https://example.com"},
		want[4]))(t)
	must(a.SetRemote(ctx, Remote{Name: "far", Cluster: uuid.UUID{1}, Addresses: []string{"10.0.0.2:7443"},
		CA: []byte("ca")}, want[5], false))(t)
	old := a.State().Cluster.CA
	if err := errors.Join(
		a.SetDiscovery(ctx, DiscoverySpec{Mode: DiscoveryCHAP, User: "u", Secret: want[2], MutualUser: "t",
			MutualSecret: want[3]}),
		a.SetBackupTarget(ctx, BackupTarget{Name: "nas", Directory: "/mnt/nas"}, want[6], true),
		a.RotateKeys(ctx, nil)); err != nil {
		t.Fatal(err)
	}
	for _, m := range []*member{a, b, w} {
		m.settled(t, old)
	}
	s := b.State()
	host, hostMutual, hostErr := b.Secrets(s.Host("h"))
	discovery, discoveryMutual, discoveryErr := b.DiscoverySecrets(&s.Discovery)
	got := []string{host, hostMutual, discovery, discoveryMutual, must(b.AlertSecret(s.AlertReceiver("ops")))(t),
		must(b.RemoteToken(s.Remote("far")))(t), must(b.BackupSecret(s.BackupTarget("nas")))(t)}
	if err := errors.Join(hostErr, discoveryErr); err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v", got, err)
	}
}
