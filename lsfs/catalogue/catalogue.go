package catalogue

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/twinsan/twinsan/dedup"
)

// Key is the beginning of a fingerprint. Two of the blocks of 16 TiB may have the same key and different contents. That
// costs at most the merging of their duplicates.
type Key uint64

// KeyOf returns the key of a fingerprint.
func KeyOf(fp *dedup.Fingerprint) Key { return Key(binary.LittleEndian.Uint64(fp[:])) }

// Block is the key of a stored block and its reference, which is not 0. Its record has both as u64.
type Block struct {
	Key Key
	Ref uint64
}

const blockBytes = 16

func byKey(a, b Block) int {
	if a.Key != b.Key {
		return cmp.Compare(a.Key, b.Key)
	}
	return cmp.Compare(a.Ref, b.Ref)
}

// Pause is called between two steps of long work. An error ends the work.
type Pause func() error

// Catalogue is the catalogue of one pool, in a directory of its own outside of the pool.
type Catalogue struct {
	folder  *folder
	logger  *slog.Logger
	waiting stack // blocks that were added, and not compared yet
	known   stack // one block for each key
	marks   stack // by group
}

// Open opens the catalogue of a pool in a directory, which it creates if needed. It empties a catalogue that is
// damaged or belongs to another pool. Only one process can have a catalogue open. The caller closes it.
func Open(dir string, pool [16]byte, logger *slog.Logger) (*Catalogue, error) {
	f, err := openFolder(dir, pool)
	if err != nil {
		return nil, fmt.Errorf("fingerprint catalogue %s: %w", dir, err)
	}
	c := &Catalogue{folder: f, logger: logger,
		// Waiting blocks are read once, so joining their runs only bounds the buffers for that.
		waiting: stack{folder: f, kind: "waiting", recordBytes: blockBytes, fan: 16, repeats: true},
		known:   stack{folder: f, kind: "known", recordBytes: blockBytes, fan: 4},
		marks:   stack{folder: f, kind: "marks", recordBytes: groupBytes, fan: 4},
	}
	for _, s := range c.stacks() {
		err = cmp.Or(err, s.open())
	}
	if f.damage != nil {
		err = c.discard()
	}
	if err = cmp.Or(err, f.room(0)); err != nil {
		return nil, errors.Join(fmt.Errorf("fingerprint catalogue %s: %w", dir, err), c.Close())
	}
	return c, nil
}

// stacks has the marks first: without them all blocks are added again.
func (c *Catalogue) stacks() []*stack { return []*stack{&c.marks, &c.waiting, &c.known} }

// Marks fills dst with the marks of a group of pages, zero where there is none. Groups in rising order share their
// reads.
func (c *Catalogue) Marks(group uint64, dst *[MarksPerGroup]Mark) error {
	clear(dst[:])
	record, err := c.marks.find(group)
	if record != nil {
		parseMarks(dst, record)
	}
	return doing("read marks of", err)
}

// Add stores blocks for the next Compare, and the marks of the pages that they are from, in rising order of their
// groups. It sorts blocks. On return both survive a power cut.
func (c *Catalogue) Add(blocks []Block, marks []GroupMarks, pause Pause) error {
	slices.SortFunc(blocks, byKey)
	var record [groupBytes]byte
	err := c.waiting.push(pause, func(w *runWriter) (err error) {
		for i := 0; i < len(blocks) && err == nil; i++ {
			binary.LittleEndian.PutUint64(record[:], uint64(blocks[i].Key))
			binary.LittleEndian.PutUint64(record[keyBytes:], blocks[i].Ref)
			err = w.add(record[:blockBytes])
		}
		return err
	})
	if err != nil {
		return doing("add to", err)
	}
	return doing("store marks in", c.marks.push(pause, func(w *runWriter) (err error) {
		for i := 0; i < len(marks) && err == nil; i++ {
			err = w.add(appendMarks(record[:0], &marks[i]))
		}
		return err
	}))
}

// Judge decides about waiting blocks for which the catalogue knows another block.
type Judge interface {
	// Replaces says whether b becomes the known block of its key, in place of the one with the reference known. Blocks
	// with one key come in the order of the calls of Add, so that equal runs of blocks get the same answers.
	Replaces(known uint64, b Block) (bool, error)
	// Finish is called after the last block.
	Finish() error
}

// Compare makes each waiting block the known one of its key, unless the judge prefers another. The judge may call Add:
// those blocks wait for the next Compare. After an error all blocks still wait.
func (c *Catalogue) Compare(judge Judge, pause Pause) error {
	compared := c.waiting
	c.waiting.runs = nil
	err := c.known.push(pause, func(w *runWriter) error {
		err := inOrder(compared.runs, pause, func(record []byte) error { return c.compare(record, w, judge) })
		if err != nil {
			return err
		}
		return judge.Finish()
	})
	if err != nil {
		c.waiting.runs = append(compared.runs, c.waiting.runs...)
	} else {
		err = remove(compared.runs)
	}
	return doing("compare with", err)
}

// compare adds the record of a waiting block to w, if that becomes the known block of its key.
func (c *Catalogue) compare(record []byte, w *runWriter, judge Judge) (err error) {
	known := w.last()
	if known == nil || keyOf(known) != keyOf(record) {
		if known, err = c.known.find(keyOf(record)); err != nil {
			return err
		}
	}
	replaces := known == nil
	if !replaces && refOf(known) != refOf(record) {
		replaces, err = judge.Replaces(refOf(known), Block{Key(keyOf(record)), refOf(record)})
	}
	if err != nil || !replaces {
		return err
	}
	return w.add(record)
}

func refOf(record []byte) uint64 { return binary.LittleEndian.Uint64(record[keyBytes:]) }

// Waiting is the number of blocks that wait for Compare.
func (c *Catalogue) Waiting() int64 { return c.waiting.bytes() / blockBytes }

// Bytes returns the size of the catalogue on disk.
func (c *Catalogue) Bytes() int64 { return c.waiting.bytes() + c.known.bytes() + c.marks.bytes() }

// Reset empties the catalogue.
func (c *Catalogue) Reset() error {
	for _, s := range c.stacks() {
		if err := s.clear(); err != nil {
			return doing("empty", err)
		}
	}
	return nil
}

// discard empties a catalogue in which damage was found.
func (c *Catalogue) discard() error {
	c.logger.Warn("fingerprint catalogue is made anew", "path", c.folder.path, "err", c.folder.damage)
	c.folder.damage = nil
	return c.Reset()
}

// Close ends the use of the catalogue, and empties it if a call has found damage. No other call may be running or
// follow.
func (c *Catalogue) Close() (err error) {
	if c.folder.damage != nil {
		err = c.discard()
	}
	for _, s := range c.stacks() {
		s.close()
	}
	return errors.Join(err, c.folder.close())
}

// doing wraps an error, unless it is nil.
func doing(what string, err error) error {
	if err != nil {
		return fmt.Errorf("%s the fingerprint catalogue: %w", what, err)
	}
	return nil
}
