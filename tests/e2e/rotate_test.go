//go:build e2e

package e2e

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/twinsan/twinsan/tests/lab"
)

// keptFiles are what a data node has in its directory, for whoever has the disk.
type keptFiles struct {
	seal []byte
	id   keptIdentity
	ca   []byte // DER
}

type keptIdentity struct {
	UUID        string `json:"uuid"`
	CAKey       []byte `json:"ca_key"`
	Fingerprint []byte `json:"fingerprint"`
}

func (r *rig) keep(dir string) keptFiles {
	r.Helper()
	seal, err := os.ReadFile(filepath.Join(dir, "seal.key"))
	r.must(err, "read")
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	r.must(err, "read")
	block, _ := pem.Decode(ca)
	return keptFiles{seal: seal, id: r.identity(dir), ca: block.Bytes}
}

// identity may be read at any moment. The seal key may not: it is wiped before the next one gets its name.
func (r *rig) identity(dir string) keptIdentity {
	r.Helper()
	text, err := os.ReadFile(filepath.Join(dir, "cluster.json"))
	r.must(err, "read")
	var file struct {
		Identity keptIdentity `json:"identity"`
	}
	r.must(json.Unmarshal(text, &file), "cluster.json")
	return file.Identity
}

// open opens a sealed secret as the product does; one may have the name of its key in front.
func (k *keptFiles) open(purpose string, sealed []byte) ([]byte, error) {
	b, err := aes.NewCipher(k.seal)
	if err != nil {
		return nil, err
	}
	a, err := cipher.NewGCM(b)
	if err != nil {
		return nil, err
	}
	for _, at := range []int{0, 16} {
		if s := sealed[at:]; len(s) > a.NonceSize() {
			if out, err := a.Open(nil, s[:a.NonceSize()], s[a.NonceSize():], []byte(purpose)); err == nil {
				return out, nil
			}
		}
	}
	return nil, errors.New("it does not open")
}

// administrator writes the files of an administrator whom the kept key of the CA has made.
func (r *rig) administrator(k *keptFiles, name string) (dir string) {
	r.Helper()
	der, err := k.open("ca key", k.id.CAKey)
	r.must(err, "the kept files are not those of a data node")
	caKey, err := x509.ParsePKCS8PrivateKey(der)
	r.must(err, "CA key")
	ca, err := x509.ParseCertificate(k.ca)
	r.must(err, "CA")
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	r.must(err, "key")
	cert, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: big.NewInt(7),
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
		URIs: []*url.URL{{Scheme: "twinsan", Host: k.id.UUID, Path: "/admin/" + name}}}, ca, key.Public(), caKey)
	r.must(err, "certificate")
	der, err = x509.MarshalPKCS8PrivateKey(key)
	r.must(err, "key")
	dir = filepath.Join(r.dir, "forged-"+name)
	r.must(os.MkdirAll(dir, 0o700), "forged")
	for file, block := range map[string]*pem.Block{
		"admin.crt": {Type: "CERTIFICATE", Bytes: cert}, "admin.key": {Type: "PRIVATE KEY", Bytes: der},
		"ca.crt": {Type: "CERTIFICATE", Bytes: k.ca},
	} {
		r.must(os.WriteFile(filepath.Join(dir, file), pem.EncodeToMemory(block), 0o600), "forged")
	}
	return dir
}

