package catalogue

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
)

// Catalogue is the catalogue of one pool, in a directory of its own outside of the pool.
type Catalogue struct {
	folder  *folder
	logger  *slog.Logger
	waiting stack // blocks that were added, and not compared yet
	known   stack // one block for each key
	pairs   stack // of a compared block and the known one, until they are dropped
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
		// Waiting blocks and pairs are read once, so joining their runs only bounds the buffers for that.
		waiting: stack{folder: f, kind: "waiting", recordBytes: blockBytes, fan: 16, repeats: true},
		pairs:   stack{folder: f, kind: "pairs", recordBytes: blockBytes, fan: 16, repeats: true},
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
func (c *Catalogue) stacks() []*stack { return []*stack{&c.marks, &c.waiting, &c.pairs, &c.known} }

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
	if err := pushBlocks(&c.waiting, blocks, pause); err != nil {
		return doing("add to", err)
	}
	return doing("store marks in", c.marks.push(pause, func(w *runWriter) (err error) {
		var record [groupBytes]byte
		for i := 0; i < len(marks) && err == nil; i++ {
			err = w.add(appendMarks(record[:0], &marks[i]))
		}
		return err
	}))
}

// Replace makes blocks the known ones of their keys, and adds them. If several have one key, the next Compare pairs the
// others with one of them. It sorts blocks.
func (c *Catalogue) Replace(blocks []Block, pause Pause) error {
	if err := pushBlocks(&c.known, blocks, pause); err != nil {
		return doing("replace blocks in", err)
	}
	return c.Add(blocks, nil, pause)
}

// pairsMost is how many pairs are sorted at once: 16 MiB. Tests change it.
var pairsMost = 1 << 20

// Compare goes through the waiting blocks. The first one with a new key becomes the known block of that key. Each other
// block becomes a pair with the known one. After an error the blocks still wait.
func (c *Catalogue) Compare(pause Pause) error {
	var pairs []Block
	err := c.known.push(pause, func(w *runWriter) error {
		err := inOrder(c.waiting.runs, pause, func(record []byte) (err error) {
			known := w.last()
			if known == nil || keyOf(known) != keyOf(record) {
				known, err = c.known.find(keyOf(record))
			}
			switch {
			case err != nil:
				return err
			case known == nil:
				return w.add(record)
			case refOf(known) == refOf(record):
				return nil
			}
			if pairs = append(pairs, Block{Key(refOf(record)), refOf(known)}); len(pairs) == pairsMost {
				err, pairs = pushBlocks(&c.pairs, pairs, pause), pairs[:0]
			}
			return err
		})
		if err != nil {
			return err
		}
		return pushBlocks(&c.pairs, pairs, pause)
	})
	if err == nil {
		err = c.waiting.clear()
	}
	return doing("compare with", err)
}

// EachPair calls use with the references of each pair, in rising order of ref. A pair may come more than once. use may
// call Add and Replace.
func (c *Catalogue) EachPair(use func(ref, known uint64) error, pause Pause) error {
	return inOrder(c.pairs.runs, pause, func(record []byte) error { return use(keyOf(record), refOf(record)) })
}

// DropPairs forgets all pairs.
func (c *Catalogue) DropPairs() error { return doing("drop the pairs of", c.pairs.clear()) }

// Waiting is the number of blocks that wait for Compare.
func (c *Catalogue) Waiting() int64 { return c.waiting.bytes() / blockBytes }

// Bytes returns the size of the catalogue on disk.
func (c *Catalogue) Bytes() (n int64) {
	for _, s := range c.stacks() {
		n += s.bytes()
	}
	return n
}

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
