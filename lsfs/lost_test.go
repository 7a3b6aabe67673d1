package lsfs

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/dedup"
	"github.com/twinsan/twinsan/lsfs/device/devicetest"
	"github.com/twinsan/twinsan/lsfs/disks"
	"github.com/twinsan/twinsan/lsfs/format"
	"github.com/twinsan/twinsan/vol"
)

// lose takes a disk away from the pool for good.
func (r *rig) lose(name string) {
	delete(r.disks, name)
}

// giveUp closes a store and loses one of its disks. The next start forgets that disk.
func (r *rig) giveUp(t *testing.T, s *Store, name string) disks.ID {
	t.Helper()
	id := deviceAt(t, s, name).ID
	mustClose(t, s)
	r.lose(name)
	r.cfg.Forget = []disks.ID{id}
	return id
}

// TestLostCapacity loses the device that cold blocks stood on: the pool says which one is
// missing, opens without it when told so, repairs what is read, and forgets the device
// when the last block is repaired.
func TestLostCapacity(t *testing.T) {
	oneClient(t)
	t.Parallel()
	ctx := context.Background()
	r := newTiers(t, 32<<20, 32<<20)
	s := r.start()
	const blocks = 4200
	mustCreate(t, s, 1, blocks)
	c := newClient(t, s)
	content := make([]uint64, blocks)
	seq := vol.Seq(0)
	for at := 0; at < blocks; at += 20 {
		var data []byte
		for i := range 20 {
			content[at+i] = uint64(at + i + 1)
			data = append(data, noise(content[at+i])...)
		}
		seq++
		c.must(c.write(1, seq, vol.BlockNo(at), data))
	}
	s.rooms().cleaner.mu.Lock() // the cleaner itself is idle: the pool is far from full
	for range 20 {
		if victim := coldest(s); victim != format.NoSegment {
			s.rooms().cleaner.empty(victim, toDemote)
		}
	}
	s.rooms().cleaner.mu.Unlock()
	held := where(t, s.Volume(1), 0, blocks)[disks.Capacity]
	if held < 500 {
		t.Fatalf("only %d blocks on capacity", held)
	}
	id := deviceAt(t, s, "capacity").ID
	mustClose(t, s)
	away := r.disks["capacity"]
	r.lose("capacity")
	if _, err := Open(ctx, r.cfg); err == nil || !strings.Contains(err.Error(), id.String()) ||
		!strings.Contains(err.Error(), "is missing") {
		t.Fatalf("a missing device: %v", err)
	}
	r.cfg.Forget = []disks.ID{id}
	var told heard
	r.cfg.Event = told.hear
	s = r.start()
	if len(told.of("device-lost")) == 0 {
		t.Fatal(told.of(""))
	}
	r.cfg.Event = nil
	if n := len(s.Devices()); n != 2 || s.Devices()[1].State != disks.Lost {
		t.Fatalf("%+v", s.Devices())
	}
	spare := disks.NewDisk{Replaces: id}
	if _, err := s.AddDevice(ctx, r.addDisk(9, 20<<20), spare); !errors.Is(err, disks.ErrDevice) {
		t.Fatalf("a device that was given up is replaced: %v", err)
	}
	// It goes on: writes, a restart without being told again, and the disk that was given
	// up is not taken when it comes back.
	c = newClient(t, s)
	seq++
	content[7] = 99999
	c.must(c.write(1, seq, 7, noise(content[7])))
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, s)
	r.cfg.Forget = nil
	r.disks["capacity"] = away
	s = r.start()
	if s.Devices()[1].State != disks.Lost {
		t.Fatalf("%+v", s.Devices())
	}
	c = newClient(t, s)
	repaired := 0
	v := s.Volume(1)
	buf := make([]byte, dedup.BlockSize)
	for no := range uint64(blocks) {
		err := v.Read(ctx, no*dedup.BlockSize, buf)
		if err == nil {
			continue
		}
		var bad *CorruptError
		if !errors.As(err, &bad) || !errors.Is(err, disks.ErrLost) || bad.Block != vol.BlockNo(no) {
			t.Fatalf("block %d: %v", no, err)
		}
		b, _ := c.reduce(noise(content[no]), false)
		if b.Fingerprint != bad.Fingerprint {
			t.Fatalf("block %d is asked for as another one", no)
		}
		if err := v.Repair(ctx, vol.BlockNo(no), b); err != nil {
			t.Fatal(err)
		}
		repaired++
	}
	if repaired != held && repaired != held-1 {
		t.Fatalf("%d blocks were repaired, %d stood there", repaired, held)
	}
	until(t, "the lost device is forgotten", func() bool { return s.checkpoint() == nil && len(s.Devices()) == 1 })
	mustEqualAs(t, v, content, noise)
	mustCheck(t, s)
	mustClose(t, s)
	s = r.start()
	mustEqualAs(t, s.Volume(1), content, noise)
	mustCheck(t, s)
	mustClose(t, s)
}

