package backup

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/compress"
)

const (
	// uploads is how many packs travel at once.
	uploads = 3
	// packBytes is the size of a pack whose content does not compress.
	packBytes = packSegments*segmentBytes + 256<<10
)

// packer makes packs of segments and sends them to the store. Its own methods are called by one goroutine; compression,
// encryption and uploads run beside it.
type packer struct {
	r   *Repository
	run runID
	ctx context.Context
	// fail ends the run with the first error.
	fail context.CancelCauseFunc
	// work compresses and encrypts, send uploads. Both make callers wait when enough is under way.
	work, send errgroup.Group
	// buffers has a buffer for each pack that may be in memory, empty ones at first.
	buffers chan []byte
	current *pack
	next    uint32
	sent    atomic.Uint64
	// free has compressors, nil ones at first. compressed is called after each of their steps; see Writer.GiveWay.
	free       chan *compress.Compressor
	compressed func(took time.Duration)
	done       func(p *pack) error
}

// pack is an object that is being made.
type pack struct {
	id     packID
	number uint32
	// content is the number of segments with blocks.
	content int

	mu sync.Mutex
	// buf has room for header and table, then sealed segments.
	buf    []byte
	table  packTable
	prints [][]print
	// open counts the segments that are not in buf yet, and the packer itself until it begins another pack.
	open int
}

func newPack(id packID, number uint32, buf []byte) *pack {
	return &pack{id: id, number: number, open: 1, buf: append(buf[:0], make([]byte, packRoom)...)}
}

// reserve makes room for more bytes. Buffers grow by doubling, and the largest one is that of a full pack.
func (p *pack) reserve(more int) {
	need := len(p.buf) + more
	if need <= cap(p.buf) {
		return
	}
	size := packBytes
	for need <= size/2 {
		size /= 2
	}
	p.buf = append(make([]byte, 0, max(need, size)), p.buf...)
}

func newPacker(ctx context.Context, fail context.CancelCauseFunc, r *Repository, run runID,
	done func(*pack) error) *packer {
	k := &packer{r: r, run: run, ctx: ctx, fail: fail, done: done,
		buffers: make(chan []byte, uploads+1), free: make(chan *compress.Compressor, workers()+1),
		compressed: func(time.Duration) {}}
	for range cap(k.buffers) {
		k.buffers <- nil
	}
	for range cap(k.free) {
		k.free <- nil
	}
	k.work.SetLimit(cap(k.free))
	k.send.SetLimit(uploads)
	return k
}

// begin returns the pack for the next segment and the segment's number there.
func (k *packer) begin(kind segmentKind) (*pack, int) {
	p := k.current
	if p != nil && (len(p.table.segments) == segmentsMax || kind == segmentData && p.content == packSegments) {
		k.end()
		p = nil
	}
	if p == nil {
		var buf []byte
		select {
		case buf = <-k.buffers:
		case <-k.ctx.Done(): // nothing is sent any more
		}
		id := packID{k.run, k.next}
		k.next++
		p = newPack(id, k.r.packs.number(id), buf)
		k.current = p
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.open++
	p.table.segments = append(p.table.segments, packSegment{kind: kind})
	p.prints = append(p.prints, nil)
	if kind == segmentData {
		p.content++
	}
	return p, len(p.table.segments) - 1
}

// end completes the current pack as soon as its segments are there.
func (k *packer) end() {
	if p := k.current; p != nil {
		k.current = nil
		k.release(p)
	}
}

// wait returns when everything is stored.
func (k *packer) wait() error {
	k.end()
	k.work.Wait()
	k.send.Wait()
	return context.Cause(k.ctx)
}

// add compresses and seals a segment. Its text belongs to the packer; free gets it back.
func (k *packer) add(p *pack, segment int, text []byte, prints []print, free func()) {
	k.work.Go(func() error {
		if k.ctx.Err() != nil {
			return nil // the pack stays incomplete and is never sent
		}
		c := <-k.free
		if c == nil {
			c = compress.New()
			c.GiveWay = k.compressed
		}
		packed := c.Frame(text)
		free()
		p.mu.Lock()
		p.reserve(len(packed) + sealRoom)
		at := len(p.buf)
		p.buf = k.r.secrets.seal(p.buf, packed, p.id.name(), segment)
		s := &p.table.segments[segment]
		s.extent, s.blocks = extent{uint32(at - packRoom), uint32(len(p.buf) - at)}, len(prints)
		p.prints[segment] = prints
		p.mu.Unlock()
		k.free <- c
		k.release(p)
		return nil
	})
}

// release uploads the pack when nobody adds to it any more.
func (k *packer) release(p *pack) {
	p.mu.Lock()
	p.open--
	last := p.open == 0
	p.mu.Unlock()
	if !last {
		return
	}
	k.send.Go(func() error {
		object := p.finish(k.r.secrets)
		err := k.r.store.Put(k.ctx, p.id.name(), object)
		if err == nil {
			k.sent.Add(uint64(len(object)))
			err = k.done(p)
		}
		if err != nil {
			k.fail(err) // and the buffer is not used again
			return nil
		}
		k.buffers <- p.buf
		return nil
	})
}

// finish adds fingerprints, table and header, and returns the object.
func (p *pack) finish(s *secrets) []byte {
	name := p.id.name()
	var prints []byte
	for i, list := range p.prints {
		if len(list) > 0 {
			prints = appendPrints(prints, i, list)
		}
	}
	p.reserve(len(prints) + sealRoom)
	at := len(p.buf)
	p.buf = s.seal(p.buf, prints, name, partPrints)
	p.table.prints = extent{uint32(at - packRoom), uint32(len(p.buf) - at)}

	table := s.seal(nil, p.table.append(nil), name, partTable)
	start := packRoom - packHeader - len(table)
	copy(p.buf[start:], packMagic)
	binary.LittleEndian.PutUint32(p.buf[start+4:], uint32(len(table)))
	copy(p.buf[start+packHeader:], table)
	return p.buf[start:]
}
