package transfer

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

// memory is a volume that answers in any order.
type memory struct {
	mu      sync.Mutex
	content []byte
	// busy is how many requests are refused first; full is the offset from which on there is no room.
	busy    int
	full    uint64
	flushed int
	// late: the first request at offset 0 is refused.
	late bool
	// highest is the end of the last write at the time when the one at offset 0 was done.
	highest, end uint64
}

func (m *memory) Submit(r *replication.Request) {
	go func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		defer func() { r.Done(r) }()
		if m.late && r.Off == 0 {
			m.late, r.Err = false, replication.ErrBusy
			return
		}
		if m.busy > 0 {
			m.busy--
			r.Err = replication.ErrBusy
			return
		}
		switch at := m.content[r.Off : r.Off+r.Len]; r.Op {
		case replication.OpWrite:
			if m.full != 0 && r.Off >= m.full {
				r.Err = replication.ErrNoSpace
				return
			}
			copy(at, r.Data)
			if m.end = max(m.end, r.Off+r.Len); r.Off == 0 {
				m.highest = m.end
			}
		case replication.OpRead:
			copy(r.Data, at)
		case replication.OpUnmap:
			clear(at)
		case replication.OpExtents:
			for len(at) > 0 && len(r.Extents) < cap(r.Extents) {
				mapped := !bytes.Equal(at[:blockBytes], make([]byte, blockBytes))
				r.Extents = append(r.Extents, replication.Extent{Bytes: blockBytes, Mapped: mapped})
				at = at[blockBytes:]
			}
		case replication.OpFlush:
			m.flushed++
		}
	}()
}

func noise(n int) []byte {
	b := make([]byte, n)
	lab.Fill(rand.New(rand.NewPCG(1, 1)), b)
	return b
}

func TestWriter(t *testing.T) {
	m := &memory{content: noise(32 << 20), busy: 3}
	data := noise(10<<20 + 512)
	w := NewWriter(context.Background(), m, func() {}, nobody)
	if err := errors.Join(w.Data(4096, data), w.Zeros(16<<20, 1<<20), w.Copy(20<<20, 4096, 3<<20)); err != nil {
		t.Fatal(err)
	}
	if w.Data(0, data) == nil || w.Copy(24<<20, 24<<20, 4096) == nil {
		t.Error("a range backwards was taken")
	}
	if err := w.Flush(); err != nil || w.Done() != 23<<20 || m.flushed != 1 {
		t.Errorf("%v, done up to %d, %d flushes", err, w.Done(), m.flushed)
	}
	want := noise(32 << 20)
	copy(want[4096:], data)
	clear(want[16<<20 : 17<<20])
	copy(want[20<<20:23<<20], data)
	if !bytes.Equal(m.content, want) {
		t.Error("another content")
	}
}

// After a failure nothing hangs, and Done does not pass what is missing.
func TestWriterFails(t *testing.T) {
	m := &memory{content: make([]byte, 64<<20), full: 8 << 20}
	w := NewWriter(context.Background(), m, func() {}, nobody)
	if err := errors.Join(w.Data(0, noise(40<<20)), w.Flush()); !errors.Is(err, replication.ErrNoSpace) {
		t.Error(err)
	}
	if done := w.Done(); done > 8<<20 {
		t.Errorf("done up to %d", done)
	}
}

// A write that has to be repeated holds up later ones, or Resume would pass it.
func TestWriterWaitsForOldest(t *testing.T) {
	m := &memory{content: make([]byte, 64<<20), late: true}
	w := NewWriter(context.Background(), m, func() {}, nobody)
	defer w.Close()
	for at := uint64(0); at < 64<<20; at += 64 << 10 {
		if err := w.Data(at, []byte("sector")); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Flush(); err != nil || m.highest > writesMost*64<<10 {
		t.Errorf("%v, written up to %d before the first write was done", err, m.highest)
	}
}

// Data far apart is not passed over: any of the last requests can be missing.
func TestResume(t *testing.T) {
	m := &memory{content: make([]byte, 128<<20)}
	w := NewWriter(context.Background(), m, func() {}, nobody)
	copy(m.content, noise(32<<20))
	for at := 40 << 20; at < 120<<20; at += 8 << 20 {
		m.content[at] = 1
	}
	from, err := w.Resume(uint64(len(m.content)))
	if err != nil || from > 16<<20 || from < 14<<20 {
		t.Errorf("goes on at %d, %v", from, err)
	}
	clear(m.content[:32<<20])
	if from, err := w.Resume(uint64(len(m.content))); err != nil || from != 0 {
		t.Errorf("goes on at %d, %v", from, err)
	}
}

// silent is a volume without a quorum: requests never end.
type silent struct{}

func (silent) Submit(*replication.Request) {}

// A call that has ended does not wait for a quorum.
func TestWriterEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		w := NewWriter(ctx, silent{}, func() {}, nobody)
		if err := w.Data(0, noise(2<<20)); err != nil {
			t.Fatal(err)
		}
		cancel()
		w.Close()
		if err := w.Flush(); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
	})
}

