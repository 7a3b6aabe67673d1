package catalogue

import (
	"errors"
	"os"
)

// stack is the runs of one kind, the oldest first.
type stack struct {
	folder      *folder
	kind        string
	recordBytes int
	// repeats: a key may have several records. Else the record in a newer run replaces the one in an older run.
	repeats bool
	// fan is how many runs of one size are joined. With more, a record is written less often, and a search looks at
	// more runs.
	fan int64

	runs []*run
}

// open opens the runs in the folder.
func (s *stack) open() error {
	paths, err := s.folder.list(s.kind)
	for i := 0; i < len(paths) && err == nil; i++ {
		var r *run
		if r, err = openRun(s.folder, paths[i], s.recordBytes); err == nil {
			s.runs = append(s.runs, r)
		}
	}
	return err
}

// find returns the newest record with a key, or nil. It is valid until the next call.
func (s *stack) find(key uint64) (record []byte, err error) {
	for i := len(s.runs) - 1; i >= 0 && record == nil && err == nil; i-- {
		record, err = s.runs[i].find(key)
	}
	return record, err
}

// push adds a run with the records that fill gives, if it gives any. Then it joins runs.
func (s *stack) push(pause Pause, fill func(*runWriter) error) error {
	r, err := s.write(s.folder.newPath(s.kind), fill)
	if r == nil {
		return err
	}
	s.runs = append(s.runs, r)
	from := s.joinable()
	if from == len(s.runs)-1 {
		return nil
	}
	// The result takes the place of the newest run. After a crash older ones may stay beside it, which does no harm.
	joined, err := s.write(r.path, func(w *runWriter) error { return inOrder(s.runs[from:], pause, w.add) })
	if err != nil {
		return err
	}
	r.close()
	for _, older := range s.runs[from : len(s.runs)-1] {
		older.close()
		err = errors.Join(err, os.Remove(older.path))
	}
	s.runs = append(s.runs[:from], joined)
	return err
}

// joinable returns the oldest run that should be joined with all newer ones: these have fan-1 times its size, and the
// file system has room for the result. So the number of runs grows with the logarithm of their size (BOUNDED).
func (s *stack) joinable() (from int) {
	from = len(s.runs) - 1
	newer := int64(0)
	for i := from; i >= 0; i-- {
		size := s.runs[i].bytes()
		if (s.fan-1)*size <= newer && s.folder.room(newer+size) == nil {
			from = i
		}
		newer += size
	}
	return from
}

// write stores a run. It returns nil if fill gives no record.
func (s *stack) write(path string, fill func(*runWriter) error) (*run, error) {
	w := &runWriter{folder: s.folder, path: path, recordBytes: s.recordBytes, repeats: s.repeats}
	defer w.discard()
	if err := fill(w); err != nil || w.last() == nil {
		return nil, err
	}
	if err := w.commit(); err != nil {
		return nil, err
	}
	return openRun(s.folder, path, s.recordBytes)
}

// bytes is the length of all records.
func (s *stack) bytes() (n int64) {
	for _, r := range s.runs {
		n += r.bytes()
	}
	return n
}

// clear removes all runs durably, also those that could not be opened.
func (s *stack) clear() error {
	s.close()
	return s.folder.removeAll(s.kind)
}

func (s *stack) close() {
	for _, r := range s.runs {
		r.close()
	}
	s.runs = nil
}
