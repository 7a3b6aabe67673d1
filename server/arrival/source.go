package arrival

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/replication"
)

const (
	// patience is how long a host waits for content. Most give a command up after 30 s, and then reset the session.
	patience = 20 * time.Second
	// outage is how long a host waits while content could not be read for as long as patience: the commands of hosts
	// that wait hold up others.
	outage = 2 * time.Second
	// pause is between two attempts to read from the backup.
	pause = 500 * time.Millisecond
	// look is how often a waiting request checks whether its host has given it up.
	look = 100 * time.Millisecond
	// fetches is how many chunks are brought at once for hosts.
	fetches = 8
	// ahead is how many further chunks are brought when hosts read one after another.
	ahead = 4
)

// wait is a request of a host that waits for content.
type wait struct {
	begun time.Time
	given *atomic.Bool // the host has given the request up; nil: it never does
	lost  bool         // the target has lost a part of the content that the request needs
	store bool         // the volume must have the content, because the request changes a part of it
	// full are chunks, by their numbers, that were read from the backup and found no room in the pool.
	full map[uint64][]byte
}

// fill puts the chunks of full where dst, which is what the volume has at offset, has marks. It returns whether no mark
// is left.
func (w *wait) fill(m *Mark, offset uint64, dst []byte) bool {
	if len(w.full) == 0 {
		return false
	}
	for _, p := range m.pieces(offset, dst, true) {
		for at := p.start; at < p.end; {
			place := offset + uint64(at)
			n := min(p.end-at, int(chunk-place%chunk))
			if from := w.full[place/chunk]; from != nil {
				copy(dst[at:at+n], from[place%chunk:])
			}
			at += n
		}
	}
	return !m.in(offset, dst)
}

// source brings content for hosts, before the rest of it comes by itself.
type source struct {
	filler *Filler
	size   func() uint64
	node   Node
	open   func(context.Context) (Content, error)
	tell   func(error)
	slots  chan struct{} // BOUNDED: one for each fetch that runs

	mu      sync.Mutex
	content Content           // nil: not open
	coming  map[uint64]*fetch // by the number of the chunk
	last    uint64            // the last chunk that a host has asked for
	since   time.Time         // content cannot be read since then; zero: it can
	told    bool              // that it cannot
}

// fetch is a chunk that is being brought.
type fetch struct {
	number uint64
	done   chan struct{}
	// These are set before done is closed.
	err  error
	lost bool // a part of the chunk is lost at the target
	// data is the chunk if the pool has no room for it, with marks where it is lost.
	data []byte
}

func newSource(f *Filler, size func() uint64, n Node, open func(context.Context) (Content, error),
	tell func(error)) *source {
	return &source{filler: f, size: size, node: n, open: open, tell: tell, slots: make(chan struct{}, fetches),
		coming: map[uint64]*fetch{}}
}

// await brings the chunks with missing pieces of a range at offset, and returns when they may have come: the caller
// looks again. It returns an error when the host should not wait any longer, with the first block that is missing.
func (s *source) await(w *wait, offset uint64, missing []piece) (bad uint64, err error) {
	bad = (offset + uint64(missing[0].start)) &^ (blockBytes - 1)
	if w.lost {
		return bad, replication.ErrMedium
	}
	if w.full == nil {
		w.full = map[uint64][]byte{}
	}
	var list []*fetch
	for _, p := range missing {
		first, last := (offset+uint64(p.start))/chunk, (offset+uint64(p.end)-1)/chunk
		for c := first; c <= last; c++ {
			list = append(list, s.bring(c, true))
		}
	}
	failed := false
	for _, f := range list {
		if err := s.until(w, f); err != nil {
			return bad, err
		}
		full := f.data != nil
		if full && w.store {
			return bad, f.err
		}
		if full {
			w.full[f.number] = f.data // hosts can read it all the same
		}
		failed, w.lost = failed || f.err != nil && !full, w.lost || f.lost
	}
	if failed {
		return bad, s.until(w, &fetch{done: s.after(pause)})
	}
	return bad, nil
}

func (s *source) after(d time.Duration) chan struct{} {
	c := make(chan struct{})
	time.AfterFunc(d, func() { close(c) })
	return c
}