// overfull is a pool that has lost a device with more blocks than the other one has room for.
type overfull struct {
	*client
	r       *rig
	seq     vol.Seq
	content [overfullBlocks]uint64 // the argument of noise for each block
}

const overfullBlocks = 9000

func newOverfull(t *testing.T) *overfull {
	r := newTiers(t, 20<<20, 48<<20)
	s := r.start()
	mustCreate(t, s, 1, overfullBlocks)
	o := &overfull{client: newClient(t, s), r: r}
	for at := 0; at < overfullBlocks; at += 20 {
		o.renew(at, 20)
		if s.segs.FreeOf(disks.Flash) > 40 && at+20 < overfullBlocks {
			continue
		}
		demoteAll(s)
		if err := errors.Join(s.checkpoint(), s.checkpoint(), s.checkpoint()); err != nil {
			t.Fatal(err)
		}
	}
	r.cfg.Forget = []disks.ID{deviceAt(t, s, "capacity").ID}
	mustClose(t, s)
	r.lose("capacity")
	o.client = newClient(t, r.start())
	return o
}

// renew writes new content to at most 20 blocks.
func (o *overfull) renew(at, n int) {
	var data []byte
	for i := range n {
		o.content[at+i] = uint64(o.seq)*20 + uint64(i) + 1
		data = append(data, noise(o.content[at+i])...)
	}
	o.seq++
	o.must(o.write(1, o.seq, vol.BlockNo(at), data))
}

// mustGoOn overwrites the blocks that were stored first, which takes no more than it frees, and starts the pool anew.
func (o *overfull) mustGoOn(t *testing.T) {
	t.Helper()
	if d := o.s.Devices()[1]; d.State != disks.Lost || !strings.Contains(d.Stuck, "add a device") {
		t.Errorf("%+v", d)
	}
	for range 5 {
		for at := 0; at < 1000; at += 20 {
			o.renew(at, 20)
		}
	}
	if err := o.s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	mustClose(t, o.s)
	mustClose(t, o.r.start())
}

// TestLostCapacityDoesNotFit: every block can be read with its copy from elsewhere, as many as fit are stored, and the
// pool goes on.
func TestLostCapacityDoesNotFit(t *testing.T) {
	oneClient(t)
	t.Parallel()
	ctx, o := t.Context(), newOverfull(t)
	v := o.s.Volume(1)
	buf := make([]byte, dedup.BlockSize)
	stored, refused := 0, 0
	for no := range uint64(overfullBlocks) {
		err := v.Read(ctx, no*dedup.BlockSize, buf)
		if _, ok := errors.AsType[*CorruptError](err); ok {
			b, _ := o.reduce(noise(o.content[no]), false)
			eventually(t, "the cleaner makes room", func() bool { // a repair does not wait for it
				err = v.Repair(ctx, vol.BlockNo(no), b)
				return !errors.Is(err, ErrNoSpace) || !o.s.holdsMissing(dedup.BlockSize)
			})
			if errors.Is(err, ErrNoSpace) {
				refused++
			} else if stored++; err != nil {
				t.Fatalf("block %d after %d were stored and %d refused: %v", no, stored, refused, err)
			}
			err = v.Read(ctx, no*dedup.BlockSize, buf)
		}
		if err != nil || !bytes.Equal(buf, noise(o.content[no])) {
			t.Fatalf("block %d: %v", no, err)
		}
	}
	if stored < 1000 || refused < 1000 {
		t.Fatalf("%d blocks were stored, %d refused", stored, refused)
	}
	r := o.s.Room()
	if r.Missing != int64(refused)*dedup.BlockSize || r.Live-r.Missing > r.Usable+o.s.slack {
		t.Errorf("%d blocks are left: %+v", refused, r)
	}
	// Overwriting a missing block frees nothing. Only a write that was admitted before may exceed the limit.
	op := o.write(1, o.seq+1, overfullBlocks*2/3, noise(1<<40))
	if err := o.do(op); v.Admit(op.Start, op.Blocks) || !errors.Is(err, ErrNoSpace) {
		t.Fatalf("a missing block is replaced: %v", err)
	}
	op.Admitted = true
	o.must(op)
	o.seq++
	o.mustGoOn(t)
}