func TestRead(t *testing.T) {
	want := noise(32 << 20)
	source := &Source{Hosts: nobody, Fill: func(_ context.Context, start vol.BlockNo, dst []byte) error {
		copy(dst, want[start*blockBytes:])
		return nil
	}}
	ranges := append(scattered(100), Range{1 << 20, 1 << 20, true}, Range{2<<20 + blockBytes, 11 << 20, false},
		Range{16 << 20, blockBytes, false}, Range{20 << 20, 12 << 20, true})
	var got []Range // with the pieces of a range joined
	err := source.Read(t.Context(), ranges, func(p Piece) error {
		if p.Hole != (p.Data == nil) || !p.Hole && !bytes.Equal(p.Data, want[p.Offset:][:p.Length]) {
			t.Errorf("other content in %+v", p.Range)
		}
		if n := len(got); n > 0 && got[n-1].Offset+got[n-1].Length == p.Offset {
			got[n-1].Length += p.Length
		} else {
			got = append(got, p.Range)
		}
		return nil
	})
	if err != nil || !slices.Equal(got, ranges) {
		t.Errorf("%v, sent %v", err, got)
	}
	bad := errors.New("bad")
	source.Fill = func(_ context.Context, start vol.BlockNo, _ []byte) error {
		if start >= 5<<20/blockBytes {
			return bad
		}
		return nil
	}
	if err := source.Read(t.Context(), ranges, ignore); err != bad {
		t.Error(err)
	}
}

// scattered returns single blocks with gaps between them, as random writes leave them.
func scattered(n uint64) (ranges []Range) {
	for i := range n {
		ranges = append(ranges, Range{Offset: 2 * i * blockBytes, Length: blockBytes})
	}
	return ranges
}

func ignore(Piece) error { return nil }

// Single blocks are read and written side by side, and share one rest. Hosts still have three quarters of the time.
func TestScatteredBlocks(t *testing.T) {
	const blocks, each = 320, 10 * time.Millisecond
	for busy, times := range map[float64]time.Duration{0: 1, 30: 1 + restTimes} {
		synctest.Test(t, func(t *testing.T) {
			hosts := func() float64 { return busy }
			source := &Source{Hosts: hosts, Fill: func(context.Context, vol.BlockNo, []byte) error {
				time.Sleep(each)
				return nil
			}}
			began := time.Now()
			err := source.Read(t.Context(), scattered(blocks), ignore)
			if took := time.Since(began); err != nil || took != blocks/readsMost*times*each {
				t.Errorf("reading beside %g commands of hosts: %s, %v", busy, took, err)
			}

			w := NewWriter(t.Context(), working(func(int) { time.Sleep(each) }), func() {}, hosts)
			defer w.Close()
			began = time.Now()
			for _, r := range scattered(blocks + 1) {
				err = errors.Join(err, w.Data(r.Offset, make([]byte, r.Length)))
			}
			if took := time.Since(began); err != nil || took != blocks/writesMost*times*each {
				t.Errorf("writing beside %g commands of hosts: %s, %v", busy, took, err)
			}
		})
	}
}

func nobody() float64 { return 0 }

// While hosts work a transfer moves little at a time, and rests for most of it; otherwise it does not wait.
func TestGivesWay(t *testing.T) {
	for _, c := range []struct {
		busy       float64
		step       int
		least, end time.Duration // for 4 MiB in steps of 10 ms each
	}{{0, Step, 10 * time.Millisecond, 50 * time.Millisecond}, {0.5, small, 380 * time.Millisecond, 420 * time.Millisecond},
		{30, small, 600 * time.Millisecond, 650 * time.Millisecond}} {
		synctest.Test(t, func(t *testing.T) {
			hosts, most := func() float64 { return c.busy }, 0
			var mu sync.Mutex
			work := func(n int) {
				mu.Lock()
				most = max(most, n)
				mu.Unlock()
				time.Sleep(10 * time.Millisecond)
			}
			took := func(what string, f func() error) {
				began := time.Now()
				if err := f(); err != nil {
					t.Fatal(err)
				}
				if d := time.Since(began); d < c.least || c.end < d || most != c.step {
					t.Errorf("%s beside %g commands of hosts: %s in steps of %d bytes", what, c.busy, d, most)
				}
				most = 0
			}
			source := &Source{Hosts: hosts, Fill: func(_ context.Context, _ vol.BlockNo, dst []byte) error {
				work(len(dst))
				return nil
			}}
			took("read", func() error { return source.Read(t.Context(), []Range{{Length: 4 << 20}}, ignore) })
			w := NewWriter(t.Context(), working(work), func() {}, hosts)
			took("write", func() error { return errors.Join(w.Data(0, make([]byte, 4<<20)), w.Flush()) })
			w.Close()
		})
	}
}

// working is a volume that works for each write.
type working func(n int)

func (f working) Submit(r *replication.Request) {
	go func() {
		if r.Op == replication.OpWrite {
			f(len(r.Data))
		}
		r.Done(r)
	}()
}
