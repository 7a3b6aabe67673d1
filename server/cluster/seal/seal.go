// Package seal encrypts the secrets of a cluster, so that the replicated state can hold them.
package seal

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
)

// Secret is a secret under AES-256-GCM with the cluster's seal key: a random 96-bit nonce and the ciphertext with its
// tag. The purpose is authenticated too, so that one secret cannot replace another.
//
// Raft logs, snapshots, backups of the state and everything that a witness holds contain ciphertexts only. Root on a
// data node can read all secrets: the seal key lies beside the state, in the file seal.key (mode 0600). A joining data
// node gets the key inside the TLS connection that the token authenticates; a witness never gets it.
//
// With a key from a rotation, the ID of the key stands in front of the nonce, so that a reader with two keys knows
// which one opens a secret. With the first key of a cluster it does so once a rotation has begun.
type Secret []byte

// Under says whether the secret begins with the name of this key.
func (s Secret) Under(id ID) bool { return bytes.HasPrefix(s, id[:]) }

// ID names a seal key by the first bytes of its SHA-256, which reveal nothing of 32 random bytes.
type ID [16]byte

// Key is the key of all sealed secrets of one cluster.
type Key [32]byte

// NewKey makes a random key.
func NewKey() (k Key) {
	rand.Read(k[:])
	return k
}

// ID returns the name of the key.
func (k *Key) ID() (id ID) {
	sum := sha256.Sum256(k[:])
	copy(id[:], sum[:])
	return id
}

func (k *Key) aead() cipher.AEAD {
	b, err := aes.NewCipher(k[:])
	if err != nil {
		panic("cluster: AES-256 key: " + err.Error())
	}
	a, err := cipher.NewGCM(b)
	if err != nil {
		panic("cluster: GCM: " + err.Error())
	}
	return a
}

// Seal encrypts a secret for a purpose.
func (k *Key) Seal(purpose string, secret []byte) Secret {
	a := k.aead()
	nonce := make([]byte, a.NonceSize(), a.NonceSize()+len(secret)+a.Overhead())
	rand.Read(nonce)
	return a.Seal(nonce, nonce, secret, []byte(purpose))
}

// SealNamed is Seal with the name of the key in front.
func (k *Key) SealNamed(purpose string, secret []byte) Secret {
	id := k.ID()
	return append(id[:], k.Seal(purpose, secret)...)
}

// Unseal returns the secret. The error is ErrSeal if it was sealed under another key, or for another purpose.
func (k *Key) Unseal(purpose string, s Secret) ([]byte, error) {
	a := k.aead()
	if id := k.ID(); s.Under(id) {
		s = s[len(id):]
	}
	if len(s) < a.NonceSize() {
		return nil, fmt.Errorf("%s: %w", purpose, ErrSeal)
	}
	b, err := a.Open(nil, s[:a.NonceSize()], s[a.NonceSize():], []byte(purpose))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", purpose, ErrSeal)
	}
	return b, nil
}

// ErrSeal is the error of a secret that does not open.
var ErrSeal = errors.New("sealed secret does not open: it is damaged, or of another cluster")

// The purposes of sealed secrets.
const (
	PurposeCA          = "ca key"
	PurposeFingerprint = "fingerprint key"
)

// PurposeDiscovery is the purpose of the secrets of discovery. mutual: the secret with which the target proves itself.
func PurposeDiscovery(mutual bool) string {
	if mutual {
		return "mutual discovery chap"
	}
	return "discovery chap"
}

// PurposeAlert is the purpose of the secret of a receiver of alerts.
func PurposeAlert(receiver string) string { return "alert/" + receiver }

// PurposeRemote is the purpose of the access token of another cluster.
func PurposeRemote(name string) string { return "remote/" + name }

// PurposeBackup is the purpose of the secrets of a target of backups.
func PurposeBackup(target string) string { return "backup/" + target }

// PurposeCHAP is the purpose of the secrets of a host. mutual: the secret with which the target proves itself.
func PurposeCHAP(host string, mutual bool) string {
	if mutual {
		return "mutual chap/" + host
	}
	return "chap/" + host
}
