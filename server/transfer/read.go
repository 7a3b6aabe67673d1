package transfer

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/twinsan/twinsan/vol"
)

const (
	// Step is the most data that is read or written at once.
	Step = 1 << 20
	// parallel steps keep a disk busy. More would only take memory, and time from hosts.
	parallel = 4
	// readsMost is how many short ranges are read side by side. Random writes of hosts leave changes of single blocks.
	// One long read has as many under way at a rotating disk, so a host waits no longer for these.
	readsMost = 16

	blockBytes = 4096
)

// Source is a snapshot on this node.
type Source struct {
	// Fill reads whole blocks.
	Fill  func(ctx context.Context, start vol.BlockNo, dst []byte) error
	Hosts Hosts
}

// Range is a run of bytes of a snapshot.
type Range struct {
	Offset, Length uint64
	Hole           bool // it reads as zeros and takes no space
}

// Piece is a part of a range with its content. A hole has no Data.
type Piece struct {
	Range
	Data []byte
}

// Read calls send with the content of ranges of whole blocks, in their order. The data is valid until send returns.
func (s *Source) Read(ctx context.Context, ranges []Range, send func(Piece) error) error {
	buf := make([]byte, min(dataBytes(ranges), parallel*Step))
	for ranges = slices.Clone(ranges); len(ranges) > 0; {
		room := buf
		if s.Hosts.Work() {
			room = buf[:min(len(buf), small)]
		}
		var pieces []Piece
		pieces, ranges = cut(ranges, room)
		began := time.Now()
		if err := s.fill(ctx, pieces); err != nil {
			return err
		}
		worked := time.Since(began)
		for _, p := range pieces {
			if err := send(p); err != nil {
				return err
			}
		}
		if err := s.Hosts.Rest(ctx, worked); err != nil {
			return err
		}
	}
	return nil
}

func dataBytes(ranges []Range) (n uint64) {
	for _, r := range ranges {
		if !r.Hole {
			n += r.Length
		}
	}
	return n
}

// cut takes the pieces that are read together off the front of ranges, and divides room among them.
func cut(ranges []Range, room []byte) (pieces []Piece, rest []Range) {
	for reads := 0; len(ranges) > 0; {
		r := &ranges[0]
		p := Piece{Range: *r}
		if !r.Hole {
			if reads++; reads > readsMost || len(room) == 0 {
				break
			}
			p.Length = min(r.Length, Step, uint64(len(room)))
			p.Data, room = room[:p.Length:p.Length], room[p.Length:]
		}
		pieces = append(pieces, p)
		if r.Offset, r.Length = r.Offset+p.Length, r.Length-p.Length; r.Length == 0 {
			ranges = ranges[1:]
		}
	}
	return pieces, ranges
}

// fill reads the data of pieces side by side.
func (s *Source) fill(ctx context.Context, pieces []Piece) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, p := range pieces {
		if !p.Hole {
			g.Go(func() error { return s.Fill(ctx, vol.BlockNo(p.Offset/blockBytes), p.Data) })
		}
	}
	return g.Wait()
}
