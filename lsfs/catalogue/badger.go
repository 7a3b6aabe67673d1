// Package catalogue keeps the fingerprints of all stored blocks on disk, including those that dedup.Index has no room
// for.
//
// Like dedup.Index it is only a hint: entries may be missing or name blocks that are gone, so an answer has to be
// verified. The catalogue may be deleted at any time while no process has it open, and a damaged one is begun anew.
// One goroutine writes it, in large batches; no write of a host waits for that. No other package knows the database
// behind it.
package catalogue

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"

	"github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/dgraph-io/ristretto/v2/z"
	"golang.org/x/sys/unix"

	"github.com/twinsan/twinsan/dedup"
)

// Block is a fingerprint and the reference of a stored block that has it.
type Block struct {
	Fingerprint dedup.Fingerprint
	Ref         uint64
}

// Badger is a catalogue in a database (Badger) in a directory of its own, outside of the pool.
//
// Keys and values, in this order of the database:
//
//	"f" first 16 bytes of the fingerprint   reference u64
//	"i"                                     pool [16]
//	"p" group u64, big endian               MarksPerGroup x Mark
//
// Integers in values are little endian. Badger's checksums cover both.
type Badger struct {
	dir  string
	pool [16]byte
	db   *badger.DB
	lock *os.File
}

// dirName is a directory inside the one that the operator names: it is removed if it cannot be read. The number is the
// version of keys and values.
const dirName = "fingerprints-1"

const (
	fingerprintKey = 'f'
	poolKey        = 'i'
	markKey        = 'p'
)

// The memory of the database is bounded to some 90 MiB while it is open: for tables of entries that are not written
// yet, and for caches of blocks and of the indices and filters of tables. Badger's defaults take 0.9 GiB. Without a
// cache for them, filters take another byte and a half per entry.
const (
	memTableBytes   = 16 << 20
	blockCacheBytes = 8 << 20
	indexCacheBytes = 16 << 20
)

// freeLeast is the free space that the file system must have before anything is written. The database maps its log
// into memory, and a write to a page for which the disk has no room kills the process.
const freeLeast = 512 << 20

// errCatalogueRoom says that the file system is too full to write the catalogue.
var errCatalogueRoom = errors.New("less than 512 MiB free for the fingerprint catalogue")

// Open opens the catalogue of a pool in a directory, which it creates if needed. It empties a catalogue that is
// damaged or belongs to another pool. Only one process can have a catalogue open. The caller closes it.
func Open(dir string, pool [16]byte, logger *slog.Logger) (*Badger, error) {
	dir = filepath.Join(dir, dirName)
	fail := func(err error) (*Badger, error) {
		return nil, fmt.Errorf("fingerprint catalogue %s: %w", dir, err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fail(err)
	}
	c := &Badger{dir: dir}
	if err := c.room(); err != nil {
		return fail(err)
	}
	// With a lock of our own, every later error means damage and not another process.
	lock, err := os.OpenFile(dir+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return fail(err)
	}
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		_ = lock.Close()
		return fail(fmt.Errorf("another process has it open: %w", err))
	}
	c.lock = lock
	unclean, err := c.begin()
	if err == nil {
		err = verifyTables(dir, unclean > 0)
	}
	if err == nil && unclean < uncleanMost {
		c.db, err = openBadger(dir, logger)
	}
	if err != nil || c.db == nil {
		logger.Warn("fingerprint catalogue is damaged and is made anew", "path", dir, "err", err)
		if err = os.RemoveAll(dir); err == nil {
			if err = os.MkdirAll(dir, 0o700); err == nil {
				c.db, err = openBadger(dir, logger)
			}
		}
	}
	if err == nil {
		if err = c.adopt(pool); err != nil {
			err = errors.Join(err, c.db.Close())
		}
	}
	if err != nil {
		_ = lock.Close()
		return fail(err)
	}
	return c, nil
}

