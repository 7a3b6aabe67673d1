package catalogue

import (
	"encoding/binary"
	"errors"
	"os"

	"github.com/twinsan/twinsan/dedup"
)

// flushPages is how many pages are written between two flushes: 8 MiB. The log of raft is on the same disk, and its
// flushes may have to wait for them.
const flushPages = 128

// runWriter writes a run under a temporary name. Its user calls discard in the end.
type runWriter struct {
	folder      *folder
	path        string
	recordBytes int
	repeats     bool // see stack

	file    *os.File // nil until the first page is written
	page    []byte   // not written yet; it has the last record
	index   []byte
	records uint64
}

// last returns the record that was added last, or nil.
func (w *runWriter) last() []byte {
	if len(w.page) == 0 {
		return nil
	}
	return w.page[len(w.page)-w.recordBytes:]
}

// add appends a record, whose key is not below that of the last one. Unless keys may repeat, it replaces a last record
// with the same key.
func (w *runWriter) add(record []byte) error {
	if last := w.last(); last != nil && !w.repeats && keyOf(last) == keyOf(record) {
		copy(last, record)
		return nil
	}
	if pageMost < len(w.page)+len(record) {
		if err := w.writePage(); err != nil {
			return err
		}
	}
	w.page = append(w.page, record...)
	w.records++
	return nil
}

func (w *runWriter) writePage() (err error) {
	if len(w.index)/entryBytes%flushPages == 0 {
		if err := w.folder.room(0); err != nil {
			return err
		}
		if w.file == nil {
			w.file, err = os.OpenFile(w.path+unfinished, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		} else {
			err = w.file.Sync()
		}
	}
	if err == nil {
		_, err = w.file.Write(w.page)
	}
	if err != nil {
		return err
	}
	le := binary.LittleEndian
	w.index, w.page = le.AppendUint32(le.AppendUint64(w.index, keyOf(w.page)), dedup.Sum(w.page)), w.page[:0]
	return nil
}

// commit completes the run, and gives it its name durably. It needs a record.
func (w *runWriter) commit() error {
	if err := w.writePage(); err != nil {
		return err
	}
	end := append(binary.LittleEndian.AppendUint64(w.index, w.records), w.folder.pool[:]...)
	_, err := w.file.Write(binary.LittleEndian.AppendUint32(end, dedup.Sum(end)))
	if err = errors.Join(err, w.file.Sync()); err != nil {
		return err
	}
	if err := os.Rename(w.file.Name(), w.path); err != nil {
		return err
	}
	return w.folder.flush()
}

// discard closes the file, and removes it unless it has got its name.
func (w *runWriter) discard() {
	if w.file != nil {
		_ = w.file.Close()           // commit has flushed it
		_ = os.Remove(w.file.Name()) // the next Open tries again
	}
}
