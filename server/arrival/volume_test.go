package arrival

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twinsan/twinsan/backup"
	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/vol"
)

// memory is a replicated volume. Requests take effect in any order, and after any time.
type memory struct {
	slow time.Duration

	mu      sync.Mutex
	content []byte
	dropped uint64
	// moving: some requests are answered with an error, with effect or without, as when the owner changes.
	moving bool
	closed atomic.Bool // no request is answered any more
	full   atomic.Bool // the pool has no room
}

func (m *memory) ID() vol.ID                                         { return 7 }
func (m *memory) SizeBytes() uint64                                  { return uint64(len(m.content)) }
func (m *memory) Watch(func(replication.StateID, []byte, bool))      {}
func (m *memory) Submit(r *replication.Request)                      { m.SubmitSince(r, m.Dropped()) }
func (m *memory) Dropped() uint64                                    { m.mu.Lock(); defer m.mu.Unlock(); return m.dropped }
func (m *memory) SubmitSince(r *replication.Request, dropped uint64) { go m.execute(r, dropped) }

func (m *memory) TryRead(off uint64, dst []byte) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	copy(dst, m.content[off:])
	return rand.IntN(2) == 0
}

func (m *memory) execute(r *replication.Request, dropped uint64) {
	time.Sleep(rand.N(m.slow + 1))
	if m.closed.Load() {
		return
	}
	m.mu.Lock()
	fate := 9
	if m.moving {
		fate = rand.IntN(6)
	}
	switch {
	case fate == 0 || dropped != m.dropped:
		r.Err = replication.ErrBusy
	default:
		if r.Err = m.apply(r); fate == 1 && r.Err == nil {
			r.Err = replication.ErrUnavailable // the answer is lost
		}
	}
	m.mu.Unlock()
	r.Done(r)
}

func (m *memory) apply(r *replication.Request) error {
	switch at := m.content[r.Off:]; r.Op {
	case replication.OpRead:
		copy(r.Data, at)
	case replication.OpWrite:
		copy(at, r.Data)
	case replication.OpUnmap:
		clear(at[:r.Len])
	case replication.OpWriteSame:
		copy(at[:r.Len], bytes.Repeat(r.Data, int(r.Len)/len(r.Data)))
	case replication.OpCompareAndWrite:
		n := len(r.Data) / 2
		if !bytes.Equal(at[:n], r.Data[:n]) {
			return replication.ErrMiscompare
		}
		if m.full.Load() {
			return replication.ErrNoSpace
		}
		copy(at, r.Data[n:])
	case replication.OpOrWrite:
		for i, b := range r.Data {
			at[i] |= b
		}
	case replication.OpClone:
		if r.Source != m.ID() || rand.IntN(9) == 0 {
			return replication.ErrNoClone
		}
		copy(at[:r.Len], m.content[r.SourceOff:][:r.Len])
	}
	return nil
}

// saved is the content of a backup.
type saved struct {
	ranges []backup.Range
	data   []byte
	lost   []backup.Range
	gone   atomic.Bool // the target does not answer
	reads  atomic.Int64
}

func (s *saved) Ranges() []backup.Range { return s.ranges }

func (s *saved) ReadAt(_ context.Context, dst []byte, offset uint64) (lost []backup.Range, err error) {
	s.reads.Add(1)
	if s.gone.Load() {
		return nil, errors.New("no route to host")
	}
	copy(dst, s.data[offset:])
	for _, l := range s.lost {
		start, end := max(l.Offset, offset), min(l.Offset+l.Length, offset+uint64(len(dst)))
		if start < end {
			clear(dst[start-offset : end-offset])
			lost = append(lost, backup.Range{Offset: start, Length: end - start})
		}
	}
	return lost, nil
}

const size = 90 << 20

var savedRanges = []backup.Range{{Offset: 16 << 20, Length: 66 << 20}, {Offset: 88 << 20, Length: size - 88<<20}}

// savedData returns the content of the backup. All tests read the same.
var savedData = sync.OnceValue(func() []byte {
	data := make([]byte, size)
	for _, r := range savedRanges {
		for at := r.Offset; at < r.Offset+r.Length; at += 512 {
			if at%(5<<20) > 1<<20 { // the rest are zeros
				copy(data[at:], fmt.Sprintf("sector %d", at))
			}
		}
	}
	return data
})

