package objects

import (
	"context"

	"golang.org/x/sync/errgroup"
)

const (
	// objectBytes is where an object ends. A resumed export sends less than this again for each object that
	// was on its way.
	objectBytes = 16 << 20
	// objectMax is the most that a reader takes for one.
	objectMax = 64 << 20
	// sending is how many objects are on their way at once. With the one that fills they take 80 MiB.
	sending = 4
)

// Writer sends a stream. It is used by one goroutine.
type Writer struct {
	ctx    context.Context // ends with the first object that cannot be sent
	folder *Folder
	number int
	buf    []byte
	free   chan []byte
	group  *errgroup.Group
	told   bool // Write has returned the error
}

// Writer returns a Writer that sends objects from a number on, the first being 1. The context ends its work.
func (f *Folder) Writer(ctx context.Context) *Writer {
	w := &Writer{folder: f, number: 1, free: make(chan []byte, sending+1)}
	w.group, w.ctx = errgroup.WithContext(ctx)
	w.group.SetLimit(sending)
	return w
}

// Begin sets the number of the first object. Nothing has been written yet.
func (w *Writer) Begin(number int) { w.number = number }

// Write takes whole frames. It waits while enough objects are on their way.
func (w *Writer) Write(frames []byte) (int, error) {
	if len(w.buf) > 0 && len(w.buf)+len(frames) > w.folder.full {
		w.send()
	}
	if w.told = w.ctx.Err() != nil; w.told {
		return 0, context.Cause(w.ctx)
	}
	w.buf = append(w.buf, frames...)
	return len(frames), nil
}

func (w *Writer) send() {
	data, name := w.buf, w.folder.name(w.number)
	w.number++
	w.group.Go(func() error {
		err := w.folder.store.Put(w.ctx, name, data)
		if err == nil { // else the store may still read it
			w.free <- data[:0]
		}
		return err
	})
	select {
	case w.buf = <-w.free:
	default:
		w.buf = nil
	}
}

// Close sends the rest, and returns when everything is in the bucket. It does not repeat an error of Write.
func (w *Writer) Close() error {
	if len(w.buf) > 0 && !w.told {
		w.send()
	}
	w.buf = nil
	if err := w.group.Wait(); !w.told {
		return err
	}
	return nil
}
