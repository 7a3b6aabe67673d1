package backup

import (
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/zeebo/blake3"
	"golang.org/x/crypto/chacha20poly1305"

	"github.com/twinsan/twinsan/dedup"
)

// Key encrypts everything at one target. The backups can be read with it, and only with it.
type Key [32]byte

// Part of the format, do not change.
const (
	keyPrefix = "TWB1"
	// keyLetters leaves out letters that look like others: I, L, O, U.
	keyLetters = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
	keySumLen  = 3
	keyContext = "twinsan backup 1 "
)

// NewKey draws a key.
func NewKey() (k Key) {
	rand.Read(k[:]) // never fails
	return k
}

// Text is the key as an administrator writes it down: 14 groups of 4 letters and digits. The last letters are a
// checksum.
func (k Key) Text() string {
	b := append(k[:len(k):len(k)], k.sum()...)
	var s strings.Builder
	s.WriteString(keyPrefix)
	bits, n := uint32(0), 0
	for i, letter := 0, 0; i < len(b) || n >= 5; {
		if n < 5 {
			bits, n = bits<<8|uint32(b[i]), n+8
			i++
			continue
		}
		if letter%4 == 0 {
			s.WriteByte('-')
		}
		n -= 5
		s.WriteByte(keyLetters[bits>>n&31])
		letter++
	}
	return s.String()
}

func (k Key) sum() []byte {
	sum := blake3.Sum256(append([]byte(keyPrefix), k[:]...))
	return sum[:keySumLen]
}

// String hides the key in logs and messages.
func (k Key) String() string { return "(backup key)" }

// GoString hides it too.
func (k Key) GoString() string { return k.String() }

// LogValue hides it too.
func (k Key) LogValue() slog.Value { return slog.StringValue(k.String()) }

// ParseKey reads the text of a key. Case, spaces and dashes do not matter.
func ParseKey(text string) (k Key, err error) {
	clean := strings.NewReplacer("-", "", " ", "", "\t", "", "\n", "", "\r", "", "O", "0", "I", "1", "L", "1").
		Replace(strings.ToUpper(text))
	clean, ok := strings.CutPrefix(clean, keyPrefix)
	if !ok {
		return k, fmt.Errorf("this is no backup key: one begins with %s", keyPrefix)
	}
	const letters = (len(k) + keySumLen) * 8 / 5
	if len(clean) != letters {
		return k, fmt.Errorf("the backup key has %d letters and digits behind %s instead of %d", len(clean), keyPrefix,
			letters)
	}
	var b []byte
	bits, n := uint32(0), 0
	for _, c := range []byte(clean) {
		v := strings.IndexByte(keyLetters, c)
		if v < 0 {
			return k, fmt.Errorf("%q does not occur in a backup key", c)
		}
		if bits, n = bits<<5|uint32(v), n+5; n >= 8 {
			n -= 8
			b = append(b, byte(bits>>n))
		}
	}
	copy(k[:], b)
	if string(b[len(k):]) != string(k.sum()) {
		return Key{}, errors.New("the backup key has a typing error: its checksum does not match")
	}
	return k, nil
}

// secrets follow from the key and the repository's salt, so objects of two repositories with one key differ.
type secrets struct {
	aead   cipher.AEAD
	prints dedup.Key
	names  [32]byte
}

func newSecrets(k Key, salt []byte) *secrets {
	material := append(k[:len(k):len(k)], salt...)
	s := &secrets{}
	var seal [chacha20poly1305.KeySize]byte
	blake3.DeriveKey(keyContext+"objects", material, seal[:])
	blake3.DeriveKey(keyContext+"fingerprints", material, s.prints[:])
	blake3.DeriveKey(keyContext+"names", material, s.names[:])
	var err error
	if s.aead, err = chacha20poly1305.NewX(seal[:]); err != nil {
		panic(err) // only for a key of another length
	}
	return s
}

// sealRoom is how much longer a sealed text is: a random nonce of 24 bytes before it, a tag of 16 behind.
const sealRoom = chacha20poly1305.NonceSizeX + chacha20poly1305.Overhead

// seal appends the sealed text. It can be opened only as the same part of the object of the same name.
func (s *secrets) seal(dst, text []byte, name string, part int) []byte {
	var nonce [chacha20poly1305.NonceSizeX]byte
	rand.Read(nonce[:]) // never fails
	dst = append(dst, nonce[:]...)
	return s.aead.Seal(dst, nonce[:], text, position(name, part))
}

// open returns the text, which takes the place of the sealed bytes.
func (s *secrets) open(sealed []byte, name string, part int) ([]byte, error) {
	if len(sealed) < sealRoom {
		return nil, ErrDamaged
	}
	nonce, text := sealed[:chacha20poly1305.NonceSizeX], sealed[chacha20poly1305.NonceSizeX:]
	out, err := s.aead.Open(text[:0], nonce, text, position(name, part))
	if err != nil {
		return nil, ErrDamaged
	}
	return out, nil
}

// position is the associated data of a sealed text.
func position(name string, part int) []byte { return fmt.Appendf(nil, "%s#%d", name, part) }

// tag is a name for a thing that the target does not learn.
func (s *secrets) tag(thing string) string {
	h, err := blake3.NewKeyed(s.names[:])
	if err != nil {
		panic(err) // only for a key of another length
	}
	h.WriteString(thing)
	return fmt.Sprintf("%x", h.Sum(nil)[:16])
}
