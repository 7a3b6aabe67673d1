package objects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"sort"
	"strings"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/stream"
)

// ErrNothing: there is neither an object nor a stream at this place.
var ErrNothing = errors.New("the bucket has nothing there")

// Folder is the place of one stream in a bucket. It is used by one goroutine.
type Folder struct {
	store backup.Store
	key   string
	// objects are those of the stream, in order; more are the numbers of objects behind a gap, which an interrupted
	// export has left.
	objects []object
	more    []int
	// single: there is no folder, and one object of this name.
	single bool
	// full is the size at which an object ends. Tests change it.
	full int
}

type object struct {
	name string
	size int64
}

// Open finds out what is at a place. key is a path without a slash at its ends.
func Open(ctx context.Context, store backup.Store, key string) (*Folder, error) {
	if key == "" || key == "." || path.Clean("/"+key) != "/"+key {
		return nil, fmt.Errorf("%q is no place for a volume in a bucket: want something like exports/friday", key)
	}
	f := &Folder{store: store, key: key, full: objectBytes}
	sizes := map[int]int64{}
	err := store.List(ctx, key+"/", func(o backup.Object) error {
		var n int
		if _, err := fmt.Sscanf(strings.TrimPrefix(o.Name, key+"/"), "%d", &n); err == nil && o.Name == f.name(n) {
			sizes[n] = o.Size
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for n := 1; ; n++ {
		size, ok := sizes[n]
		if !ok {
			break
		}
		f.objects = append(f.objects, object{f.name(n), size})
		delete(sizes, n)
	}
	for n := range sizes {
		f.more = append(f.more, n)
	}
	if len(f.objects)+len(f.more) > 0 {
		return f, nil
	}
	_, err = store.Get(ctx, key, 0, 1)
	if errors.Is(err, backup.ErrNoObject) {
		return f, nil
	}
	f.single = err == nil
	return f, err
}

// name returns the name of an object, from 1 on. Part of the format, do not change.
func (f *Folder) name(number int) string { return fmt.Sprintf("%s/%08d", f.key, number) }

// Single returns true if a single object has the name that the folder would get.
func (f *Folder) Single() bool { return f.single }

// Keep deletes all objects but the first ones, the newest first: the rest is still usable after an interruption.
func (f *Folder) Keep(ctx context.Context, first int) error {
	sort.Sort(sort.Reverse(sort.IntSlice(f.more)))
	for ; len(f.more) > 0; f.more = f.more[1:] {
		if err := f.store.Delete(ctx, f.name(f.more[0])); err != nil {
			return err
		}
	}
	for n := len(f.objects); n > first; n-- {
		if err := f.store.Delete(ctx, f.name(n)); err != nil {
			return err
		}
		f.objects = f.objects[:n-1]
	}
	return nil
}

// Remove deletes the whole stream, with what was written since Open.
func (f *Folder) Remove(ctx context.Context) error {
	now, err := Open(ctx, f.store, f.key)
	if err != nil {
		return err
	}
	return now.Keep(ctx, 0)
}

// Interrupted is a stream that can go on.
type Interrupted struct {
	// Out goes on behind the objects that stay; nil: there is no stream yet.
	Out   *stream.Writer
	Head  stream.Head
	Next  uint64 // where the content goes on
	Keep  int    // objects that stay
	Whole bool   // nothing is missing
}

// Resume finds out where an interrupted export goes on. It writes nothing.
func (f *Folder) Resume(ctx context.Context, w io.Writer) (x Interrupted, err error) {
	if len(f.objects) == 0 {
		return x, nil // objects behind a gap are of no use without the beginning
	}
	first, err := f.Reader(ctx)
	if err != nil {
		return x, err
	}
	x.Head = first.Head
	first.Close()
	// Usually the newest object is whole. A damaged one is written again.
	for x.Keep = len(f.objects); x.Keep > 0; x.Keep-- {
		o := f.objects[x.Keep-1]
		if objectMax < o.size {
			return x, stream.ErrDamaged
		}
		in, err := f.one(ctx, x.Head, x.Keep)
		if err != nil {
			return x, err
		}
		var kept int64
		x.Out, kept, x.Next, x.Whole, err = in.Resume(w)
		in.Close()
		if err != nil || x.Whole || kept == o.size {
			return x, err
		}
	}
	return x, stream.ErrDamaged
}

// one reads one object of the stream.
func (f *Folder) one(ctx context.Context, h stream.Head, number int) (*Reader, error) {
	list := f.objects[number-1 : number]
	if number == 1 {
		return f.begin(ctx, list)
	}
	return f.behind(ctx, h, f.objects[number-2], list)
}
