package raftstore

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	walfs "github.com/hashicorp/raft-wal/fs"
	"github.com/hashicorp/raft-wal/metadb"

	"github.com/twinsan/twinsan/durable"
)

// SegmentBytes is the preallocated size of a file of the raft log. Commands are small and rare; with the default of
// 64 MiB this file would be most of what a witness stores. Each start reads the newest file, so tests that start many
// nodes take less.
var SegmentBytes = 4 << 20

// keepSnapshots is how many snapshots are kept.
const keepSnapshots = 2

// KeyTerm is where raft keeps the newest term that it has seen.
var KeyTerm = []byte("CurrentTerm")

// Store is the durable half of raft: its log, its vote and its snapshots. After the first error of a write or a read
// every operation fails: it is not known whether the failed write reached the disk, so this process must not rely on
// the store again. fatal is called once. It must keep raft from sending anything more to other nodes, and end the
// process. The next start reads what is really on the disk.
type Store struct {
	wal   *wal.WAL
	meta  *metadb.BoltMetaDB // raft-wal opens it and leaves it open
	files *segments          // the files of wal
	snaps raft.SnapshotStore // without the check for an earlier error
	fatal func(error)
	// Fault is for tests. It runs before each operation, which fails with its error; nil: none.
	Fault func(what string) error

	writing atomic.Pointer[logWrite] // nil: no write of the log is under way

	mu     sync.Mutex
	failed error
}

// Reader gets the contents of a store while Open checks it: the snapshot from which raft will begin, if there is one,
// then each entry after it. They are what the node knew when it stopped. The last entries were perhaps never decided.
type Reader interface {
	// Snapshot closes body.
	Snapshot(m *raft.SnapshotMeta, body io.ReadCloser)
	Entry(l *raft.Log)
}

// Open opens the store in dir, or makes it. It reads the whole store once and fails with a *Damaged if the disk has
// damaged it, so that raft never reads damaged data. to may be nil. fatal is called with the first error of a later
// operation.
func Open(dir string, log hclog.Logger, to Reader, fatal func(error)) (*Store, raft.SnapshotStore, error) {
	if err := completeAnew(dir); err != nil {
		return nil, nil, err
	}
	if err := os.MkdirAll(filepath.Join(dir, "log"), 0o700); err != nil {
		return nil, nil, err
	}
	meta, files := new(metadb.BoltMetaDB), newSegments(filepath.Join(dir, "log"), walfs.New())
	if err := files.finish(meta); err != nil {
		err = fmt.Errorf("complete the last file of the raft log in %s: %w", files.dir, err)
		return nil, nil, errors.Join(err, meta.Close())
	}
	w, err := wal.Open(files.dir, wal.WithLogger(log.Named("wal")), wal.WithSegmentSize(SegmentBytes),
		wal.WithMetaStore(meta), wal.WithSegmentFiler(files))
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("open raft log: %w", err), meta.Close())
	}
	// A killed process may not have made the name of its newest file durable, and raft-wal does so only for files that
	// it makes.
	if err := durable.FlushDir(files.dir); err != nil {
		return nil, nil, errors.Join(err, w.Close(), meta.Close())
	}
	snaps, err := raft.NewFileSnapshotStoreWithLogger(dir, keepSnapshots, log.Named("snapshot"))
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("open raft snapshots: %w", err), w.Close(), meta.Close())
	}
	s := &Store{wal: w, meta: meta, files: files, snaps: snaps, fatal: fatal}
	if injectedFault != nil {
		s.Fault = injectedFault(dir)
	}
	if err := s.forgetOther(snaps); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("compare the raft log with its snapshots: %w", err), s.Close())
	}
	if err := s.inspect(dir, log, to); err != nil {
		return nil, nil, errors.Join(err, s.Close())
	}
	return s, &snapshotStore{snaps, s}, nil
}

// forgetOther empties a log that does not continue the newest snapshot: the node has received the state of another
// history (Recover) and stopped before it emptied the log. Within one history terms never fall, and the log reaches at
// least as far as the snapshots.
func (s *Store) forgetOther(snaps raft.SnapshotStore) error {
	list, err := snaps.List()
	if err != nil || len(list) == 0 {
		return err
	}
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}
	last, err := s.LastIndex()
	if err != nil || last == 0 || last == list[0].Index {
		return err
	}
	if last > list[0].Index {
		var l raft.Log
		if err := s.read(last, &l); err != nil || l.Term >= list[0].Term {
			return nil // inspect reports an entry that cannot be read
		}
	} else if beyond, err := s.unreadable(last); err != nil || beyond > 0 {
		return err // the log did reach that far: inspect reports the damage
	}
	return s.DeleteRange(first, last)
}

// injectedFault returns the Fault for each store that is opened. It is set only in binaries for tests.
var injectedFault func(dir string) func(what string) error

// snapshotStore is raft's snapshot store with the error check of Store.do.
type snapshotStore struct {
	raft.SnapshotStore
	store *Store
}

// Create implements raft.SnapshotStore.
func (s *snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, conf raft.Configuration,
	confIndex uint64, trans raft.Transport) (sink raft.SnapshotSink, err error) {
	err = s.store.do("write snapshot", func() (err error) {
		sink, err = s.SnapshotStore.Create(version, index, term, conf, confIndex, trans)
		return
	})
	if err != nil {
		return nil, err
	}
	return &snapshotSink{sink, s.store}, nil
}