// restoring returns a volume that is marked, its backup, and what hosts see of it.
func restoring(t *testing.T) (*memory, *saved, *Filler, *Volume) {
	t.Helper()
	m := &memory{content: make([]byte, size)}
	s := &saved{data: savedData(), ranges: savedRanges}
	f := &Filler{Volume: m, Kick: func() {}, Mark: NewMark([16]byte{1}, "b1")}
	if err := f.Prepare(t.Context(), m.ID(), s.ranges); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	group := &sync.WaitGroup{}
	v := NewVolume(m, Node{Kick: func() {}, Send: func() {}, Ctx: ctx, Group: group}, f.Mark,
		func(context.Context) (Content, error) { return s, nil }, func(error) {})
	t.Cleanup(func() {
		cancel()
		group.Wait()
	})
	return m, s, f, v
}

// ask carries out a request as a host does.
func ask(v *Volume, r *replication.Request) error {
	done := make(chan struct{})
	r.Done = func(*replication.Request) { close(done) }
	v.Submit(r)
	<-done
	return r.Err
}

// Every block outside of the ranges is zero, and every other one is marked. No mark is cloned by reference.
func TestPrepare(t *testing.T) {
	m, s, f, v := restoring(t)
	want := make([]byte, size)
	for _, r := range s.ranges {
		f.Mark.fill(want[r.Offset:][:r.Length])
	}
	if !bytes.Equal(m.content, want) {
		t.Error("the marks are elsewhere")
	}
	if err := ask(v, &replication.Request{Op: replication.OpClone, Len: chunk, Source: v.ID(),
		SourceOff: 20 << 20}); !errors.Is(err, replication.ErrNoClone) {
		t.Error(err)
	}
}

// Hosts read, write, compare and discard while the volume is restored, twice at the same time and with owners that
// change. Each part of the volume has one host, which knows what it must find there.
func TestHostsWhileContentArrives(t *testing.T) {
	m, s, f, v := restoring(t)
	m.slow = time.Millisecond
	m.mu.Lock()
	m.moving = true
	m.mu.Unlock()
	want := bytes.Clone(s.data)
	var work sync.WaitGroup
	const hosts, part = 5, 18 << 20
	for i := range hosts {
		work.Go(func() { newHost(t, v, want[i*part:][:part], uint64(i*part)).run(150) })
	}
	for range 2 {
		work.Go(func() {
			end := uint64(0)
			lost, err := f.Fill(t.Context(), s, 0, false, func(e uint64, _ int) { end = e })
			if err != nil || len(lost) > 0 || end != size {
				t.Errorf("filled up to %d, lost %v, %v", end, lost, err)
			}
		})
	}
	work.Wait()
	m.mu.Lock()
	defer m.mu.Unlock()
	if at := slices.IndexFunc(slices.Collect(blocks(m.content, want)), func(same bool) bool { return !same }); at >= 0 {
		t.Errorf("block %d is another one; marked: %v", at, f.Mark.on(m.content[at*blockBytes:]))
	}
}

func blocks(a, b []byte) func(func(bool) bool) {
	return func(yield func(bool) bool) {
		for at := 0; at < len(a); at += blockBytes {
			if !yield(bytes.Equal(a[at:at+blockBytes], b[at:at+blockBytes])) {
				return
			}
		}
	}
}

// host uses a part of a volume, and knows what is there.
type host struct {
	t      *testing.T
	v      *Volume
	known  []byte
	offset uint64
}

func newHost(t *testing.T, v *Volume, known []byte, offset uint64) *host {
	return &host{t, v, known, offset}
}

// do repeats a request until its outcome is known.
func (h *host) do(r replication.Request) error {
	for {
		again := r
		if err := ask(h.v, &again); !errors.Is(err, replication.ErrBusy) && !errors.Is(err, replication.ErrUnavailable) {
			return err
		}
	}
}

func (h *host) run(n int) {
	for range n {
		at := rand.IntN(len(h.known)/512-400) * 512
		length := (1 + rand.IntN(300)) * 512
		if rand.IntN(2) == 0 {
			at, length = at&^4095, length&^4095+4096
		}
		old := h.known[at : at+length]
		r := replication.Request{Off: h.offset + uint64(at), Len: uint64(length)}
		data := bytes.Repeat(fmt.Appendf(nil, "%08x", rand.Uint32()), length/8)
		switch rand.IntN(6) {
		case 0:
			r.Op, r.Data = replication.OpWrite, data
			copy(old, data)
		case 1:
			r.Op = replication.OpUnmap
			clear(old)
		case 2:
			r.Op, r.Data = replication.OpWriteSame, data[:512]
			copy(old, bytes.Repeat(data[:512], length/512))
		case 3:
			r.Op, r.Data = replication.OpCompareAndWrite, append(bytes.Clone(old), data...)
			copy(old, data)
			if err := h.do(r); err != nil && !errors.Is(err, replication.ErrMiscompare) {
				h.t.Errorf("compare and write: %v", err)
			}
			r = replication.Request{Op: replication.OpRead, Off: r.Off, Len: r.Len} // it may have been done twice
		case 4:
			r.Op, r.Data = replication.OpOrWrite, data
			for i := range old {
				old[i] |= data[i]
			}
		default:
			r.Op = replication.OpRead
		}
		if r.Op == replication.OpRead {
			r.Data = make([]byte, length)
		}
		if err := h.do(r); err != nil || r.Op == replication.OpRead && !bytes.Equal(r.Data, old) {
			h.t.Errorf("operation %d of %d bytes at %d: %v, or another content", r.Op, length, r.Off, err)
			return
		}
	}
}

