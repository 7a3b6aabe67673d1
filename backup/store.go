package backup

import (
	"context"
	"errors"
	"time"
)

// Store is where the objects of a repository lie: a directory or a bucket. All methods may be called at the same time.
// Names are made of folders, lower-case letters, digits and "-".
type Store interface {
	// Put writes an object whole or not at all, also after a crash, and returns when it is durable. An object of the
	// same name is replaced. After an error the store may still read data: do not change it.
	Put(ctx context.Context, name string, data []byte) error
	// Get reads length bytes from an offset on, fewer where the object ends, and ErrNoObject if there is none.
	Get(ctx context.Context, name string, offset, length int64) ([]byte, error)
	// List calls each for every object in a folder and the folders in it. The folder is empty or ends with "/". The
	// order is open. Only without an error has each seen everything.
	List(ctx context.Context, folder string, each func(Object) error) error
	// Delete removes an object. A missing object is no error.
	Delete(ctx context.Context, name string) error
}

// Object is an entry of a list. Modified is by the clock of the store.
type Object struct {
	Name     string
	Size     int64
	Modified time.Time
}

var (
	// ErrNoObject: the store has no object of this name.
	ErrNoObject = errors.New("the object does not exist")
	// ErrGone: the directory exists, and the repository that was in it does not.
	ErrGone = errors.New("the backups are not in the directory: mount their file system again")
	// ErrSilent: the store did not answer in time.
	ErrSilent = errors.New("no answer from the storage: check its server and the network to it")
)