// snapshotSink is a snapshot that is being written; Close makes it durable.
type snapshotSink struct {
	raft.SnapshotSink
	store *Store
}

func (s *snapshotSink) Write(p []byte) (n int, err error) {
	err = s.store.do("write snapshot", func() (err error) { n, err = s.SnapshotSink.Write(p); return })
	return n, err
}

func (s *snapshotSink) Close() error {
	err := s.store.do("write snapshot", s.SnapshotSink.Close)
	if err != nil {
		_ = s.SnapshotSink.Cancel() // remove the unfinished snapshot, if possible
	}
	return err
}

// do runs one operation of the store unless an earlier one failed.
func (s *Store) do(what string, f func() error) error {
	s.mu.Lock()
	failed := s.failed
	s.mu.Unlock()
	if failed != nil {
		return failed
	}
	var err error
	if s.Fault != nil {
		err = s.Fault(what)
	}
	if err == nil {
		err = f()
	}
	if err == nil || errors.Is(err, raft.ErrLogNotFound) || errors.Is(err, wal.ErrClosed) {
		return err
	}
	if errors.Is(err, syscall.ENOSPC) {
		err = fmt.Errorf("%w\n  make room under %s, and start this node again", err, s.files.dir)
	}
	s.mu.Lock()
	first := s.failed == nil
	if first {
		s.failed = fmt.Errorf("raft store: %s: %w", what, err)
	}
	failed = s.failed
	s.mu.Unlock()
	if first {
		s.fatal(failed)
	}
	return failed
}

func (s *Store) FirstIndex() (i uint64, err error) {
	err = s.do("first index", func() (err error) { i, err = s.wal.FirstIndex(); return })
	return i, err
}

func (s *Store) LastIndex() (i uint64, err error) {
	err = s.do("last index", func() (err error) { i, err = s.wal.LastIndex(); return })
	return i, err
}

func (s *Store) GetLog(index uint64, l *raft.Log) error {
	return s.do("read log", func() error { return s.read(index, l) })
}

// read returns an entry as it was stored, or an error.
func (s *Store) read(index uint64, l *raft.Log) (err error) {
	defer func() {
		if p := recover(); p != nil { // see decodeEntry
			err = fmt.Errorf("entry %d of the raft log is unreadable: %v", index, p)
		}
	}()
	if err := s.wal.GetLog(index, l); err != nil {
		return err
	}
	if err := checkEntry(index, l); err != nil {
		return fmt.Errorf("entry %d of the raft log is not what was written: %w", index, err)
	}
	return nil
}

func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *Store) StoreLogs(l []*raft.Log) error {
	list := make([]*raft.Log, len(l))
	for i := range l {
		list[i] = summed(l[i])
	}
	w := &logWrite{time.Now(), make(chan struct{})}
	s.writing.Store(w)
	defer close(w.done)
	defer s.writing.Store(nil)
	return s.do("write log", func() error { return s.wal.StoreLogs(list) })
}

// logWrite is a write of the log. raft makes one at a time.
type logWrite struct {
	began time.Time
	done  chan struct{}
}

// stalledAfter is how long a write of the log may take before the disk counts as hung. Hosts wait 25 s for a decision,
// and an election has to fit into the rest.
const stalledAfter = 10 * time.Second

// Stalled returns nil unless a write of the log hangs. Then it returns a channel that is closed when the write ends.
func (s *Store) Stalled() <-chan struct{} {
	if w := s.writing.Load(); w != nil && time.Since(w.began) >= stalledAfter {
		return w.done
	}
	return nil
}

// DeleteRange implements raft.LogStore. When raft shortens the log after a new snapshot, the entries after the oldest
// snapshot stay: without them that snapshot would be useless when the disk damages a newer one.
func (s *Store) DeleteRange(first, last uint64) error {
	return s.do("truncate log", func() error {
		end, err := s.wal.LastIndex()
		if err != nil {
			return err
		}
		if last < end {
			list, err := s.snaps.List()
			if err != nil {
				return err
			}
			if len(list) > 0 {
				last = min(last, list[len(list)-1].Index)
			}
		}
		return s.wal.DeleteRange(first, last) // does nothing if first is above last
	})
}

func (s *Store) Set(key, val []byte) error {
	return s.do("write vote", func() error { return s.wal.Set(key, val) })
}

func (s *Store) Get(key []byte) (val []byte, err error) {
	err = s.do("read vote", func() (err error) { val, err = s.wal.Get(key); return })
	return val, err
}

// SetUint64 returns no error for the current term, because raft would panic. That is safe: fatal has been called, so
// raft has no connection left over which it could use a term that was not stored. Entries of that term are not stored
// either.
func (s *Store) SetUint64(key []byte, val uint64) error {
	err := s.do("write term", func() error { return s.wal.SetUint64(key, val) })
	if err != nil && string(key) == string(KeyTerm) {
		return nil
	}
	return err
}

func (s *Store) GetUint64(key []byte) (val uint64, err error) {
	err = s.do("read term", func() (err error) { val, err = s.wal.GetUint64(key); return })
	return val, err
}

// IsMonotonic implements raft.MonotonicLogStore: the log takes no gaps, so raft
// empties it before it goes on from a snapshot.
func (s *Store) IsMonotonic() bool { return true }

// Close closes the log and the file with its metadata. raft-wal 0.4 leaves that file open, and its lock would block the
// next Open in this process for ever.
func (s *Store) Close() error { return errors.Join(s.wal.Close(), s.meta.Close()) }
