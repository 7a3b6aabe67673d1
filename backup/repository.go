package backup

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/klauspost/compress/zstd"
)

// Part of the format, do not change.
const (
	// marker is the first object of a repository: "TWB", version u8, salt [16], and a sealed text that shows whether a
	// key fits.
	marker      = "repository"
	markerMagic = "TWB\x01"
	saltBytes   = 16
	markerText  = "twinsan backups"

	deletedFolder = "deleted/"
)

// readers is how many objects are read at once.
const readers = 8

var (
	// ErrNoRepository: the store has no backups yet.
	ErrNoRepository = errors.New("there are no backups of twinsan at this target")
	// ErrNoAnswer: Create could not see whether there is a repository, and has written nothing.
	ErrNoAnswer = errors.New("the target cannot be used")
	// ErrExists: Create found a repository.
	ErrExists = errors.New("there are backups at this target already\n  open them with their key " +
		"(--key-file FILE), or choose another folder")
	// ErrKey: the backups were made with another key.
	ErrKey = errors.New("the key does not fit the backups at this target")
	// ErrNoBackup: the backup was deleted, or was never there.
	ErrNoBackup = errors.New("the backup does not exist")
)

// Repository is the backups of many volumes at one target. Its methods may be called at the same time, and by many
// nodes.
type Repository struct {
	store   Store
	secrets *secrets
	decoder *zstd.Decoder
	packs   packs
	tables  *lru[uint32, *packTable]
	texts   *lru[layerText, []byte]
	samples samples
	limits  limits

	mu sync.Mutex
	// heads has the descriptions of the backups in the newest list, gone the IDs of deleted ones. A description never
	// changes, and a deleted backup does not come back.
	heads map[string]*Backup
	gone  map[string]bool
}

type layerText struct{ pack, segment uint32 }

// settleTime is limits.settle of every target. NFS clients keep lists for a minute. Amazon's buckets show at once what
// was written, but some servers that speak S3 show the old version of a replaced object for a while, and nothing tells
// them apart. So buckets get the same time.
var settleTime = 150 * time.Second

// limits are what tests change.
type limits struct {
	// lease is how long a run without a sign of life is waited for.
	lease time.Duration
	// settle is how long a store may take to show everybody what one has written.
	settle time.Duration
	// rewrite is the smallest pack that is rewritten without what nobody needs.
	rewrite int64
	// counted is usagePacks, and prints is printsMax.
	counted, prints int
}

// Create makes a repository at an empty target.
func Create(ctx context.Context, store Store, key Key) (*Repository, error) {
	switch _, err := store.Get(ctx, marker, 0, 1); {
	case err == nil:
		return nil, ErrExists
	case !errors.Is(err, ErrNoObject):
		return nil, fmt.Errorf("%w: %w", ErrNoAnswer, err)
	}
	salt := NewKey()
	b := append([]byte(markerMagic), salt[:saltBytes]...)
	b = newSecrets(key, salt[:saltBytes]).seal(b, []byte(markerText), marker, 0)
	if err := store.Put(ctx, marker, b); err != nil {
		return nil, err
	}
	return Open(ctx, store, key)
}

// Open opens a repository.
func Open(ctx context.Context, store Store, key Key) (*Repository, error) {
	b, err := store.Get(ctx, marker, 0, 4096)
	if errors.Is(err, ErrNoObject) {
		return nil, ErrNoRepository
	}
	if err != nil {
		return nil, err
	}
	if len(b) < len(markerMagic)+saltBytes+sealRoom || string(b[:3]) != markerMagic[:3] {
		return nil, fmt.Errorf("%s: %w", marker, ErrDamaged)
	}
	if b[3] > Version {
		return nil, fmt.Errorf(
			"the backups have format version %d, and this program reads up to %d: use a newer twinsan", b[3], Version)
	}
	rest := b[len(markerMagic):]
	r := &Repository{store: store, secrets: newSecrets(key, rest[:saltBytes]),
		tables: newLRU[uint32, *packTable](4096), texts: newLRU[layerText, []byte](32),
		heads: map[string]*Backup{}, gone: map[string]bool{}}
	r.limits = limits{lease: 10 * time.Minute, settle: settleTime, rewrite: 64 << 10, counted: usagePacks,
		prints: printsMax}
	r.packs.numbers = map[packID]uint32{}
	r.samples.init()
	if text, err := r.secrets.open(rest[saltBytes:], marker, 0); err != nil || string(text) != markerText {
		return nil, ErrKey
	}
	// Only wrong options cause errors.
	if r.decoder, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(workers())); err != nil {
		panic(err)
	}
	return r, nil
}

// Same returns whether two repositories are one, perhaps reached in two ways.
func (r *Repository) Same(other *Repository) bool { return r.secrets.names == other.secrets.names }

// workersMax is how many segments are compressed at once. Each takes about 6 MiB, and a node has other work.
const workersMax = 4

func workers() int { return min(runtime.GOMAXPROCS(0), workersMax) }