// uncleanMost is how many times in a row the process may end without closing the catalogue. After that the catalogue
// itself is suspected of ending the process, and is made anew.
const uncleanMost = 3

// begin records, in a file beside the catalogue, that the catalogue is open. It returns how many times in a row it was
// opened before without being closed.
func (c *Badger) begin() (unclean int, err error) {
	b, err := os.ReadFile(c.dir + ".open")
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return 0, err
	}
	if err == nil {
		if unclean, err = strconv.Atoi(strings.TrimSpace(string(b))); err != nil {
			unclean = 1
		}
	}
	return unclean, os.WriteFile(c.dir+".open", fmt.Appendln(nil, unclean%uncleanMost+1), 0o600)
}

// verifyTables verifies all tables before the database opens them. The database panics over a damaged table, on a
// goroutine of its own, which would end the process. With blocks set, verifyTables reads all blocks; otherwise it reads
// only the parts that the database reads when it opens a table. Later the database verifies each block that it reads.
func verifyTables(dir string, blocks bool) error {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	paths, err := filepath.Glob(filepath.Join(dir, "*.sst"))
	if err != nil {
		return err
	}
	for _, path := range paths {
		if err := verifyTable(path, blocks); err != nil {
			return fmt.Errorf("table %s: %w", filepath.Base(path), err)
		}
	}
	return nil
}

func verifyTable(path string, blocks bool) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = errors.New("damaged")
		}
	}()
	m, err := z.OpenMmapFile(path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer m.Close(-1)
	t, err := table.OpenTable(m, table.Options{BlockSize: 4096, Compression: options.None})
	if err == nil && blocks {
		err = t.VerifyChecksum()
	}
	return err
}

func openBadger(dir string, logger *slog.Logger) (*badger.DB, error) {
	o := badger.DefaultOptions(dir).WithLogger(badgerLog{logger}).WithMetricsEnabled(false).
		WithMemTableSize(memTableBytes).WithNumMemtables(2).WithBlockCacheSize(blockCacheBytes).WithIndexCacheSize(
		indexCacheBytes).
		WithValueLogFileSize(16 << 20).WithNumVersionsToKeep(1).WithDetectConflicts(false).WithCompression(
		options.None).
		WithChecksumVerificationMode(options.OnBlockRead).WithNumCompactors(2).WithNumGoroutines(2)
	return badger.Open(o)
}

// badgerLog passes on errors and warnings of the database, and drops the rest.
type badgerLog struct{ to *slog.Logger }

func (l badgerLog) Errorf(text string, args ...any) {
	l.to.Warn("fingerprint catalogue", "err", strings.TrimSpace(fmt.Sprintf(text, args...)))
}

func (l badgerLog) Warningf(text string, args ...any) { l.Errorf(text, args...) }
func (badgerLog) Infof(string, ...any)                {}
func (badgerLog) Debugf(string, ...any)               {}

// adopt empties a catalogue of another pool.
func (c *Badger) adopt(pool [16]byte) error {
	var was []byte
	err := c.db.View(func(txn *badger.Txn) error {
		item, err := txn.Get([]byte{poolKey})
		if err != nil {
			return err
		}
		was, err = item.ValueCopy(nil)
		return err
	})
	if err != nil && !errors.Is(err, badger.ErrKeyNotFound) {
		return err
	}
	c.pool = pool
	if string(was) == string(pool[:]) {
		return nil
	}
	return c.Reset()
}

// room returns an error if there is no room to write.
func (c *Badger) room() error {
	var st unix.Statfs_t
	if err := unix.Statfs(c.dir, &st); err != nil {
		return err
	}
	if int64(st.Bavail)*st.Bsize < freeLeast {
		return errCatalogueRoom
	}
	return nil
}

// Reset empties the catalogue.
func (c *Badger) Reset() error {
	if err := c.db.DropAll(); err != nil {
		return fmt.Errorf("empty the fingerprint catalogue: %w", err)
	}
	return c.db.Update(func(txn *badger.Txn) error { return txn.Set([]byte{poolKey}, c.pool[:]) })
}

