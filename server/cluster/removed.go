package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/server/cluster/seal"
)

// wasRemoved stops this node and records the reason. After a restart no other node would answer, not even to say that
// this one was removed, and it would wait for a quorum for ever. The keys of the cluster are wiped, because the machine
// may be sold or given away. Several goroutines may learn of the removal at once.
func (c *Cluster) wasRemoved() {
	if err := writeFile(c.cfg.Dir, fileRemoved, nil); err != nil {
		c.log.Warn("cannot record that this node was removed", "err", err)
	} else if err := c.keys.forget(); err != nil {
		c.log.Error("the keys of the cluster are still on this machine: start the node again, or twinsan node reset",
			"dir", c.cfg.Dir, "err", err)
	}
	c.fatal(c.removed())
}

// isRefused says whether the other nodes refuse this one because it is no member. Such a node finds no quorum. It may
// have started too late to receive the log entry that removed it.
func (c *Cluster) isRefused() bool {
	var s Standing
	s.ask(c.ctx, c.id, c.keys.creds.Load(), c.LastState(), c.id.Node)
	return s.Removed
}

func (c *Cluster) removed() error {
	return fmt.Errorf("%w: to use the machine again, take it back to nothing (twinsan node reset) and let it join",
		ErrRemoved)
}

// forgetKeys wipes the secrets that give access to the cluster: the seal key, which opens the key of the CA and all
// CHAP secrets, the sealed key of the CA, and this node's certificate with its key. The fingerprint key stays, sealed
// under a new key that only this machine has: without it the pool could not be read any more. After an interruption the
// next start calls it again; it may be repeated, but not beside any other change of these files.
func forgetKeys(dir string) error {
	id, err := ReadIdentity(dir)
	if err != nil {
		return err
	}
	next := filepath.Join(dir, fileNextSeal)
	if len(id.CAKey) > 0 {
		if err := settleStaged(dir, id); err != nil {
			return err
		}
		key, err := ReadFingerprintKey(dir)
		if err != nil {
			return err
		}
		own := seal.NewKey()
		if err := writeFile(dir, fileNextSeal, own[:]); err != nil {
			return err
		}
		id.CAKey, id.Fingerprint = nil, own.Seal(seal.PurposeFingerprint, key[:])
		b, err := marshalIdentity(id)
		if err != nil {
			return err
		}
		if err := writeFile(dir, fileIdentity, b); err != nil {
			return err
		}
	}
	if _, err := os.Stat(next); err == nil {
		if err := shred(filepath.Join(dir, fileSealKey)); err != nil {
			return err
		}
		if err := os.Rename(next, filepath.Join(dir, fileSealKey)); err != nil {
			return err
		}
	}
	return errors.Join(shred(filepath.Join(dir, fileNodeKey)), shred(filepath.Join(dir, fileNodeCert)),
		durable.FlushDir(dir))
}

// settleStaged ends an unfinished rotation of the keys: it keeps the seal key that opens the identity and wipes the
// other.
func settleStaged(dir string, id *Identity) error {
	next, err := readSealKey(dir, fileNextSeal)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = next.Unseal(seal.PurposeFingerprint, id.Fingerprint)
	return settleSeal(dir, err == nil)
}