// TestRotateKeys removes a data node whose files somebody has kept, and replaces the keys of the cluster while a node
// is killed. A host with CHAP logs in all the time, and an administrator goes on with old files.
func TestRotateKeys(t *testing.T) {
	scenario(t)
	r := up(t, lab.Options{BasePort: 21000, DataNodes: 3, DeviceSize: "4G", Volumes: []string{"demo:256M"}})
	const initiator = "iqn.2026-11.test:vault"
	var page struct {
		Secret string `json:"chap_secret"`
		Host   struct {
			User string `json:"chap_user"`
		} `json:"host"`
	}
	r.must(r.c.JSON(r.ctx, &page, "host", "add", "vault", initiator, "--chap"), "host add")
	r.cli("volume", "create", "secret", "64M", "--host", "vault")
	v := r.volume("secret")
	login := func(node string) error {
		url := strings.Replace(r.c.URL(node, v.LUN), "://", "://"+page.Host.User+"%"+page.Secret+"@", 1)
		_, err := lab.RunLoad(r.ctx, r.iscsiload, "--initiator", initiator, "--rw", "read", "--ops", "1", url)
		return err
	}
	admin := filepath.Join(r.dir, "admin")
	r.cli("cluster", "admin-cert", "--name", "alice", "--out", admin)
	remote := func(node, dir string) error {
		port := r.c.BasePort + 300 + int(node[0]-'a')
		_, err := lab.Run(r.ctx, *program, "--api", fmt.Sprintf("127.0.0.1:%d", port), "--certs", dir, "cluster", "show")
		return err
	}
	r.must(lab.Until(r.ctx, 30*time.Second, func() error { return login("a") }), "login before")
	r.must(remote("a", admin), "administrator before")

	kept := r.keep(r.c.Node("c").Dir)
	r.cli("node", "evacuate", "c", "--wait")
	r.cli("node", "remove", "c", "--yes")
	r.must(lab.Until(r.ctx, 30*time.Second, func() error {
		if after := r.identity(r.c.Node("c").Dir); len(after.CAKey) != 0 {
			return errors.New("the removed node has its keys")
		}
		return nil
	}), "the removed node forgets")

	// One node is away when it begins: the cluster waits for it. The other one is killed then. Of two nodes without a
	// witness one has the only vote.
	var votes struct {
		Leader string
		Voters int
	}
	r.must(lab.Until(r.ctx, 30*time.Second, func() error {
		err := r.c.JSON(r.ctx, &votes, "cluster", "show")
		if err == nil && (votes.Voters != 1 || votes.Leader == "") {
			err = fmt.Errorf("%+v", votes)
		}
		return err
	}), "one voter")
	stays := votes.Leader
	away := other([]string{"a", "b"}, stays)
	r.demo("kill", away)
	_, err := r.c.CLI(r.ctx, "cluster", "rotate-keys", "--limit", "3s")
	var exit *lab.ExitError
	if !errors.As(err, &exit) || exit.Code != lab.ExitDegraded || !strings.Contains(exit.Stderr, "waiting for "+away) {
		t.Fatalf("it does not wait for %s: %v", away, err)
	}
	r.must(lab.Until(r.ctx, 30*time.Second, func() error { return login(stays) }), "login during")
	r.must(remote(stays, admin), "administrator during")
	r.demo("kill", stays)
	r.demo("start", stays)
	r.demo("start", away)
	r.must(lab.Until(r.ctx, time.Minute, func() error {
		var now struct{ Stage string }
		err := r.c.JSON(r.ctx, &now, "cluster", "rotate-keys", "--status")
		if err == nil && now.Stage != "none" {
			err = errors.New(now.Stage)
		}
		return err
	}), "the keys are replaced")

	r.must(r.c.WaitHealthy(r.ctx, time.Minute), "not healthy")
	for _, node := range []string{"a", "b"} {
		r.must(login(node), "login afterwards")
		r.must(remote(node, admin), "administrator afterwards")
		if err := remote(node, r.administrator(&kept, "mallory")); err == nil {
			t.Errorf("node %s takes an administrator whom the removed node has made", node)
		}
		r.must(lab.Until(r.ctx, 30*time.Second, func() error {
			now := r.keep(r.c.Node(node).Dir)
			if _, err := now.open("ca key", now.id.CAKey); err != nil {
				return fmt.Errorf("the files of node %s do not fit: %w", node, err)
			}
			for purpose, sealed := range map[string][]byte{"ca key": now.id.CAKey, "fingerprint key": now.id.Fingerprint} {
				if _, err := kept.open(purpose, sealed); err == nil {
					return fmt.Errorf("the removed node opens the %s", purpose)
				}
			}
			return nil
		}), "the kept files are worth something")
	}
	for _, n := range []string{"a", "b"} { // they start with the new keys
		r.demo("kill", n)
	}
	r.demo("start", "a")
	r.demo("start", "b")
	r.must(r.c.WaitHealthy(r.ctx, time.Minute), "not healthy")
	r.must(login("b"), "login after a restart")
}
