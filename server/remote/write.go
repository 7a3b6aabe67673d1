package remote

import (
	"bytes"
	"context"
	"io"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/stream"
)

const (
	// flushEvery and recordEvery are how long written data may wait until it is durable, and until the record says so.
	// After a failure that much is sent again.
	flushEvery  = 2 * time.Second
	recordEvery = 10 * time.Second
	// flushBytes bounds the data that is repeated over a fast line.
	flushBytes = 256 << 20
	// farewellMax bounds the attempt to record the progress of a call that has ended early.
	farewellMax = 5 * time.Second
)

// writes returns whether a relation waits for this stretch.
func (s *Stretch) writes(r *Relation) bool {
	return r != nil && r.Role == cluster.RelationReceives && r.Turn == s.Turn && r.Next.Name != ""
}

// progress makes what arrives durable, and says how far it has come.
type progress struct {
	here *Here
	s    *Stretch
	w    Writer

	end     uint64 // of the last part
	durable uint64 // everything before it has arrived
	pending int    // bytes since the last flush

	flushed, recorded time.Time
}

// fill writes the parts of a stream.
func (p *progress) fill(ctx context.Context, body io.Reader) error {
	in, err := stream.NewReader(body)
	if err != nil {
		return err
	}
	for {
		part, err := in.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		at := part.Offset
		for _, piece := range part.Pieces {
			switch piece.Kind {
			case stream.Zeros:
				err = p.w.Zeros(at, piece.Length)
			case stream.Copy:
				err = p.w.Copy(at, piece.From, piece.Length)
			default:
				err = p.w.Data(at, bytes.Clone(piece.Data)) // the Writer keeps it, and the Reader uses it again
			}
			if err != nil {
				return err
			}
			at += piece.Length
			p.pending += len(piece.Data)
		}
		p.end = at
		if now := time.Now(); now.Sub(p.flushed) >= flushEvery || p.pending >= flushBytes {
			if err := p.flush(now); err != nil {
				return err
			}
			if now.Sub(p.recorded) >= recordEvery {
				if err := p.record(ctx, p.durable); err != nil {
					return err
				}
			}
		}
	}
}

func (p *progress) flush(now time.Time) error {
	if err := p.w.Flush(); err != nil {
		return err
	}
	p.durable, p.pending, p.flushed = max(p.durable, p.end&^4095), 0, now
	return nil
}

// record records that everything before an offset has arrived.
func (p *progress) record(ctx context.Context, offset uint64) error {
	p.recorded = time.Now()
	_, _, err := p.here.change(ctx, p.s.ID, func(_ *State, r *Relation) (*Change, error) {
		if !p.s.writes(r) {
			return nil, ErrOvertaken
		}
		if offset <= r.Members[p.s.Member].Done {
			return nil, nil
		}
		next := r.Edit()
		next.Members[p.s.Member].Done = offset
		return &Change{Relation: *next}, nil
	})
	return err
}

// leave records the progress after a failure, so that the next call does not repeat it.
func (p *progress) leave(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), farewellMax)
	defer cancel()
	if p.end > p.durable && p.flush(time.Now()) == nil || p.end > 0 {
		_ = p.record(ctx, p.durable) // the next call repeats a little more
	}
}
