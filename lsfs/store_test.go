package lsfs

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/tests/lab"
	"github.com/twinsan/twinsan/vol"
)

func TestMain(m *testing.M) {
	// The first use makes the decoder that all stores share. In a synctest bubble its channel would be that test's.
	_ = dedup.DecodeGroup(make([]byte, dedup.PackedBytes), make([]byte, 100))
	lab.AtOnce(4, 2)
	lab.NoLeaks(m)
}

var testKey = dedup.Key{1, 2, 3}

// rig is a pool of disks in memory and what it takes to open it again.
type rig struct {
	tb    testing.TB
	disks map[string]*devicetest.Disk
	names []string
	cfg   Config
	opts  func(*Config) // what a test changes of the configuration
	cold  *coldStores   // not nil: all that moves is cold
	few   portions      // how much is done at once; the zero value: what ships

	persisting sync.Mutex // held to change names, cfg.Devices and cfg.Generation while a store runs
}

func newRig(tb testing.TB, seed uint64, sizes ...int64) *rig {
	tb.Helper()
	r := &rig{tb: tb, disks: map[string]*devicetest.Disk{}}
	for i, n := range sizes {
		name := fmt.Sprintf("disk%d", i)
		r.names = append(r.names, name)
		r.disks[name] = devicetest.New(seed+uint64(i), n)
		r.disks[name].SetPath(name)
	}
	r.configure()
	r.format(format.SegmentMin)
	return r
}

// format makes an empty pool with segments of so many bytes.
func (r *rig) format(segmentBytes uint32) {
	r.tb.Helper()
	err := Format(context.Background(), FormatConfig{Pool: [16]byte{7}, Key: testKey, Devices: r.names,
		SegmentBytes: segmentBytes, Force: true, OpenDevice: r.open})
	if err != nil {
		r.tb.Fatal(err)
	}
}

func (r *rig) configure() {
	r.cfg = Config{
		Devices: r.names, OpenDevice: r.open, Key: testKey,
		L1Bytes: 1 << 20, MetadataBytes: 8 << 20, IndexBytes: 64 << 10, portions: r.few,
	}
	if r.opts != nil {
		r.opts(&r.cfg)
	}
}

// withoutFamilies makes each copy of a leaf count its references, as one does that cannot join a family.
func (r *rig) withoutFamilies() { r.cfg.RootVersion = format.RootOfGroups }

// takeFew lets a seed choose how much the store does at once.
func (r *rig) takeFew(seed uint64) {
	r.few = somePortions(rand.New(rand.NewPCG(seed, 12)))
	r.cfg.portions = r.few
}

func (r *rig) open(path string) (device.Device, error) {
	d := r.disks[path]
	if d == nil {
		return nil, fmt.Errorf("no device %s", path)
	}
	d.Reopen()
	return d, nil
}

func (r *rig) start() *Store {
	r.tb.Helper()
	s, err := Open(context.Background(), r.cfg)
	if err != nil {
		r.tb.Fatal(err)
	}
	r.cold.add(s)
	return s
}

// crash gives the pool that a power cut would leave.
func (r *rig) crash(o devicetest.CrashOptions) *rig {
	c := &rig{tb: r.tb, disks: map[string]*devicetest.Disk{}, names: r.names, opts: r.opts, cold: r.cold, few: r.few}
	// All disks stand still for the moment: the power goes for all of them at once.
	for _, n := range r.names {
		defer r.disks[n].Hold(devicetest.Write)()
		defer r.disks[n].Hold(devicetest.Flush)()
	}
	for i, n := range r.names {
		o.Seed += uint64(i)
		c.disks[n] = r.disks[n].Crash(o)
		c.disks[n].SetPath(n)
	}
	c.configure()
	return c
}

// client reduces and submits writes as an owner does.
type client struct {
	tb  testing.TB
	s   *Store
	red *dedup.Reducer
}

func newClient(tb testing.TB, s *Store) *client {
	return &client{tb: tb, s: s, red: dedup.NewReducer(testKey)}
}

func (c *client) reduce(block []byte, pin bool) (b dedup.Block, bid BID) {
	if dedup.IsZero(block) {
		return dedup.Block{}, 0
	}
	b.Fingerprint = c.red.Fingerprint(block)
	enc, data := c.red.Encode(make([]byte, 0, 8192), block, true)
	b.Encoding, b.Data, b.Sum = enc, data, dedup.Sum(data)
	if pin {
		if bid, ok := c.s.Pin(&b.Fingerprint); ok {
			b.Data = nil
			return b, bid
		}
	}
	return b, 0
}

