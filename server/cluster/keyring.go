package cluster

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twinsan/twinsan/server/cluster/seal"
)

// keyring holds the files of a node's directory, except raft's: the node's key and certificate, the CAs that it trusts,
// and the seal keys, which open the secrets of the cluster. A method that is interrupted leaves the files usable, and
// may be repeated.
type keyring struct {
	dir   string
	creds atomic.Pointer[credentials]
	seals atomic.Pointer[[]seal.Key] // a witness has none; two while they are replaced

	// turn is held while the keys are compared with the state and corrected, and while new ones are offered. It is
	// taken before mu.
	turn sync.Mutex
	// ahead: regain brought keys that may be newer than the state of this node. Guarded by turn.
	ahead bool

	mu sync.Mutex // held while files are changed
	id Identity   // as in its file
	// made names a seal key that this node is offering to the cluster; zero: none.
	made seal.ID
	// forgotten: the node was removed, and its files must not get keys of the cluster again.
	forgotten bool
}

func openKeyring(dir string, id *Identity) (*keyring, error) {
	k := &keyring{dir: dir, id: *id}
	cr, err := readCredentials(dir)
	if err != nil {
		return nil, err
	}
	k.creds.Store(cr)
	var seals []seal.Key
	if id.Role == RoleData {
		present, err := readSealKey(dir, fileSealKey)
		if err != nil {
			return nil, err
		}
		seals = append(seals, *present)
		next, err := readSealKey(dir, fileNextSeal)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if next != nil {
			seals = append(seals, *next)
		}
	}
	k.seals.Store(&seals)
	return k, nil
}

// sealKey returns the key with a name. The zero name means the only key of a cluster that has never replaced it.
func (k *keyring) sealKey(id seal.ID) *seal.Key {
	seals := *k.seals.Load()
	for i := range seals {
		if id == (seal.ID{}) || seals[i].ID() == id {
			return &seals[i]
		}
	}
	return nil
}

// seal seals a secret for a state whose seal key has the given name.
func (k *keyring) seal(id seal.ID, purpose, secret string) (seal.Secret, error) {
	key := k.sealKey(id)
	switch {
	case key == nil:
		return nil, errorf(ErrRefused, "this node does not have the present seal key yet: repeat the command")
	case id == (seal.ID{}):
		return key.Seal(purpose, []byte(secret)), nil
	}
	return key.SealNamed(purpose, []byte(secret)), nil
}

func (k *keyring) Unseal(purpose string, s seal.Secret) (b []byte, err error) {
	err = fmt.Errorf("%s: %w", purpose, seal.ErrSeal)
	for _, key := range *k.seals.Load() {
		if b, err = key.Unseal(purpose, s); err == nil {
			return b, nil
		}
	}
	return nil, err
}

// authority returns the CA from this node's own files, for use while the state is not known yet.
func (k *keyring) authority() (*authority, error) {
	k.mu.Lock()
	id := k.id
	k.mu.Unlock()
	errs := []error{errors.New("no CA certificate fits the key of the CA")}
	for _, ca := range k.creds.Load().roots {
		a, err := openAuthority(id.UUID, ca.Raw, id.CAKey, k)
		if err != nil {
			errs = append(errs, err)
		} else if pub, ok := ca.PublicKey.(*ecdsa.PublicKey); ok && pub.Equal(a.key.Public()) {
			return a, nil
		}
	}
	return nil, errors.Join(errs...)
}

// hold keeps another seal key beside the present one.
func (k *keyring) hold(next *seal.Key) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.forgotten {
		return ErrRemoved
	}
	if k.sealKey(next.ID()) != nil {
		return nil
	}
	seals := *k.seals.Load()
	if len(seals) > 1 { // an earlier rotation has left two
		_, err := seals[1].Unseal(seal.PurposeFingerprint, k.id.Fingerprint)
		if err := settleSeal(k.dir, err == nil); err != nil {
			return err
		}
		if err == nil {
			seals = seals[1:]
		}
	}
	if err := writeFile(k.dir, fileNextSeal, next[:]); err != nil {
		return err
	}
	k.seals.Store(&[]seal.Key{seals[0], *next})
	return nil
}

