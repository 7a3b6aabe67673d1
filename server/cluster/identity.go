package cluster

import (
	"crypto/ecdsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster/seal"
	"github.com/twinsan/twinsan/server/cluster/state"
)

// Identity names a node and its cluster. It is written by init or join. Afterwards only CAKey and Fingerprint change,
// when the keys of the cluster are replaced or wiped.
type Identity struct {
	Cluster string             `json:"cluster"`
	UUID    uuid.UUID          `json:"uuid"`
	Created time.Time          `json:"created"`
	Target  string             `json:"target"` // the IQN
	Node    replication.NodeID `json:"node"`
	Name    string             `json:"name"`
	Role    state.Role         `json:"role"`
	// Addresses are those given to init or join.
	Addresses Addresses `json:"addresses"`
	// CAKey and Fingerprint repeat the sealed secrets of the state, so that a node
	// can renew its certificate and open its store before it has met the others.
	// A witness has neither.
	CAKey       seal.Secret `json:"ca_key,omitempty"`
	Fingerprint seal.Secret `json:"fingerprint,omitempty"`
}

const castagnoliName = "crc32c"

// identityFile is cluster.json: the identity with a checksum over its exact bytes.
type identityFile struct {
	Version  int             `json:"version"`
	Sum      string          `json:"crc32c"`
	Identity json.RawMessage `json:"identity"`
}

const identityVersion = 1

func sum(b []byte) string {
	return fmt.Sprintf("%08x", crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)))
}

func marshalIdentity(id *Identity) ([]byte, error) {
	raw, err := json.Marshal(id)
	if err != nil {
		return nil, err
	}
	return json.Marshal(identityFile{identityVersion, sum(raw), raw})
}

func unmarshalIdentity(b []byte) (*Identity, error) {
	var f identityFile
	if err := json.Unmarshal(b, &f); err != nil {
		return nil, err
	}
	if f.Version != identityVersion {
		return nil, fmt.Errorf("it has version %d; this program reads %d", f.Version, identityVersion)
	}
	if got := sum(f.Identity); got != f.Sum {
		return nil, fmt.Errorf("its %s is %s and should be %s: the file was damaged or edited", castagnoliName, got,
			f.Sum)
	}
	id := new(Identity)
	if err := json.Unmarshal(f.Identity, id); err != nil {
		return nil, err
	}
	if id.Node == 0 || !state.ValidName(id.Name) || !state.ValidName(id.Cluster) || id.UUID == (uuid.UUID{}) ||
		id.Role != RoleData && id.Role != RoleWitness {
		return nil, errors.New("it is incomplete")
	}
	return id, nil
}

// ReadIdentity returns the identity of the node in dir. An error that is fs.ErrNotExist means that neither init nor
// join was completed there.
func ReadIdentity(dir string) (*Identity, error) {
	path := filepath.Join(dir, fileIdentity)
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	id, err := unmarshalIdentity(b)
	if err != nil {
		return nil, fmt.Errorf("%s is not usable: %w", path, err)
	}
	return id, nil
}

// ReadFingerprintKey returns the key of the cluster's fingerprints from a data
// node's directory. It needs no quorum.
func ReadFingerprintKey(dir string) (dedup.Key, error) {
	id, err := ReadIdentity(dir)
	if err != nil {
		return dedup.Key{}, err
	}
	var b []byte
	k, err := readSealKey(dir, fileSealKey)
	if err == nil {
		b, err = k.Unseal(seal.PurposeFingerprint, id.Fingerprint)
	}
	if err != nil { // the key is being replaced
		if next, missing := readSealKey(dir, fileNextSeal); missing == nil {
			b, err = next.Unseal(seal.PurposeFingerprint, id.Fingerprint)
		}
	}
	if err != nil {
		return dedup.Key{}, err
	}
	var key dedup.Key
	if len(b) != len(key) {
		return dedup.Key{}, fmt.Errorf("fingerprint key has %d bytes", len(b))
	}
	copy(key[:], b)
	return key, nil
}

func readSealKey(dir, name string) (*seal.Key, error) {
	b, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		return nil, err
	}
	k := new(seal.Key)
	if len(b) != len(k) {
		return nil, fmt.Errorf("%s has %d bytes, not %d", filepath.Join(dir, name), len(b), len(k))
	}
	copy(k[:], b)
	return k, nil
}

func readCredentials(dir string) (*credentials, error) {
	read := func(name, kind string) ([]byte, error) {
		b, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		der, err := fromPEM(kind, b)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", filepath.Join(dir, name), err)
		}
		return der, nil
	}
	cas, err := certificates(filepath.Join(dir, fileCA))
	if err != nil {
		return nil, err
	}
	cert, err := read(fileNodeCert, "CERTIFICATE")
	if err != nil {
		return nil, err
	}
	key, err := readKey(dir)
	if err != nil {
		return nil, err
	}
	return newCredentials(cert, cas, key)
}

func readKey(dir string) (*ecdsa.PrivateKey, error) {
	b, err := os.ReadFile(filepath.Join(dir, fileNodeKey))
	if err != nil {
		return nil, err
	}
	der, err := fromPEM("PRIVATE KEY", b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, fileNodeKey), err)
	}
	k, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(dir, fileNodeKey), err)
	}
	key, ok := k.(*ecdsa.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("%s: not an ECDSA key", filepath.Join(dir, fileNodeKey))
	}
	return key, nil
}

func writeKey(dir string, key *ecdsa.PrivateKey) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return writeFile(dir, fileNodeKey, pemOf("PRIVATE KEY", der))
}

// certificates reads all certificates of a PEM file.
func certificates(path string) (out [][]byte, err error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for {
		var p *pem.Block
		if p, b = pem.Decode(b); p == nil {
			break
		}
		if p.Type == "CERTIFICATE" {
			out = append(out, p.Bytes)
		}
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%s: no PEM block %q", path, "CERTIFICATE")
	}
	return out, nil
}