func (c *client) write(v vol.ID, seq vol.Seq, start vol.BlockNo, data []byte) *Op {
	n := len(data) / dedup.BlockSize
	op := &Op{Kind: OpWrite, Volume: v, ID: vol.OpID{Epoch: 1, Seq: seq}, Start: start, Count: uint32(n)}
	for i := range n {
		b, bid := c.reduce(data[i*dedup.BlockSize:(i+1)*dedup.BlockSize], true)
		op.Blocks = append(op.Blocks, b)
		op.Pinned = append(op.Pinned, bid)
	}
	return op
}

// do appends, commits and waits.
func (c *client) do(op *Op) error {
	done := make(chan error, 1)
	op.Done = func(_ *Op, err error) { done <- err }
	c.s.Append(op)
	c.s.Kick()
	err := <-done
	if err != nil {
		c.unpin(op)
	}
	return err
}

// unpin releases the duplicates of an operation that the store has not taken.
func (c *client) unpin(op *Op) {
	for _, b := range op.Pinned {
		if b != 0 {
			c.s.Unpin(b)
		}
	}
}

func (c *client) must(op *Op) {
	c.tb.Helper()
	if err := c.do(op); err != nil {
		c.tb.Fatal(err)
	}
}

func mustCheck(tb testing.TB, s *Store) {
	tb.Helper()
	r, err := s.check(context.Background(), true)
	if err != nil {
		tb.Fatal(err)
	}
	if !r.OK() {
		for _, p := range r.Problems {
			tb.Error(p)
		}
		tb.FailNow()
	}
}

// mustClose also compares the totals with what they sum up.
func mustClose(tb testing.TB, s *Store) {
	tb.Helper()
	var want totals
	s.mu.RLock()
	for _, v := range s.volumes {
		want.count(v, 1)
	}
	for _, n := range s.snapshots {
		want.count(&n.content, 1)
	}
	if got := s.reserved.totals; got != want {
		tb.Errorf("the totals are %+v, want %+v", got, want)
	}
	s.mu.RUnlock()
	if err := s.Close(); err != nil {
		tb.Fatal(err)
	}
}

func mustCreate(tb testing.TB, s *Store, id vol.ID, blocks uint64) *Volume {
	tb.Helper()
	v, err := s.CreateVolume(context.Background(), id, blocks, [16]byte{byte(id)})
	if err != nil {
		tb.Fatal(err)
	}
	return v
}

// pattern fills a block that compresses by about half and is told apart by n.
func pattern(n uint64) []byte {
	b := make([]byte, dedup.BlockSize)
	lab.Fill(rand.New(rand.NewPCG(n, 99)), b[:len(b)/2])
	binary.LittleEndian.PutUint64(b[4000:], n)
	return b
}

// noise is a block that does not compress.
func noise(n uint64) []byte {
	b := make([]byte, dedup.BlockSize)
	lab.Fill(rand.New(rand.NewPCG(n, 98)), b)
	return b
}

// noiseAt is block i of a volume that fillNoise has written with a shift of 1.
func noiseAt(i uint64) []byte { return noise(i + 1) }

func TestWriteReadReopen(t *testing.T) {
	r := newRig(t, 1, 32<<20, 16<<20)
	s := r.start()
	v := mustCreate(t, s, 5, 1000)
	c := newClient(t, s)
	var data []byte
	for i := range 40 {
		data = append(data, pattern(uint64(i%30))...)
	}
	copy(data[4096*7:], make([]byte, 4096))
	c.must(c.write(5, 1, 100, data))
	c.must(c.write(5, 2, 500, data[:4096*8]))
	c.must(&Op{Kind: OpUnmap, Volume: 5, ID: vol.OpID{Epoch: 1, Seq: 3}, Start: 502, Count: 2})
	c.must(&Op{Kind: OpEpoch, Volume: 5, ID: vol.OpID{Epoch: 2, Seq: 4}})
	c.must(&Op{Kind: OpState, Volume: 5, ID: vol.OpID{Epoch: 2, Seq: 5}, State: []byte("reservations")})
	want := make([]byte, 1000*4096)
	copy(want[100*4096:], data)
	copy(want[500*4096:], data[:4096*8])
	clear(want[502*4096 : 504*4096])
	verify := func(s *Store) {
		t.Helper()
		v := s.Volume(5)
		got := make([]byte, len(want))
		if err := v.Read(context.Background(), 0, got); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(got, want) {
			t.Fatal("content differs")
		}
		part := make([]byte, 4096*3-512)
		if err := v.Read(context.Background(), 100*4096+512, part); err != nil ||
			!bytes.Equal(part, want[100*4096+512:][:len(part)]) {
			t.Fatalf("unaligned read: %v", err)
		}
		clear(part)
		if !v.TryRead(100*4096+512, part) || !bytes.Equal(part, want[100*4096+512:][:len(part)]) {
			t.Fatal("cached unaligned read")
		}
		m := v.Meta()
		if m.Durable != (vol.OpID{Epoch: 2, Seq: 5}) || string(m.State) != "reservations" || len(m.EpochLog) != 1 ||
			m.EpochLog[0] != (vol.OpID{Epoch: 2, Seq: 4}) || m.Replica != [16]byte{5} {
			t.Fatalf("meta %+v", m)
		}
		if n := v.MappedBlocks(); n != 39+5 {
			t.Fatalf("%d blocks mapped", n)
		}
		mustCheck(t, s)
	}
	verify(s)
	d1, err := v.Digest(context.Background())
	if err != nil {
		t.Fatal(err)
	}
	if st := s.Stats(); st.BlocksNew != 30 {
		t.Fatalf("%d blocks stored, want the 30 different ones", st.BlocksNew)
	}
	mustClose(t, s)
	r.cfg.Devices = []string{"disk1", "disk0"}
	s = r.start()
	verify(s)
	d2, err := s.Volume(5).Digest(context.Background())
	if err != nil || d1 != d2 {
		t.Fatal("digest changed over a restart", err)
	}
	list, err := s.Volume(5).ChangedChunks(context.Background(), 1)
	if err != nil || !slices.Equal(list, vol.ChunksOf(1)) {
		t.Fatal(list, err)
	}
	mustClose(t, s)
	rep, err := CheckPool(context.Background(), r.cfg)
	if err != nil || !rep.OK() {
		t.Fatal(rep, err)
	}
}

