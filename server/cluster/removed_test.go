package cluster

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/server/cluster/seal"
)

// A node that learns of its removal keeps nothing by which its disk would be worth stealing, says at each start
// that it was removed, and its pool can still be read.
func TestRemovedNodeForgetsKeys(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	var b *member
	var secret []byte
	var key dedup.Key
	// Only the leader that has removed a node tells it so. Another one may be elected before, on a busy machine.
	for told, attempt := false, 0; !told && attempt < 5; attempt++ {
		var l *lab
		var a *member
		l, a, b, _ = full(t)
		file := filepath.Join(b.cfg.Dir, fileSealKey)
		secret = must(os.ReadFile(file))(t)
		key = must(ReadFingerprintKey(b.cfg.Dir))(t)
		l.startRemoved(ctx, a, b)
		l.crash("b")
		told = !bytes.Equal(must(os.ReadFile(file))(t), secret)
	}
	dir := b.cfg.Dir
	check := func() {
		t.Helper()
		if got := must(os.ReadFile(filepath.Join(dir, fileSealKey)))(t); bytes.Equal(got, secret) {
			t.Error("the seal key of the cluster is still there")
		}
		if who := must(ReadIdentity(dir))(t); len(who.CAKey) != 0 {
			t.Error("the key of the CA is still there")
		}
		for _, name := range []string{fileNodeKey, fileNodeCert, fileNextSeal} {
			if _, err := os.Stat(filepath.Join(dir, name)); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%s is still there: %v", name, err)
			}
		}
		if got, err := ReadFingerprintKey(dir); err != nil || got != key {
			t.Errorf("the pool cannot be read: %v", err)
		}
		if s, err := StandingOf(ctx, dir); err != nil || !s.Removed {
			t.Errorf("node reset would be refused: %+v %v", s, err)
		}
		_, err := Open(ctx, b.cfg)
		wantErr(t, err, ErrRemoved)
	}
	check()

	// An interruption after the identity was written is made good at the next start.
	if err := os.Rename(filepath.Join(dir, fileSealKey), filepath.Join(dir, fileNextSeal)); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, fileSealKey), secret, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := ReadFingerprintKey(dir); err != nil || got != key {
		t.Errorf("the pool cannot be read: %v", err)
	}
	_, err := Open(ctx, b.cfg)
	wantErr(t, err, ErrRemoved)
	check()
}

// Several goroutines learn of the removal at once, and others still follow a rotation of the keys. The pool can be read
// afterwards, and no key of the cluster comes back.
func TestRemovedBesideOtherChanges(t *testing.T) {
	t.Parallel()
	l := newLab(t)
	l.ready(l.members["a"])
	l.crash("a")
	l.members["a"].cfg.Fatal = func(error) {}
	a := l.restart("a")
	dir, k := a.cfg.Dir, a.keys
	key, next := must(ReadFingerprintKey(dir))(t), seal.NewKey()
	var learners sync.WaitGroup
	for range 8 {
		learners.Go(a.wasRemoved)
	}
	learners.Wait()
	present := k.sealKey(seal.ID{})
	for _, err := range []error{
		k.hold(&next), k.settleOn(next.ID()), k.certify(k.creds.Load().leaf.Raw),
		k.record(present.Seal(seal.PurposeCA, nil), present.Seal(seal.PurposeFingerprint, key[:])),
	} {
		wantErr(t, err, ErrRemoved)
	}
	if got, err := ReadFingerprintKey(dir); err != nil || got != key {
		t.Errorf("the pool cannot be read: %v", err)
	}
}