// offer holds a key that this node has made and that the cluster does not know yet. settleOn does not wipe it.
func (k *keyring) offer(next *seal.Key) error {
	k.mu.Lock()
	k.made = next.ID()
	k.mu.Unlock()
	return k.hold(next)
}

// offered ends an offer: the cluster knows the key now, or never will.
func (k *keyring) offered() {
	k.mu.Lock()
	k.made = seal.ID{}
	k.mu.Unlock()
}

// trust makes this node accept certificates from exactly these CAs and from the CA of its own certificate.
func (k *keyring) trust(cas [][]byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	old := k.creds.Load()
	return k.replace(old.leaf.Raw, cas)
}

// certify installs a new certificate of this node.
func (k *keyring) certify(cert []byte) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	var cas [][]byte
	for _, ca := range k.creds.Load().roots {
		cas = append(cas, ca.Raw)
	}
	return k.replace(cert, cas)
}

// replace writes the certificate and the trusted CAs, if they differ from the files. The CAs are written first: after
// any interruption the CA of the certificate is among them. The caller holds mu.
func (k *keyring) replace(cert []byte, cas [][]byte) error {
	if k.forgotten {
		return ErrRemoved
	}
	old := k.creds.Load()
	key, ok := old.cert.PrivateKey.(crypto.Signer)
	if !ok {
		return errors.New("node key: not a signing key")
	}
	if bytes.Equal(cert, old.leaf.Raw) {
		cas = append([][]byte{old.ca.Raw}, cas...)
	}
	cr, err := newCredentials(cert, cas, key)
	if err != nil {
		return err
	}
	same := func(a, b *x509.Certificate) bool { return a.Equal(b) }
	if !slices.EqualFunc(old.roots, cr.roots, same) {
		var text []byte
		for _, ca := range cr.roots {
			text = append(text, pemOf("CERTIFICATE", ca.Raw)...)
		}
		if err := writeFile(k.dir, fileCA, text); err != nil {
			return err
		}
	}
	if !old.leaf.Equal(cr.leaf) {
		if err := writeFile(k.dir, fileNodeCert, pemOf("CERTIFICATE", cert)); err != nil {
			return err
		}
	}
	k.creds.Store(cr)
	return nil
}

// record writes the cluster's sealed keys into the identity, if this node can open them.
func (k *keyring) record(caKey, fingerprint seal.Secret) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.forgotten {
		return ErrRemoved
	}
	if bytes.Equal(k.id.CAKey, caKey) && bytes.Equal(k.id.Fingerprint, fingerprint) {
		return nil
	}
	if _, err := k.Unseal(seal.PurposeCA, caKey); err != nil {
		return err
	}
	if _, err := k.Unseal(seal.PurposeFingerprint, fingerprint); err != nil {
		return err
	}
	id := k.id
	id.CAKey, id.Fingerprint = caKey, fingerprint
	b, err := marshalIdentity(&id)
	if err == nil {
		err = writeFile(k.dir, fileIdentity, b)
	}
	if err == nil {
		k.id = id
	}
	return err
}

// settleOn wipes every seal key except the named one. The caller has called record before.
func (k *keyring) settleOn(id seal.ID) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.forgotten {
		return ErrRemoved
	}
	if k.made == id {
		k.made = seal.ID{} // the cluster has accepted it
	}
	seals := *k.seals.Load()
	if len(seals) < 2 || slices.ContainsFunc(seals, func(s seal.Key) bool { return s.ID() == k.made }) {
		return nil
	}
	keep := k.sealKey(id)
	if keep == nil {
		return errors.New("this node does not have the present seal key")
	}
	if err := settleSeal(k.dir, keep.ID() == seals[1].ID()); err != nil {
		return err
	}
	k.seals.Store(&[]seal.Key{*keep})
	return nil
}

// forget wipes the keys in the files (forgetKeys), and ends all further changes of them. A change beside it or after it
// could leave an identity that no seal key opens, and with it a pool that cannot be read.
func (k *keyring) forget() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.forgotten = true
	return forgetKeys(k.dir)
}