func TestAppendRefuses(t *testing.T) {
	r := newRig(t, 1, 32<<20)
	s := r.start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, 100)
	c := newClient(t, s)
	c.must(c.write(1, 1, 0, pattern(1)))
	bad := c.write(1, 2, 0, pattern(2))
	bad.Blocks[0].Sum++
	tests := []struct {
		name string
		op   *Op
		want error
	}{
		{"gap", c.write(1, 3, 0, pattern(3)), ErrGap},
		{"repeated", c.write(1, 1, 0, pattern(3)), ErrGap},
		{"no volume", c.write(2, 1, 0, pattern(3)), ErrNoVolume},
		{"behind the end", c.write(1, 2, 100, pattern(3)), ErrRange},
		{"bad checksum", bad, ErrInvalidOp},
		{"count", &Op{Kind: OpWrite, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Count: 2,
			Blocks: make([]dedup.Block, 1)}, ErrInvalidOp},
		{"unpinned reference", &Op{Kind: OpWrite, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}, Count: 1,
			Blocks: []dedup.Block{{Encoding: dedup.Raw}}}, ErrInvalidOp},
		{"kind", &Op{Kind: 77, Volume: 1, ID: vol.OpID{Epoch: 1, Seq: 2}}, ErrInvalidOp},
	}
	for _, tt := range tests {
		if err := c.do(tt.op); !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
		}
	}
	c.must(c.write(1, 2, 5, pattern(4)))
	mustCheck(t, s)
}

// TestOrderBehindFailure: an operation fails, and the right one is queued behind it. The numbers go on after that one.
func TestOrderBehindFailure(t *testing.T) {
	s := newRig(t, 1, 32<<20).start()
	defer mustClose(t, s)
	mustCreate(t, s, 1, 100)
	c := newClient(t, s)
	early := c.write(1, 2, 0, pattern(1))
	var failure error
	early.Done = func(_ *Op, err error) { failure = err }
	s.Append(early)
	c.must(c.write(1, 1, 0, pattern(2)))
	if !errors.Is(failure, ErrGap) {
		t.Errorf("an operation before its turn: %v", failure)
	}
	c.must(c.write(1, 2, 0, pattern(3)))
}

// TestEpochLogIsBounded: a root with more epochs than the format allows would not be read. So the oldest ones go.
func TestEpochLogIsBounded(t *testing.T) {
	r := newRig(t, 1, 64<<20)
	r.format(2 << 20)
	s := r.start()
	history := make([]vol.OpID, format.EpochLogMax+1)
	for i := range history {
		history[i] = vol.OpID{Epoch: vol.Epoch(i + 1), Seq: vol.Seq(i + 1)}
	}
	err := mustCreate(t, s, 1, 1).UpdateMeta(t.Context(), func(m *Meta) {
		m.EpochLog, m.Durable = history[:format.EpochLogMax], history[format.EpochLogMax-1]
	})
	if err != nil {
		t.Fatal(err)
	}
	newClient(t, s).must(&Op{Kind: OpEpoch, Volume: 1, ID: history[format.EpochLogMax]})
	mustClose(t, s)
	s = r.start()
	defer mustClose(t, s)
	if got := s.Volume(1).Meta().EpochLog; !slices.Equal(got, history[1:]) {
		t.Errorf("%d epochs are kept", len(got))
	}
}
