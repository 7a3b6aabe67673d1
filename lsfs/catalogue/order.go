package catalogue

import "slices"

// cursor is a place in a run. It uses the run's page.
type cursor struct {
	run  *run
	page int
	rest []byte // the records of that page from here on; empty: the run is over
	key  uint64 // of the first of them
}

// Pause is called between two steps of long work. An error ends the work.
type Pause func() error

// pauseEach is the number of records between two pauses. The use of each may take several reads.
const pauseEach = 64

// inOrder calls use for each record of some runs, in the order of the keys. Records with one key come in the order of
// their runs. A record is valid during the call.
func inOrder(runs []*run, pause Pause, use func(record []byte) error) error {
	cursors := make([]cursor, len(runs))
	for i, r := range runs {
		cursors[i] = cursor{run: r, page: -1}
		if err := cursors[i].advance(0); err != nil {
			return err
		}
	}
	for n := 0; len(cursors) > 0; n++ {
		if n%pauseEach == 0 {
			if err := pause(); err != nil {
				return err
			}
		}
		least := 0
		for i := range cursors { // they are few, so a heap would be slower
			if cursors[i].key < cursors[least].key {
				least = i
			}
		}
		c := &cursors[least]
		if err := use(c.rest[:c.run.recordBytes]); err != nil {
			return err
		}
		if err := c.advance(c.run.recordBytes); err != nil {
			return err
		}
		if len(c.rest) == 0 {
			cursors = slices.Delete(cursors, least, least+1)
		}
	}
	return nil
}

// advance skips n bytes, and reads the next page at the end of one.
func (c *cursor) advance(n int) (err error) {
	if c.rest = c.rest[n:]; len(c.rest) == 0 && c.page+1 < len(c.run.index) {
		c.page++
		c.rest, err = c.run.page(c.page)
	}
	if len(c.rest) > 0 {
		c.key = keyOf(c.rest)
	}
	return err
}