// entryKey is the key of a fingerprint. Half of the fingerprint is enough to tell blocks apart, and users of an answer
// compare all of it.
func entryKey(fp *dedup.Fingerprint) []byte { return append([]byte{fingerprintKey}, fp[:16]...) }

// Lookup calls f for each entry of list, in order, with the reference that the catalogue has for its fingerprint. It
// is fastest if list is sorted by fingerprint. f must not call the catalogue.
func (c *Badger) Lookup(list []Block, f func(i int, ref uint64, found bool)) error {
	txn := c.db.NewTransaction(false)
	defer txn.Discard()
	for i := range list {
		item, err := txn.Get(entryKey(&list[i].Fingerprint))
		if errors.Is(err, badger.ErrKeyNotFound) {
			f(i, 0, false)
			continue
		}
		if err != nil {
			return fmt.Errorf("look up a fingerprint: %w", err)
		}
		ref, ok := uint64(0), false
		err = item.Value(func(v []byte) error {
			if ok = len(v) == 8; ok {
				ref = binary.LittleEndian.Uint64(v)
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("look up a fingerprint: %w", err)
		}
		f(i, ref, ok)
	}
	return nil
}

// Put stores entries. On return they survive a power cut. The error is errCatalogueRoom if the file system is too
// full.
func (c *Badger) Put(list []Block) error {
	if len(list) == 0 {
		return nil
	}
	if err := c.room(); err != nil {
		return err
	}
	b := c.db.NewWriteBatch()
	defer b.Cancel()
	for i := range list {
		if err := b.Set(entryKey(&list[i].Fingerprint),
			binary.LittleEndian.AppendUint64(nil, list[i].Ref)); err != nil {
			return fmt.Errorf("remember fingerprints: %w", err)
		}
	}
	if err := b.Flush(); err != nil {
		return fmt.Errorf("remember fingerprints: %w", err)
	}
	return c.db.Sync()
}

func groupKey(group uint64) []byte { return binary.BigEndian.AppendUint64([]byte{markKey}, group) }

// Marks fills dst with the marks of a group of pages, zero where there is none.
func (c *Badger) Marks(group uint64, dst *[MarksPerGroup]Mark) error {
	clear(dst[:])
	err := c.db.View(func(txn *badger.Txn) error {
		item, err := txn.Get(groupKey(group))
		if errors.Is(err, badger.ErrKeyNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		return item.Value(func(v []byte) error {
			*dst = parseMarks(v)
			return nil
		})
	})
	if err != nil {
		return fmt.Errorf("marks of the fingerprint catalogue: %w", err)
	}
	return nil
}

// PutMarks sets marks. The caller must first have stored the entries that a mark stands for.
func (c *Badger) PutMarks(list []GroupMarks) error {
	if len(list) == 0 {
		return nil
	}
	if err := c.room(); err != nil {
		return err
	}
	b := c.db.NewWriteBatch()
	defer b.Cancel()
	for i := range list {
		if err := b.Set(groupKey(list[i].Group), encodeMarks(&list[i].Marks)); err != nil {
			return fmt.Errorf("marks of the fingerprint catalogue: %w", err)
		}
	}
	if err := b.Flush(); err != nil {
		return fmt.Errorf("marks of the fingerprint catalogue: %w", err)
	}
	return nil
}

// Bytes returns the size of the catalogue on disk, without its logs of at most 64 MiB.
func (c *Badger) Bytes() (n int64) {
	for _, t := range c.db.Tables() {
		n += int64(t.OnDiskSize)
	}
	return n
}

// Close ends the use of the catalogue. No other call may be running or follow.
func (c *Badger) Close() error {
	err := c.db.Close()
	if err == nil {
		err = os.Remove(c.dir + ".open")
	}
	_ = c.lock.Close()
	if err != nil {
		return fmt.Errorf("close the fingerprint catalogue: %w", err)
	}
	return nil
}