// A target that does not answer costs reads of missing blocks, after a while, and nothing else.
func TestTargetGone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s, _, v := restoring(t)
		told := make(chan error, 9)
		v.source.tell = func(err error) { told <- err }
		s.gone.Store(true)
		read := func(at uint64) (time.Duration, *replication.Request) {
			began := time.Now()
			r := &replication.Request{Op: replication.OpRead, Off: at, Len: 512, Data: make([]byte, 512)}
			_ = ask(v, r)
			return time.Since(began), r
		}
		if took, r := read(20<<20 + 512); !errors.Is(r.Err, replication.ErrMedium) || r.Bad != 20<<20 || took < patience ||
			took > patience+time.Second {
			t.Errorf("after %s: %v at %d", took, r.Err, r.Bad)
		}
		if took, r := read(21 << 20); !errors.Is(r.Err, replication.ErrMedium) || took > outage+time.Second {
			t.Errorf("in a long outage after %s: %v", took, r.Err)
		}
		if took, r := read(0); r.Err != nil || took > 0 {
			t.Errorf("a block that is there, after %s: %v", took, r.Err)
		}
		if err := ask(v, &replication.Request{Op: replication.OpWrite, Off: 20 << 20, Len: 4096,
			Data: bytes.Repeat([]byte("host"), 1024)}); err != nil {
			t.Error(err)
		}
		if _, r := read(20<<20 + 512); r.Err != nil || string(r.Data[:4]) != "host" {
			t.Errorf("a block that a host wrote: %v", r.Err)
		}
		given := &atomic.Bool{}
		time.AfterFunc(time.Second, func() { given.Store(true) })
		r := &replication.Request{Op: replication.OpWrite, Off: 22<<20 + 512, Len: 512, Data: make([]byte, 512),
			Abandoned: given}
		if err := ask(v, r); !errors.Is(err, replication.ErrBusy) {
			t.Errorf("a write that its host has given up: %v", err)
		}
		s.gone.Store(false)
		if took, r := read(21 << 20); r.Err != nil || !bytes.Equal(r.Data, s.data[21<<20:][:512]) || took > outage {
			t.Errorf("afterwards, after %s: %v", took, r.Err)
		}
		synctest.Wait() // several ranges are read at once
		if n := len(told); n != 2 {
			t.Fatalf("told %d times", n)
		}
		if first, second := <-told, <-told; first == nil || second != nil {
			t.Errorf("told %v, then %v", first, second)
		}
	})
}

// A pool without room for the content takes nothing from hosts that only read it.
func TestFullPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, s, _, v := restoring(t)
		s.lost = []backup.Range{{Offset: 30 << 20, Length: blockBytes}}
		m.full.Store(true)
		read := func(at, length int) error {
			r := &replication.Request{Op: replication.OpRead, Off: uint64(at), Len: uint64(length), Data: make([]byte, length)}
			if err := ask(v, r); err != nil {
				return err
			}
			if !bytes.Equal(r.Data, s.data[at:][:length]) {
				t.Errorf("%d bytes at %d are others", length, at)
			}
			return nil
		}
		began := time.Now()
		for _, at := range []int{16<<20 - 4096, 20<<20 + 512, 23<<20 - 1024, 30<<20 + blockBytes} {
			if err := read(at, 9<<9); err != nil {
				t.Errorf("read at %d: %v", at, err)
			}
		}
		if err := read(25<<20-512, 3<<20); err != nil {
			t.Error(err)
		}
		if err := read(30<<20+512, 512); !errors.Is(err, replication.ErrMedium) {
			t.Errorf("lost content: %v", err)
		}
		write := &replication.Request{Op: replication.OpWrite, Off: 40<<20 + 512, Len: 512, Data: make([]byte, 512)}
		if err := ask(v, write); !errors.Is(err, replication.ErrNoSpace) {
			t.Errorf("a write to a part of a block: %v", err)
		}
		if took := time.Since(began); took > 0 {
			t.Errorf("hosts waited %s", took)
		}
	})
}