// TestLostMetadata loses a device that the log stood on: that is refused, with what to do.
func TestLostMetadata(t *testing.T) {
	r := newRig(t, 1, 12<<20, 12<<20)
	s := r.start()
	h := &history{blocks: 300}
	mustCreate(t, s, 1, h.blocks)
	h.load(t, newClient(t, s), testRand(1), 1, 60, 200)
	if err := s.checkpoint(); err != nil {
		t.Fatal(err)
	}
	ids := s.Devices()
	mustClose(t, s)
	for i, name := range []string{"disk0", "disk1"} {
		gone := r.disks[name]
		r.lose(name)
		r.cfg.Forget = []disks.ID{ids[i].ID}
		s, err := Open(context.Background(), r.cfg)
		switch {
		case err == nil:
			mustClose(t, s)
			t.Fatalf("without %s, which the log or metadata stood on, the pool opened", name)
		case !strings.Contains(err.Error(), "twinsan store rebuild"):
			t.Fatal(err)
		}
		r.disks[name] = gone
	}
	r.cfg.Forget = nil
	s = r.start()
	mustEqual(t, s.Volume(1), h.at(vol.Seq(len(h.steps))))
	mustClose(t, s)
}

// TestLostIsNotShared: blocks are written while the device that holds equal blocks is gone. They are stored, and do not
// refer to the blocks that cannot be read.
func TestLostIsNotShared(t *testing.T) {
	r := newTiers(t, 32<<20, 32<<20)
	s := r.start()
	const blocks = 2000
	mustCreate(t, s, 1, 2*blocks)
	c, seq := newClient(t, s), vol.Seq(0)
	pour(c, &seq, blocks)
	demoteAll(s)
	if on := where(t, s.Volume(1), 0, blocks); on[disks.Capacity] < blocks/2 {
		t.Fatalf("on flash and capacity: %v", on)
	}
	r.giveUp(t, s, "capacity")
	s = r.start()
	<-s.filled
	c = newClient(t, s)
	buf := make([]byte, dedup.BlockSize)
	for i := range uint64(blocks) {
		_ = s.Volume(1).Read(context.Background(), i*dedup.BlockSize, buf) // brings its metadata into RAM
		seq++
		c.must(c.write(1, seq, vol.BlockNo(blocks+i), noise(i)))
		if err := s.Volume(1).Read(context.Background(), (blocks+i)*dedup.BlockSize, buf); err != nil {
			t.Fatalf("block %d was written a moment ago: %v", i, err)
		}
	}
	// The hourly merge of equal blocks does not try to read the lost ones either.
	before := s.Stats().ChecksumErrors
	if err := mergePass(context.Background(), s, &mapCatalogue{}); err != nil || s.Stats().ChecksumErrors != before {
		t.Errorf("%v, %d checksum errors after %d", err, s.Stats().ChecksumErrors, before)
	}
	mustClose(t, s)
}

// TestDrainBesideLost: a device is drained although another one was given up, whose blocks are not repaired yet.
func TestDrainBesideLost(t *testing.T) {
	ctx := context.Background()
	r := newTiers(t, 32<<20, 32<<20)
	s := r.start()
	const blocks = 2000
	poured(t, s, blocks)
	demoteAll(s)
	r.giveUp(t, s, "capacity")
	r.disks["new"] = devicetest.New(3, 32<<20)
	r.disks["new"].SetPath("new")
	s = r.start()
	info, err := s.AddDevice(ctx, "new", disks.NewDisk{Class: disks.Flash})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.DrainDevice(ctx, info.ID); err != nil {
		t.Fatal(err)
	}
	waitDrained(t, s, info.ID)
	mustClose(t, s)
}

// TestScrubBesideLost: a scrub counts each block that stood on a device that was given up once, and calls
// none of them repaired that is not.
func TestScrubBesideLost(t *testing.T) {
	r := newTiers(t, 32<<20, 32<<20)
	r.opts = func(c *Config) { c.ScrubInterval = -1 }
	r.configure()
	s := r.start()
	const blocks = 2000
	v, _ := poured(t, s, blocks)
	demoteAll(s)
	held := where(t, v, 0, blocks)[disks.Capacity]
	r.giveUp(t, s, "capacity")
	s = r.start()
	if last := mustScrub(t, s); last.Damaged != uint64(held) || last.Lost != uint64(held) || last.Repaired != 0 {
		t.Errorf("%d blocks stood there: %+v", held, last)
	}
	mustClose(t, s)
}
