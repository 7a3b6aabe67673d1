package raftstore

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft-wal/metadb"

	"github.com/twinsan/twinsan/durable"
)

// A node whose raft store was damaged begins an empty one and gets everything from the other nodes, like a node that
// has just joined. It keeps its term and its vote, so that it votes only once in a term. But it has lost entries that
// may have been decided because it had them. So it abstains: it gives no vote and stands in no election until it has
// applied a command that it proposed after its start. The leader of that moment had everything that was decided before,
// and so has this node then.
//
//	damaged -> BeginAnew -> abstains -(its start command is applied)-> votes
const (
	SuffixNew     = "-new"     // of the directory: the new store while it is made
	SuffixDamaged = "-damaged" // of the directory: the old store, kept for inspection
)

// KeyAbstains is set in the store while the node abstains.
var KeyAbstains = []byte("twinsan.abstains")

// keysKept are the values that hashicorp/raft needs after a restart: see api.go and raft.go there.
var keysKept = [][]byte{KeyTerm, []byte("LastVoteTerm"), []byte("LastVoteCand")}

// BeginAnew moves the store in dir aside and begins an empty one. It may be interrupted anywhere: see completeAnew.
func BeginAnew(dir string) (err error) {
	next := dir + SuffixNew
	if err := os.RemoveAll(next); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Join(next, "log"), 0o700); err != nil {
		return err
	}
	from, to := new(metadb.BoltMetaDB), new(metadb.BoltMetaDB)
	defer func() { err = errors.Join(err, from.Close()) }()
	if _, err := from.Load(filepath.Join(dir, "log")); err != nil {
		return err
	}
	_, err = to.Load(filepath.Join(next, "log"))
	for _, key := range keysKept {
		var val []byte
		if err == nil {
			val, err = from.GetStable(key)
		}
		if err == nil {
			err = to.SetStable(key, val)
		}
	}
	if err == nil {
		err = to.SetStable(KeyAbstains, []byte{1})
	}
	if err := errors.Join(err, to.Close(), durable.FlushDir(next)); err != nil {
		return err
	}
	if err := os.RemoveAll(dir + SuffixDamaged); err != nil {
		return err
	}
	if err := errors.Join(durable.FlushDir(filepath.Dir(dir)), os.Rename(dir, dir+SuffixDamaged)); err != nil {
		return err
	}
	return completeAnew(dir)
}

// completeAnew renames the new store to dir, if the old store has been moved aside.
func completeAnew(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Rename(dir+SuffixNew, dir); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // a node that has just joined
		}
		return err
	}
	return durable.FlushDir(filepath.Dir(dir))
}