// A write that waited for content while its session was dropped has no effect: its host may have repeated it elsewhere.
func TestWriteOfDroppedSession(t *testing.T) {
	m, s, _, v := restoring(t)
	s.gone.Store(true)
	done := make(chan error)
	r := &replication.Request{Op: replication.OpWrite, Off: 20<<20 + 512, Len: 512, Data: bytes.Repeat([]byte{1}, 512),
		Done: func(r *replication.Request) { done <- r.Err }}
	m.slow = time.Millisecond
	v.Submit(r)
	m.mu.Lock()
	m.dropped++
	m.mu.Unlock()
	s.gone.Store(false)
	if err := <-done; err == nil {
		t.Error("the write took effect")
	}
}

// A write that waits for content does not keep the buffer that it has borrowed.
func TestBorrowedWriteWaits(t *testing.T) {
	_, s, _, v := restoring(t)
	s.gone.Store(true)
	done, want := make(chan error), bytes.Repeat([]byte{1}, 512)
	lent := bytes.Clone(want)
	v.Submit(&replication.Request{Op: replication.OpWrite, Off: 20<<20 + 512, Len: 512, Data: lent, Borrowed: true,
		Done: func(r *replication.Request) { done <- r.Err }})
	clear(lent)
	s.gone.Store(false)
	read := &replication.Request{Op: replication.OpRead, Off: 20<<20 + 512, Len: 512, Data: make([]byte, 512)}
	if err := errors.Join(<-done, ask(v, read)); err != nil || !bytes.Equal(read.Data, want) {
		t.Errorf("the sector begins with %x, %v", read.Data[:8], err)
	}
}

// A node can close while a write waits for a block that the volume below will never read.
func TestCloseDuringWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _, _, v := restoring(t)
		m.closed.Store(true)
		v.Submit(&replication.Request{Op: replication.OpWrite, Off: 20<<20 + 512, Len: 512, Data: make([]byte, 512),
			Done: func(r *replication.Request) { t.Errorf("the write was answered: %v", r.Err) }})
		synctest.Wait()
	}) // it waits for the requests
}

// A block that is lost at the target is an error and never zeros, unless somebody gives it up. A host can write there.
func TestLostContent(t *testing.T) {
	m, s, f, v := restoring(t)
	s.lost = []backup.Range{{Offset: 30 << 20, Length: 3 * blockBytes}}
	r := &replication.Request{Op: replication.OpRead, Off: 30<<20 + blockBytes, Len: 512, Data: make([]byte, 512)}
	if err := ask(v, r); !errors.Is(err, replication.ErrMedium) || r.Bad != 30<<20+blockBytes {
		t.Errorf("%v at %d", err, r.Bad)
	}
	if err := ask(v, &replication.Request{Op: replication.OpWrite, Off: 30<<20 + blockBytes, Len: blockBytes,
		Data: bytes.Repeat([]byte{5}, blockBytes)}); err != nil {
		t.Error(err)
	}
	end := uint64(0)
	lost, err := f.Fill(t.Context(), s, 0, false, func(e uint64, _ int) { end = e })
	if want := []backup.Range{{Offset: 30 << 20, Length: blockBytes}, {Offset: 30<<20 + 2*blockBytes,
		Length: blockBytes}}; err != nil || !slices.Equal(lost, want) || end != 30<<20 {
		t.Errorf("lost %v, %v; everything has come before %d", lost, err, end)
	}
	if lost, err = f.Fill(t.Context(), s, end, true, func(uint64, int) {}); err != nil || !slices.Equal(lost, s.lost) {
		t.Errorf("lost %v, %v", lost, err)
	}
	want := bytes.Clone(s.data)
	clear(want[30<<20:][:3*blockBytes])
	copy(want[30<<20+blockBytes:], bytes.Repeat([]byte{5}, blockBytes))
	m.mu.Lock()
	defer m.mu.Unlock()
	if !bytes.Equal(m.content, want) {
		t.Error("another content")
	}
}

// Reads in sequence bring what comes next.
func TestReadsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, _, f, v := restoring(t)
		for at := uint64(20 << 20); at < 23<<20; at += chunk {
			if err := ask(v, &replication.Request{Op: replication.OpRead, Off: at, Len: 512, Data: make([]byte, 512)}); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		for at := 20 << 20; at < 26<<20; at += chunk {
			if f.Mark.on(m.content[at:]) {
				t.Errorf("the chunk at %d has not come", at)
			}
		}
		if !f.Mark.on(m.content[40<<20:]) {
			t.Error("everything has come")
		}
	})
}
