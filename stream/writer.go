package stream

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/zeebo/blake3"

	"github.com/twinsan/twinsan/compress"
)

// seenMax is the most blocks among which a Writer finds repeated content. Their table takes 40 MiB.
const seenMax = 1 << 20

type seen struct {
	print [32]byte
	// at is the offset behind the block; 0: none.
	at uint64
}

// Writer writes a stream. It is used by one goroutine.
type Writer struct {
	w     io.Writer
	chain chain
	size  uint64
	// end is the end of the last range.
	end        uint64
	seen       []seen
	compressor *compress.Compressor
	pieces     []Piece
	buf        []byte
	err        error
}

// NewWriter begins a stream on w.
func NewWriter(w io.Writer, h Head) (*Writer, error) {
	h.Version = Version
	body, err := json.Marshal(h)
	if err != nil {
		return nil, err
	}
	if bodyMax < len(body) {
		return nil, errors.New("the description of a volume is too long for a stream")
	}
	s := newWriter(w, h)
	return s, s.send(frame{kind: kindHead, body: body})
}

func newWriter(w io.Writer, h Head) *Writer {
	return &Writer{w: w, size: h.Size, compressor: compress.New()}
}

// Resume reads an interrupted stream up to its last whole part. It returns a Writer that goes on behind it on w, the
// number of bytes that stay (the caller cuts the rest off), and the offset of the volume at which the next range
// begins. whole: nothing is missing.
func Resume(r io.Reader, w io.Writer) (s *Writer, h Head, keep int64, next uint64, whole bool, err error) {
	in, err := NewReader(r)
	if err != nil {
		return nil, h, 0, 0, false, err
	}
	s, keep, next, whole, err = in.Resume(w)
	return s, in.Head, keep, next, whole, err
}

// Resume is the same for the rest of a stream that s reads. keep does not count what s did not read.
func (s *Reader) Resume(w io.Writer) (out *Writer, keep int64, next uint64, whole bool, err error) {
	for {
		switch _, err := s.Next(); {
		case err == io.EOF:
			return nil, s.read, s.Head.Size, true, nil
		case errors.Is(err, ErrTruncated), errors.Is(err, ErrDamaged):
			out = newWriter(w, s.Head)
			out.chain, out.end = s.whole, s.end
			return out, s.read, s.end, false, nil
		case err != nil:
			return nil, 0, 0, false, err
		}
	}
}

// Data adds content. Ranges rise; the offset is a multiple of 512.
func (s *Writer) Data(offset uint64, data []byte) error {
	for len(data) > 0 {
		n := min(len(data), PartMax)
		if err := s.part(offset, data[:n]); err != nil {
			return err
		}
		offset, data = offset+uint64(n), data[n:]
	}
	return nil
}

// Zeros adds a range that reads as zeros. A stream of the whole content leaves such ranges out.
func (s *Writer) Zeros(offset, length uint64) error {
	if err := s.take(offset, length); err != nil || length == 0 {
		return err
	}
	return s.finish(offset, length, append(s.pieces[:0], Piece{Kind: Zeros, Length: length}))
}

// Close writes the end. Without it the stream is incomplete.
func (s *Writer) Close() error {
	err := s.send(frame{kind: kindEnd, length: s.size})
	if s.err == nil {
		s.err = errors.New("the volume stream has ended")
	}
	return err
}

// take checks the order of ranges.
func (s *Writer) take(offset, length uint64) error {
	if s.err != nil {
		return s.err
	}
	if offset < s.end || s.size < offset || s.size-offset < length {
		return fmt.Errorf("range %d+%d does not follow %d in a volume of %d bytes", offset, length, s.end, s.size)
	}
	s.end = offset + length
	return nil
}

// part writes one part with data.
func (s *Writer) part(offset uint64, data []byte) error {
	if err := s.take(offset, uint64(len(data))); err != nil {
		return err
	}
	if s.seen == nil {
		s.seen = make([]seen, min(seenMax, s.size/block+1))
	}
	pieces := s.pieces[:0]
	for at := 0; at < len(data); at += block {
		one := data[at:min(at+block, len(data))]
		pieces = join(pieces, s.piece(offset+uint64(at), one))
	}
	return s.finish(offset, uint64(len(data)), pieces)
}

var zeros [block]byte

// piece finds out whether a block is zero or known.
func (s *Writer) piece(offset uint64, data []byte) Piece {
	n := uint64(len(data))
	if bytes.Equal(data, zeros[:n]) {
		return Piece{Kind: Zeros, Length: n}
	}
	if n < block {
		return Piece{Kind: Data, Length: n, Data: data}
	}
	print := blake3.Sum256(data)
	known := &s.seen[binary.LittleEndian.Uint64(print[:])%uint64(len(s.seen))]
	if known.at != 0 && known.print == print {
		return Piece{Kind: Copy, Length: n, From: known.at - n}
	}
	*known = seen{print, offset + n}
	return Piece{Kind: Data, Length: n, Data: data}
}

// join appends a piece, or extends the last one. Data of neighbours is adjacent in memory.
func join(pieces []Piece, p Piece) []Piece {
	if len(pieces) == 0 {
		return append(pieces, p)
	}
	last := &pieces[len(pieces)-1]
	if last.Kind != p.Kind || p.Kind == Copy && last.From+last.Length != p.From {
		return append(pieces, p)
	}
	last.Length += p.Length
	if p.Kind == Data {
		last.Data = last.Data[:last.Length]
	}
	return pieces
}

// finish compresses and sends a part.
func (s *Writer) finish(offset, length uint64, pieces []Piece) error {
	s.pieces = pieces
	s.buf = appendPieces(s.buf[:0], pieces)
	return s.send(frame{kind: kindPart, offset: offset, length: length, body: s.compressor.Frame(s.buf)})
}

func (s *Writer) send(f frame) error {
	if s.err != nil {
		return s.err
	}
	s.buf = f.appendTo(s.buf[:0], &s.chain)
	_, s.err = s.w.Write(s.buf)
	return s.err
}