// until waits for a fetch, as long as the host does.
func (s *source) until(w *wait, f *fetch) error {
	tick := time.NewTicker(look)
	defer tick.Stop()
	for {
		select {
		case <-f.done:
			return nil
		case <-s.node.Ctx.Done():
			return replication.ErrUnavailable // another node may have it
		case <-tick.C:
		}
		switch {
		case w.given != nil && w.given.Load():
			return replication.ErrBusy
		case time.Since(w.begun) > s.limit():
			return replication.ErrMedium
		}
	}
}

// limit is how long a host waits now.
func (s *source) limit() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.since.IsZero() && time.Since(s.since) > patience {
		return outage
	}
	return patience
}

// bring begins to fetch a chunk, unless that is under way. asked: a host waits for the chunk. Then the next chunk is
// fetched as well, or several ones if hosts seem to read in order. Hosts that read in order do not ask for chunks that
// were fetched ahead.
func (s *source) bring(number uint64, asked bool) *fetch {
	s.mu.Lock()
	f := s.coming[number]
	begun := f == nil
	if begun {
		f = &fetch{number: number, done: make(chan struct{})}
		s.coming[number] = f
	}
	more := uint64(0)
	if asked && s.last != number {
		if more = 1; s.last < number && number <= s.last+ahead+1 {
			more = ahead
		}
		s.last = number
	}
	s.mu.Unlock()
	if begun {
		s.node.Group.Go(func() { s.fetch(number, f, asked) })
	}
	for next := number + 1; next <= number+more && next*chunk < s.size(); next++ {
		s.bring(next, false)
	}
	return f
}

// fetch brings a chunk. A chunk that nobody has asked for may have come already.
func (s *source) fetch(number uint64, f *fetch, asked bool) {
	ctx, cancel := context.WithTimeout(s.node.Ctx, patience)
	defer cancel()
	select {
	case s.slots <- struct{}{}:
		f.data, f.lost, f.err = s.get(ctx, number*chunk, asked)
		<-s.slots
	case <-ctx.Done():
		f.err = ctx.Err()
	}
	s.mu.Lock()
	delete(s.coming, number)
	s.mu.Unlock()
	close(f.done)
}

// get brings what is missing at offset. It returns the content if there is no room for it.
func (s *source) get(ctx context.Context, offset uint64, asked bool) (full []byte, lost bool, err error) {
	data := make([]byte, min(chunk, s.size()-offset))
	if !asked {
		if err := s.filler.do(ctx, &replication.Request{Op: replication.OpRead, Off: offset, Len: uint64(len(data)),
			Data: data}); err != nil || !s.filler.Mark.in(offset, data) {
			return nil, false, err
		}
	}
	c, err := s.opened(ctx)
	if err != nil {
		return nil, false, s.note(err)
	}
	gone, err := c.ReadAt(ctx, data, offset)
	if err = s.note(err); err != nil {
		return nil, false, err
	}
	at := offset
	for _, l := range append(gone, backup.Range{Offset: offset + uint64(len(data))}) {
		if err == nil {
			err = s.put(ctx, at, data[at-offset:l.Offset-offset])
		}
		at = l.Offset + l.Length
		s.filler.Mark.fill(data[l.Offset-offset : at-offset])
	}
	if errors.Is(err, replication.ErrNoSpace) {
		full = data
	}
	return full, len(gone) > 0, err
}

func (s *source) put(ctx context.Context, offset uint64, data []byte) error {
	if len(data) == 0 {
		return nil
	}
	return s.filler.put(ctx, offset, data)
}

// opened returns the backup, and opens it if necessary.
func (s *source) opened(ctx context.Context) (Content, error) {
	s.mu.Lock()
	c := s.content
	s.mu.Unlock()
	if c != nil {
		return c, nil
	}
	c, err := s.open(ctx)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.content = c
	return c, nil
}

// note notes whether content could be read. After a failure the backup is opened anew: its target may be at another
// place by then.
func (s *source) note(err error) error {
	if s.node.Ctx.Err() != nil || errors.Is(err, context.Canceled) {
		return err
	}
	s.mu.Lock()
	tell := false
	switch {
	case err == nil:
		tell, s.told, s.since = s.told, false, time.Time{}
	case s.since.IsZero():
		s.content, s.since = nil, time.Now()
	default:
		s.content = nil
		tell = !s.told && time.Since(s.since) > patience/2
		s.told = s.told || tell
	}
	s.mu.Unlock()
	if tell {
		s.tell(err)
	}
	return err
}
