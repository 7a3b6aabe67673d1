package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/durable"
	"github.com/twinsan/twinsan/server/cluster/raftstore"
)

// The files of a node's cluster directory, all mode 0600, replaced as a whole:
//
//	cluster.json  who this node is; written last by init and join, so that its
//	              presence means that they were completed
//	node.key      the node's private key, PKCS #8 PEM; never leaves the node
//	node.crt      its certificate, PEM; replaced by renewal
//	ca.crt        the cluster's CA certificate, PEM; two while the CA is replaced
//	seal.key      32 bytes; data nodes only (see Sealed)
//	seal.key-new  the next one, while it is replaced
//	lock          held by the running process
//	lost.json     nodes declared lost when the quorum was recovered; usually absent
//	removed       this node has learnt that it was removed from the cluster; its keys are
//	              wiped, except the fingerprint key
//	raft/         log and snapshots
const (
	fileIdentity = "cluster.json"
	fileNodeKey  = "node.key"
	fileNodeCert = "node.crt"
	fileCA       = "ca.crt"
	fileSealKey  = "seal.key"
	fileNextSeal = "seal.key-new"
	fileLock     = "lock"
	fileRemoved  = "removed"
	dirRaft      = "raft"
)

func writeFile(dir, name string, b []byte) error {
	if err := durable.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
		return fmt.Errorf("write %s: %w", filepath.Join(dir, name), err)
	}
	return nil
}

// LockDir keeps other processes from running a node in dir until the file is closed. It fails while a node runs there.
func LockDir(dir string) (*os.File, error) {
	path := filepath.Join(dir, fileLock)
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		err = fmt.Errorf("%s is locked: is another twinsan running on this directory? %w", path, err)
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// freshDir prepares a directory for init or join: locked, without an identity,
// and without what an interrupted attempt left behind.
func freshDir(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	lock, err := LockDir(dir)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(filepath.Join(dir, fileIdentity)); !errors.Is(err, fs.ErrNotExist) {
		if err == nil {
			err = errorf(ErrExists, "%s belongs to a cluster already", dir)
		}
		return nil, errors.Join(err, lock.Close())
	}
	// Without an identity no member has ever run here, so raft's files hold no vote or entry that counts.
	for _, name := range []string{dirRaft, dirRaft + raftstore.SuffixNew} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return nil, errors.Join(err, lock.Close())
		}
	}
	return lock, nil
}
